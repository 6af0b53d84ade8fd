//! Creates a cluster's initial objects: system namespaces, RBAC policy, PriorityClasses, flow-control
//! configuration, and the `kubernetes` Service.
//!
//! Upstream: `pkg/controlplane`.

mod rbac;

use std::net::{IpAddr, SocketAddr};

use futures::{StreamExt, TryStreamExt, stream};
use serde_json::{Value, json};
use skiff_strategy::core::endpoints::is_endpoint_ip;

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
        self.reconcile_rbac().await?;
        for (name, value) in
            [("system-cluster-critical", 2_000_000_000), ("system-node-critical", 2_000_001_000)]
        {
            let class = json!({ "metadata": { "name": name }, "value": value });
            self.ensure("scheduling.k8s.io", "priorityclasses", "", class).await?;
        }
        let flows = flows::all().map(|(resource, object)| self.ensure(flows::GROUP, resource, "", object));
        let flows: Vec<_> = flows.collect();
        stream::iter(flows).buffer_unordered(CONCURRENCY).map_ok(drop).try_collect::<()>().await?;
        if let Some(ranges) = &self.ranges {
            self.ensure_service_cidr(ranges.network.to_string()).await?;
        }
        match (&self.ranges, self.reached) {
            (Some(ranges), Some(server)) => {
                self.ensure_kubernetes_service(ranges.network.first(), server).await
            }
            _ => Ok(()),
        }
    }

    /// Creates an object if it does not exist; returns whether it did.
    pub(crate) async fn ensure(
        &self,
        group: &str,
        plural: &str,
        namespace: &str,
        object: Value,
    ) -> Result<bool> {
        let name = object["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        let target = self.target(group, plural, namespace, &name)?;
        match self.engine.get(&target, false).await {
            Err(error) if error.code() == 404 => {}
            found => return found.map(|_| false),
        }
        match self.engine.create(&RequestContext::server(), &target.resource, namespace, object).await {
            Err(error) if error.code() == 409 => Ok(false),
            made => made.map(|_| true),
        }
    }

    /// Creates a ConfigMap, or updates its data.
    pub(crate) async fn ensure_config_map(&self, namespace: &str, map: Value) -> Result<()> {
        let (name, data) = (object::text(&map, "metadata.name").to_owned(), map["data"].clone());
        if self.ensure("", "configmaps", namespace, map).await? {
            return Ok(());
        }
        let change = Change::edit(move |map| {
            map["data"] = data.clone();
            Ok(())
        });
        let target = self.target("", "configmaps", namespace, &name)?;
        self.engine.update(&RequestContext::server(), &target, &change).await.map(drop)
    }

    /// Creates the default ServiceCIDR and marks it Ready.
    async fn ensure_service_cidr(&self, network: String) -> Result<()> {
        let (group, plural) = ("networking.k8s.io", "servicecidrs");
        let object = json!({ "metadata": { "name": "kubernetes" }, "spec": { "cidrs": [network] } });
        self.ensure(group, plural, "", object).await?;
        let target = self.target(group, plural, "", "kubernetes")?.with_subresource("status");
        let change = Change::edit(|network| {
            if network["status"]["conditions"].as_array().is_none_or(Vec::is_empty) {
                network["status"]["conditions"] = json!([{
                    "type": "Ready", "status": "True", "reason": "",
                    "lastTransitionTime": object::timestamp(object::now()),
                    "message": "Kubernetes Service CIDR is ready",
                }]);
            }
            Ok(())
        });
        self.engine.update(&RequestContext::server(), &target, &change).await.map(drop)
    }

    /// Creates the `kubernetes` Service, with this server as an endpoint.
    async fn ensure_kubernetes_service(&self, service: IpAddr, server: SocketAddr) -> Result<()> {
        let labels = json!({ "component": "apiserver", "provider": "kubernetes" });
        let family = if service.is_ipv4() { "IPv4" } else { "IPv6" };
        let object = json!({
            "metadata": { "name": "kubernetes", "labels": labels },
            "spec": {
                "clusterIP": service.to_string(),
                "clusterIPs": [service.to_string()],
                "ipFamilies": [family],
                "ipFamilyPolicy": "SingleStack",
                "type": "ClusterIP",
                "ports": [{ "name": "https", "port": 443, "protocol": "TCP", "targetPort": server.port() }],
            },
        });
        self.ensure("", "services", "default", object).await?;
        // No pod can reach a loopback or link-local address, and validation refuses it as an endpoint.
        if is_endpoint_ip(server.ip()) { self.publish_endpoint(server).await } else { Ok(()) }
    }

    /// Adds this server to the Endpoints and the EndpointSlice of the `kubernetes` Service.
    async fn publish_endpoint(&self, server: SocketAddr) -> Result<()> {
        let address = server.ip().to_string();
        let endpoints = json!({
            "metadata": { "name": "kubernetes", "labels": { "endpointslice.kubernetes.io/skip-mirror": "true" } },
            "subsets": [{
                "addresses": [{ "ip": address }],
                "ports": [{ "name": "https", "port": server.port(), "protocol": "TCP" }],
            }],
        });
        if !self.ensure("", "endpoints", "default", endpoints).await? {
            let target = self.target("", "endpoints", "default", "kubernetes")?;
            self.add(&target, "/subsets/0/addresses", json!({ "ip": address })).await?;
        }
        let slice = json!({
            "metadata": { "name": "kubernetes", "labels": { "kubernetes.io/service-name": "kubernetes" } },
            "addressType": if server.is_ipv4() { "IPv4" } else { "IPv6" },
            "endpoints": [{ "addresses": [address], "conditions": { "ready": true } }],
            "ports": [{ "name": "https", "port": server.port(), "protocol": "TCP" }],
        });
        if !self.ensure("discovery.k8s.io", "endpointslices", "default", slice).await? {
            let target = self.target("discovery.k8s.io", "endpointslices", "default", "kubernetes")?;
            let endpoint = json!({ "addresses": [address], "conditions": { "ready": true } });
            self.add(&target, "/endpoints", endpoint).await?;
        }
        Ok(())
    }

    async fn add(&self, target: &Target, path: &'static str, one: Value) -> Result<()> {
        let change = Change::edit(move |object| {
            match object.pointer_mut(path) {
                Some(Value::Array(list)) if !list.contains(&one) => list.push(one.clone()),
                Some(empty @ Value::Null) => *empty = json!([one]),
                _ => {}
            }
            Ok(())
        });
        match self.engine.update(&RequestContext::server(), target, &change).await {
            // An EndpointSlice holds one IP family, which may not be this server's.
            Err(error) if error.code() == 422 => {
                tracing::warn!(%error, "this server is not an endpoint of the kubernetes Service");
                Ok(())
            }
            updated => updated.map(drop),
        }
    }
}
