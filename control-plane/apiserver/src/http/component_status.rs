//! `componentstatuses`, which are computed on request. Upstream probes the ports of the scheduler and the controller
//! manager. They have none here, so one is healthy while it renews its Lease.
//!
//! Upstream: `pkg/registry/core/componentstatus`.

use std::sync::Arc;

use futures::future::try_join_all;
use serde_json::{Value, json};
use skiff_kube::ObjectKey;
use skiff_kube::api::coordination::v1::Lease;
use skiff_status::GroupResource;

use crate::engine::Listed;
use crate::error::{Error, Result};
use crate::object;
use crate::request::Target;
use crate::selector::Selector;
use crate::server::ApiServer;
use crate::storage::Stored;

/// The components, each with its Lease.
const COMPONENTS: [(&str, Option<&str>); 3] = [
    ("controller-manager", Some("kube-controller-manager")),
    ("etcd-0", None),
    ("scheduler", Some("kube-scheduler")),
];

impl ApiServer {
    /// Names the Lease that shows the health of `kube-controller-manager` or `kube-scheduler`; `None` if that runs in
    /// this process without a leader election.
    pub fn set_component_lease(&self, component: &str, lease: Option<ObjectKey>) {
        self.component_leases.lock().insert(component.to_owned(), lease);
    }

    pub(super) async fn get_component_status(&self, name: &str) -> Result<Value> {
        let resource = GroupResource { group: "", resource: "componentstatus", kind: "ComponentStatus" };
        let component = COMPONENTS.iter().find(|(known, _)| *known == name);
        let health = match component.ok_or_else(|| Error::not_found(&resource, name))? {
            (_, Some(lease)) => self.check_lease(lease).await,
            (_, None) => self.check_datastore().await.map_err(|failure| failure.to_string()),
        };
        let condition = match health {
            Ok(()) => json!({ "type": "Healthy", "status": "True", "message": "ok" }),
            Err(error) => json!({ "type": "Healthy", "status": "False", "error": error }),
        };
        Ok(
            json!({ "kind": resource.kind, "apiVersion": "v1", "metadata": { "name": name }, "conditions": [condition] }),
        )
    }

    pub(super) async fn list_component_statuses(
        &self,
        target: &Target,
        selector: &Selector,
    ) -> Result<Listed> {
        let mut objects = Vec::new();
        for status in try_join_all(COMPONENTS.map(|(name, _)| self.get_component_status(name))).await? {
            objects.push(Arc::new(Stored::new(&target.resource, status, 0)?));
        }
        objects.retain(|status| selector.matches(status));
        Ok(Listed { objects, revision: 0, next: String::new(), remaining: None })
    }

    /// The error is the text of the condition.
    async fn check_lease(&self, name: &str) -> Result<(), String> {
        let configured = self.component_leases.lock().get(name).cloned();
        let Some(key) = configured.unwrap_or_else(|| Some(ObjectKey::new("kube-system", name))) else {
            return Ok(());
        };
        let read = async {
            let target = self.target("coordination.k8s.io", "leases", &key.namespace, &key.name)?;
            let lease = self.engine.get(&target, true).await?;
            serde_json::from_slice::<Lease>(lease.json()).map_err(Error::internal)
        };
        let lease = read.await.map_err(|error| error.to_string())?.spec.unwrap_or_default();
        let duration = i64::from(lease.lease_duration_seconds.unwrap_or(0));
        let is_current = lease.renew_time.is_some_and(|time| time.0.as_second() + duration >= object::now());
        match is_current && lease.holder_identity.is_some_and(|holder| !holder.is_empty()) {
            true => Ok(()),
            false => Err(format!("the Lease {key} is not held")),
        }
    }
}
