//! Finds the resources of aggregated APIs that the garbage collector can monitor.
//!
//! Upstream: `Sync` and `GetDeletableResources` in `pkg/controller/garbagecollector`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use serde_json::Value;
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::dynamic::ApiResource;
use skiff_kube::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use skiff_kube::meta::{APIResource, APIResourceList};
use skiff_kube::{Cached, Error, Lister, Loopback, ObjectKey, Request, WatchEvent, escape};
use tokio::sync::watch;

const SYNC_PERIOD: Duration = Duration::from_secs(30);
/// Of one APIService; each takes a watch.
const MAX_RESOURCES: usize = 200;
const VERBS: [&str; 4] = ["delete", "get", "list", "watch"];

pub(super) type Resources = Vec<Arc<ApiResource>>;

/// Its keys are those of APIServices.
#[derive(Clone)]
pub(super) struct Discovery {
    api_services: Lister<Value>,
    /// One that is unavailable keeps what it had.
    found: watch::Sender<BTreeMap<ObjectKey, Resources>>,
}

/// The resources of a group and version that can be monitored, as its server has them now.
pub(super) async fn deletable_resources(
    client: &dyn Loopback,
    group: &str,
    version: &str,
) -> Result<Resources, Error> {
    let list: APIResourceList =
        skiff_kube::decode(&client.send(Request::get(format!("/apis/{group}/{version}"))).await?)?;
    let is_deletable = |resource: &APIResource| {
        escape(&resource.name) == resource.name
            && VERBS.iter().all(|verb| resource.verbs.iter().any(|own| own == verb))
    };
    let describe = |resource: APIResource| ApiResource {
        group: group.to_owned(),
        version: version.to_owned(),
        kind: resource.kind,
        plural: resource.name,
        namespaced: resource.namespaced,
        subresources: Vec::new(),
        selectable_fields: Vec::new(),
    };
    Ok(list
        .resources
        .into_iter()
        .filter(is_deletable)
        .take(MAX_RESOURCES)
        .map(describe)
        .map(Arc::new)
        .collect())
}

/// `None` for a local APIService, and for the metrics APIs, which store nothing.
fn is_available(api_service: &Cached<Value>) -> Option<bool> {
    let APIService { spec, status, .. } = api_service.project().ok()?;
    spec?.service.filter(|_| !api_service.name().ends_with(".metrics.k8s.io"))?;
    let conditions = status.and_then(|status| status.conditions).unwrap_or_default();
    Some(conditions.iter().any(|condition| condition.type_ == "Available" && condition.status == "True"))
}

/// Each resource in all its versions.
fn all(found: &BTreeMap<ObjectKey, Resources>) -> Resources {
    found.values().flatten().cloned().collect()
}

impl Discovery {
    pub(super) fn new(client: &Arc<dyn Loopback>) -> Result<Discovery, Error> {
        let resource = client.resource("apiregistration.k8s.io", "apiservices");
        let resource = resource.ok_or_else(|| Error::not_found("apiservices is not served"))?;
        Ok(Discovery {
            api_services: Lister::dynamic(client, resource)?,
            found: watch::Sender::new(BTreeMap::new()),
        })
    }

    pub(super) async fn resources(&self) -> Result<Resources, Error> {
        self.api_services.wait_for_sync().await?;
        Ok(all(&self.found.borrow()))
    }

    /// Waits until the resources are no longer these.
    pub(super) async fn changed(&self, resources: &[Arc<ApiResource>]) {
        drop(self.found.subscribe().wait_for(|found| all(found) != resources).await);
    }

    /// Whether these are the resources of all available APIServices.
    pub(super) fn is_complete(&self, resources: &[Arc<ApiResource>]) -> bool {
        let found = self.found.borrow();
        let is_missing =
            |one: &Cached<Value>| !found.contains_key(&one.key()) && is_available(one) == Some(true);
        all(&found) == resources && !self.api_services.all().iter().any(is_missing)
    }
}

#[async_trait]
impl Controller for Discovery {
    fn name(&self) -> &'static str {
        "garbage-collector-discovery"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        // A relist reports no deletions.
        self.found.send_modify(|found| found.retain(|key, _| self.api_services.get(key).is_some()));
        vec![self.api_services.watch(WatchEvent::keys)]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let (version, group) = key.name.split_once('.').unwrap_or_default();
        match self.api_services.get(key).as_ref().and_then(is_available) {
            Some(true) => {
                let resources = deletable_resources(&**context.client(), group, version).await?;
                self.found.send_modify(|found| drop(found.insert(key.clone(), resources)));
                Ok(Some(SYNC_PERIOD))
            }
            Some(false) => Ok(None),
            None => {
                self.found.send_if_modified(|found| found.remove(key).is_some());
                Ok(None)
            }
        }
    }
}
