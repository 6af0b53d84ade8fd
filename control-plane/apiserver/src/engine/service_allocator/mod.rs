//! The ClusterIP allocator and the NodePort allocator. A ClusterIP is allocated by creating the IPAddress object of
//! that name; NodePorts are bits in one bitmap.
//!
//! Allocations for a write that fails are rolled back. If the server crashes first, an IPAddress leaks: random
//! allocation skips it, and a Service that requests it gets it, since its owner does not exist.
//!
//! Dual-stack Services are not implemented.
//!
//! Upstream: `pkg/registry/core/service/ipallocator`.

mod node_port;
mod service_cidr;

use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;

use serde_json::{Value, json};

use self::node_port::PortRequest;
pub use self::service_cidr::Network;
use super::{DeleteOptions, Engine, RequestContext, Target};
use crate::error::{Cause, Error, Result};
use crate::object;
use crate::resource::Resource;

/// Random addresses tried before the range counts as full.
const MAX_RANDOM_ATTEMPTS: usize = 64;

/// The ranges from which Services are allocated.
#[derive(Debug, Clone)]
pub struct Ranges {
    /// The Service CIDR.
    pub network: Network,
    /// The NodePort range.
    pub ports: RangeInclusive<u16>,
}

/// Allocates ClusterIPs and NodePorts.
pub(crate) struct ServiceAllocator {
    pub(crate) ranges: Ranges,
    /// The `ipaddresses` resource.
    pub(crate) addresses: Arc<Resource>,
}

/// The ClusterIP and NodePorts of a Service.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) struct Allocation {
    addresses: Vec<IpAddr>,
    ports: Vec<u16>,
}

impl Allocation {
    fn of(service: &Value) -> Allocation {
        let ports = object::at(service, "spec.ports").and_then(Value::as_array).into_iter().flatten();
        let ports = ports
            .filter_map(|port| port["nodePort"].as_u64())
            .chain(service["spec"]["healthCheckNodePort"].as_u64());
        Allocation {
            addresses: object::text(service, "spec.clusterIP").parse().into_iter().collect(),
            ports: ports.filter_map(|port| u16::try_from(port).ok()).filter(|port| *port > 0).collect(),
        }
    }

    /// The set difference.
    fn without(mut self, other: &Allocation) -> Allocation {
        self.addresses.retain(|address| !other.addresses.contains(address));
        self.ports.retain(|port| !other.ports.contains(port));
        self
    }
}

impl Engine {
    /// Allocates the ClusterIP and NodePorts that a Service lacks; returns the new allocations.
    ///
    /// # Errors
    /// 422 if a requested address or port is in use, or a range is full.
    pub(super) async fn allocate(
        &self,
        ctx: &RequestContext,
        target: &Target,
        new: &mut Value,
        old: Option<&Value>,
    ) -> Result<Allocation> {
        let is_service = target.resource.builtin() == "Service" && target.part.is_none();
        let Some(services) = self.services.as_ref().filter(|_| is_service && !ctx.dry_run) else {
            return Ok(Allocation::default());
        };
        let had = old.map(Allocation::of).unwrap_or_default();
        let mut taken = Allocation::default();
        let provided = self.take(services, target, new, &had, &mut taken).await;
        if let Err(error) = provided {
            self.roll_back(&taken).await;
            return Err(error);
        }
        Ok(taken)
    }

    async fn take(
        &self,
        services: &ServiceAllocator,
        target: &Target,
        new: &mut Value,
        had: &Allocation,
        taken: &mut Allocation,
    ) -> Result<()> {
        let refuse = |field: &str, value: Value, why: &str| {
            Err(Error::invalid(&target.resource, &target.name, &[Cause::invalid(field, &value, why)]))
        };
        let kind = object::text(new, "spec.type").to_owned();
        let wanted = object::text(new, "spec.clusterIP").to_owned();
        if kind != "ExternalName" && wanted != "None" {
            let address = match wanted.parse::<IpAddr>() {
                Ok(address) if had.addresses.contains(&address) => Some(address),
                Ok(address) if !services.ranges.network.has(address) => {
                    let why = format!(
                        "failed to allocate IP {address}: the provided IP is not in the valid range {}",
                        services.ranges.network
                    );
                    return refuse("spec.clusterIPs", json!([wanted]), &why);
                }
                Ok(address) => self.claim(services, target, address).await?.then_some(address),
                Err(_) if !wanted.is_empty() => {
                    return refuse("spec.clusterIPs[0]", wanted.into(), "must be a valid IP address");
                }
                Err(_) => self.draw(services, target).await?,
            };
            let Some(address) = address else {
                let why = "failed to allocate IP: provided IP is already allocated, or the range is full";
                return refuse("spec.clusterIPs", json!([wanted]), why);
            };
            if !had.addresses.contains(&address) {
                taken.addresses.push(address);
            }
            let text = address.to_string();
            new["spec"]["clusterIPs"] = json!([text]);
            new["spec"]["clusterIP"] = text.into();
            new["spec"]["ipFamilies"] = json!([if address.is_ipv4() { "IPv4" } else { "IPv6" }]);
            new["spec"]["ipFamilyPolicy"] = "SingleStack".into();
        } else if wanted == "None" {
            new["spec"]["clusterIPs"] = json!(["None"]);
        }
        let on_nodes = kind == "NodePort"
            || kind == "LoadBalancer" && new["spec"]["allocateLoadBalancerNodePorts"] != false;
        let count = object::at(new, "spec.ports").and_then(Value::as_array).map_or(0, Vec::len);
        for index in (0..count).filter(|_| on_nodes) {
            let wanted = new["spec"]["ports"][index]["nodePort"].as_u64().unwrap_or(0);
            let port = match u16::try_from(wanted) {
                Ok(port) if had.ports.contains(&port) => continue,
                Ok(0) => node_port::change(&self.storage, &services.ranges.ports, PortRequest::Any).await?,
                Ok(port) => {
                    node_port::change(&self.storage, &services.ranges.ports, PortRequest::Take(port)).await?
                }
                Err(_) => None,
            };
            let Some(port) = port else {
                let range = &services.ranges.ports;
                let why = format!(
                    "provided port is already allocated, or not in the valid range {}-{}",
                    range.start(),
                    range.end()
                );
                return refuse(&format!("spec.ports[{index}].nodePort"), wanted.into(), &why);
            };
            taken.ports.push(port);
            new["spec"]["ports"][index]["nodePort"] = port.into();
        }
        Ok(())
    }

