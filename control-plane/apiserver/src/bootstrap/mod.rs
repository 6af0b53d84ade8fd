//! Creates a cluster's initial objects: system namespaces, RBAC policy, PriorityClasses, flow-control
//! configuration, and the `kubernetes` Service.
//!
//! Upstream: `pkg/controlplane`.

mod endpoints;
mod identity;
mod master_lease;
mod peer_monitor;
mod rbac;
mod service;

use axum::http::Method;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use serde_json::{Value, json};

use crate::admission::exemption::without_admission;
use crate::bootstrap_policy::flowcontrol as flows;
use crate::engine::Change;
use crate::error::Result;
use crate::object;
use crate::request::{RequestContext, Target};
use crate::server::ApiServer;

const NAMESPACES: [&str; 4] = ["default", "kube-system", "kube-public", "kube-node-lease"];
/// Concurrent writes.
const CONCURRENCY: usize = 32;

impl ApiServer {
    /// Creates the bootstrap objects. Idempotent, and safe on several servers at once.
    ///
    /// # Errors
    /// Storage errors; the objects created so far remain.
    pub(crate) async fn bootstrap(&self) -> Result<()> {
        for name in NAMESPACES {
            self.ensure("", "namespaces", "", json!({ "metadata": { "name": name } })).await?;
        }
        // A webhook whose pod waits for this server must not block what a new release adds.
        without_admission(self.reconcile_rbac().boxed()).await?;
        for (name, value) in
            [("system-cluster-critical", 2_000_000_000), ("system-node-critical", 2_000_001_000)]
        {
            let class = json!({ "metadata": { "name": name }, "value": value });
            self.ensure("scheduling.k8s.io", "priorityclasses", "", class).await?;
        }
        let flows = flows::all().map(|(resource, object)| self.ensure(flows::GROUP, resource, "", object));
        let flows: Vec<_> = flows.collect();
        stream::iter(flows).buffer_unordered(CONCURRENCY).map_ok(drop).try_collect::<()>().await?;
        without_admission(self.ensure_service_cidr().boxed()).await?;
        self.engine.repair_allocations().await?;
        self.ensure_kubernetes_service().await?;
        self.publish_endpoint().await;
        Ok(())
    }

    /// Creates an object if it does not exist; returns whether it did.
    pub(crate) async fn ensure(
        &self,
        group: &str,
        plural: &str,
        namespace: &str,
        object: Value,
    ) -> Result<bool> {
        self.ensure_as(&RequestContext::server(), group, plural, namespace, object).await
    }

    /// The same as another user than the server.
    pub(crate) async fn ensure_as(
        &self,
        ctx: &RequestContext,
        group: &str,
        plural: &str,
        namespace: &str,
        object: Value,
    ) -> Result<bool> {
        let name = object["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        let target = self.target(group, plural, namespace, &name)?;
        match self.engine.get(&target, false).await {
            Err(error) if error.is_not_found() => {}
            found => return found.map(|_| false),
        }
        let create = self.engine.create(ctx, &target.resource, namespace, object).boxed();
        let collection = Target::new(&target.resource, namespace, "");
        match self.filter_write(ctx, Method::POST, &collection, create).await {
            Err(error) if error.code() == 409 => Ok(false),
            made => made.map(|_| true),
        }
    }

    /// Creates a ConfigMap, or updates its data.
    pub(crate) async fn ensure_config_map(
        &self,
        ctx: &RequestContext,
        namespace: &str,
        map: Value,
    ) -> Result<()> {
        let (name, data) = (object::text(&map, "metadata.name").to_owned(), map["data"].clone());
        let target = self.target("", "configmaps", namespace, &name)?;
        if self.ensure_as(ctx, "", "configmaps", namespace, map).await?
            || self.engine.get(&target, false).await?.value()?["data"] == data
        {
            return Ok(());
        }
        let change = Change::edit(move |map| {
            map["data"] = data.clone();
            Ok(())
        });
        self.update_as(ctx, &target, &change).await
    }

    /// Updates an object, if the context's user may.
    pub(crate) async fn update_as(
        &self,
        ctx: &RequestContext,
        target: &Target,
        change: &Change,
    ) -> Result<()> {
        let update = self.engine.update(ctx, target, change).boxed();
        self.filter_write(ctx, Method::PUT, target, update).await.map(drop)
    }
}