    async fn draw(&self, services: &ServiceAllocator, target: &Target) -> Result<Option<IpAddr>> {
        for _ in 0..MAX_RANDOM_ATTEMPTS {
            let address = services.ranges.network.any();
            if self.claim(services, target, address).await? {
                return Ok(Some(address));
            }
        }
        Ok(None)
    }

    /// Allocates an address if it is free or its Service no longer exists.
    async fn claim(&self, services: &ServiceAllocator, target: &Target, address: IpAddr) -> Result<bool> {
        let family = if address.is_ipv4() { "IPv4" } else { "IPv6" };
        let parent = json!({ "group": "", "resource": "services", "namespace": target.namespace, "name": target.name });
        let claim = json!({
            "metadata": {
                "name": address.to_string(),
                "labels": { "ipaddress.kubernetes.io/ip-family": family, "ipaddress.kubernetes.io/managed-by": "ipallocator.k8s.io" },
            },
            "spec": { "parentRef": parent },
        });
        let ctx = RequestContext::server();
        match Box::pin(self.create(&ctx, &services.addresses, "", claim.clone())).await {
            Ok(_) => return Ok(true),
            Err(error) if error.code() != 409 => return Err(error),
            Err(_) => {}
        }
        let holder = self.address(services, address);
        let held = match self.get(&holder, false).await {
            Ok(held) => held.value()?,
            Err(error) if error.code() == 404 => return Ok(false),
            Err(error) => return Err(error),
        };
        let text = |field: &str| object::text(&held, &format!("spec.parentRef.{field}")).to_owned();
        let service =
            Target { namespace: text("namespace"), name: text("name"), part: None, ..target.clone() };
        match self.get(&service, false).await {
            Ok(_) => Ok(false),
            Err(error) if error.code() != 404 => Err(error),
            Err(_) => {
                // Conditional on the resourceVersion that was read, so that only one claimant wins.
                let mut claim = claim;
                claim["metadata"]["resourceVersion"] = held["metadata"]["resourceVersion"].clone();
                let change = super::Change::Replace(claim);
                match Box::pin(self.update(&ctx, &holder, &change)).await {
                    Ok(_) => Ok(true),
                    Err(error) if matches!(error.code(), 404 | 409) => Ok(false),
                    Err(error) => Err(error),
                }
            }
        }
    }

    fn address(&self, services: &ServiceAllocator, address: IpAddr) -> Target {
        Target {
            resource: services.addresses.clone(),
            namespace: String::new(),
            name: address.to_string(),
            part: None,
        }
    }

    /// Releases the allocations that a Service no longer has.
    pub(super) async fn release(&self, target: &Target, old: &Value, new: Option<&Value>) {
        if target.resource.builtin() == "Service" && target.part.is_none() {
            let kept = new.map(Allocation::of).unwrap_or_default();
            self.roll_back(&Allocation::of(old).without(&kept)).await;
        }
    }

    /// Releases unused allocations. One that fails to be released stays allocated.
    pub(super) async fn roll_back(&self, holdings: &Allocation) {
        let Some(services) = &self.services else { return };
        for address in &holdings.addresses {
            let target = self.address(services, *address);
            let gone =
                Box::pin(self.delete(&RequestContext::server(), &target, &DeleteOptions::default())).await;
            if let Err(error) = gone.map(drop).or_else(|e| if e.code() == 404 { Ok(()) } else { Err(e) }) {
                tracing::warn!(%address, %error, "failed to release a ClusterIP; it stays allocated");
            }
        }
        for port in &holdings.ports {
            if let Err(error) =
                node_port::change(&self.storage, &services.ranges.ports, PortRequest::Free(*port)).await
            {
                tracing::warn!(port, %error, "failed to release a NodePort; it stays allocated");
            }
        }
    }
}
