//! The ClusterIP allocator and the NodePort allocator. A ClusterIP is allocated by creating the IPAddress object of
//! that name; NodePorts are bits in one bitmap.
//!
//! A write allocates before it is validated. If it fails, its allocations are rolled back; if it succeeds, those
//! that the Service no longer has are released. A dry run stores nothing, and gets placeholders.
//!
//! A cluster has one Service CIDR for each of its IP families, which further ServiceCIDR objects extend. A Service has
//! one ClusterIP for each of its own families.
//!
//! Upstream: `pkg/registry/core/service/storage`.

mod cluster_ip;
mod node_port;
mod ports;
mod repair;
mod service_cidr;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::Value;
use skiff_apimachinery::field::ErrorList;
use skiff_apimachinery::validation::parse_ip_sloppy;
use skiff_kube::core::ServiceSpec;
use skiff_strategy::core::service::{IpFamily, ServiceNeeds, init_ip_families};

pub use self::service_cidr::Network;
use super::update::should_delete_during_update;
use super::{DeleteOptions, Engine, RequestContext, Target};
use crate::error::{Cause, Error, Result};
use crate::resource::{Registry, Resource};
use crate::scheme::normalize;

/// The ranges from which Services are allocated.
#[derive(Debug, Clone)]
pub struct Ranges {
    /// The primary Service CIDR.
    pub network: Network,
    /// The NodePort range.
    pub ports: RangeInclusive<u16>,
}

/// Allocates ClusterIPs and NodePorts.
pub(crate) struct ServiceAllocator {
    ranges: Ranges,
    /// The Service CIDRs, the primary one first.
    networks: Vec<Network>,
    /// The `ipaddresses` resource.
    addresses: Arc<Resource>,
    /// The `servicecidrs` resource.
    service_cidrs: Arc<Resource>,
    /// The `services` resource.
    services: Arc<Resource>,
    /// The `endpoints` resource.
    endpoints: Arc<Resource>,
}

impl ServiceAllocator {
    /// `None` if the registry lacks the resources that it writes.
    pub(crate) fn new(
        ranges: Ranges,
        networks: Vec<Network>,
        registry: &Registry,
    ) -> Option<ServiceAllocator> {
        let addresses = registry.get("networking.k8s.io", "v1", "ipaddresses")?.clone();
        Some(ServiceAllocator {
            ranges,
            networks,
            addresses,
            service_cidrs: registry.get("networking.k8s.io", "v1", "servicecidrs")?.clone(),
            services: registry.get("", "v1", "services")?.clone(),
            endpoints: registry.get("", "v1", "endpoints")?.clone(),
        })
    }
}

/// ClusterIPs and NodePorts.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) struct Allocation {
    addresses: BTreeSet<IpAddr>,
    ports: BTreeSet<i32>,
}

impl Allocation {
    /// What a Service holds. A value in a field that its type does not use was never allocated to it.
    fn of(spec: &ServiceSpec) -> Allocation {
        let addresses = spec.cluster_ips.iter().flatten().filter(|_| spec.needs_cluster_ip());
        let health_check = spec.health_check_node_port.filter(|_| spec.needs_health_check());
        Allocation {
            addresses: addresses.filter_map(|address| parse_ip_sloppy(address)).collect(),
            ports: ports::node_ports(spec).chain(health_check).collect(),
        }
    }

    /// The set difference.
    fn without(&self, other: &Allocation) -> Allocation {
        Allocation { addresses: &self.addresses - &other.addresses, ports: &self.ports - &other.ports }
    }
}

/// The allocations of one write of a Service.
struct Transaction<'a> {
    engine: &'a Engine,
    allocator: &'a ServiceAllocator,
    service: &'a Target,
    dry_run: bool,
    taken: Allocation,
}

impl Transaction<'_> {
    async fn allocate(&mut self, spec: &mut ServiceSpec, old: Option<&ServiceSpec>) -> Result<()> {
        let families: Vec<IpFamily> = self.allocator.networks.iter().map(Network::family).collect();
        init_ip_families(spec, old, &families).map_err(|errors| self.invalid(errors))?;
        if spec.needs_cluster_ip() {
            self.allocate_cluster_ips(spec, old.filter(|old| old.needs_cluster_ip())).await?;
        }
        self.allocate_ports(spec, old).await
    }

    fn invalid(&self, errors: ErrorList) -> Error {
        let causes: Vec<Cause> = errors.into_iter().map(Cause::from).collect();
        Error::invalid(&self.service.resource, &self.service.name, &causes)
    }

    /// The error of a value that cannot be allocated.
    fn refusal(&self, field: &str, value: impl serde::Serialize, why: impl std::fmt::Display) -> Error {
        let mut errors = ErrorList::default();
        errors.invalid(field, value, why);
        self.invalid(errors)
    }
}

fn spec_of(service: &Value) -> Result<ServiceSpec> {
    Option::<ServiceSpec>::deserialize(&service["spec"])
        .map(Option::unwrap_or_default)
        .map_err(Error::internal)
}

impl Engine {
    fn service_allocator(&self, target: &Target) -> Option<&ServiceAllocator> {
        self.services.as_ref().filter(|_| target.resource.builtin() == "Service")
    }

    /// Sets a Service's IP families, and allocates the ClusterIP and NodePorts that it lacks; returns the new
    /// allocations.
    ///
    /// # Errors
    /// 422 if a requested family, address or port is unavailable; 500 if a range is full.
    pub(super) async fn allocate(
        &self,
        ctx: &RequestContext,
        target: &Target,
        new: &mut Value,
        old: Option<&Value>,
    ) -> Result<Allocation> {
        let Some(allocator) = self.service_allocator(target).filter(|_| target.part.is_none()) else {
            return Ok(Allocation::default());
        };
        let (mut spec, old) = (spec_of(new)?, old.map(spec_of).transpose()?);
        let mut transaction = Transaction {
            engine: self,
            allocator,
            service: target,
            dry_run: ctx.dry_run,
            taken: Allocation::default(),
        };
        // Boxed, since allocating an address is itself a write.
        let allocated = Box::pin(transaction.allocate(&mut spec, old.as_ref())).await.and_then(|()| {
            new["spec"] = serde_json::to_value(spec).map_err(Error::internal)?;
            *new = normalize(new.take(), &*target.resource.schema()?)?;
            Ok(())
        });
        let taken = if ctx.dry_run { Allocation::default() } else { transaction.taken };
        if allocated.is_err() {
            self.roll_back(&taken).await;
        }
        allocated.map(|()| taken)
    }

    /// Releases the allocations that a Service no longer has; `new` is `None` after a deletion. The Endpoints of a
    /// deleted Service go with it.
    pub(super) async fn release(&self, target: &Target, old: &Value, new: Option<&Value>) {
        let Some(allocator) = self.service_allocator(target) else { return };
        let held = |service| spec_of(service).map(|spec| Allocation::of(&spec)).unwrap_or_default();
        // An update that removes the last finalizer deletes the Service.
        if let Some(new) = new.filter(|new| !should_delete_during_update(new, target)) {
            return self.roll_back(&held(old).without(&held(new))).await;
        }
        let endpoints = Target::new(&allocator.endpoints, &target.namespace, &target.name);
        if let Err(error) = self.delete_if_present(&endpoints, &DeleteOptions::default()).await {
            tracing::warn!(target.namespace, target.name, %error, "failed to delete the Endpoints of a deleted Service");
        }
        self.roll_back(&held(old)).await;
        self.roll_back(&new.map(held).unwrap_or_default().without(&held(old))).await;
    }

    /// Releases unused allocations. One that fails to be released stays allocated.
    pub(super) async fn roll_back(&self, unused: &Allocation) {
        let Some(allocator) = &self.services else { return };
        for address in &unused.addresses {
            let target = Target::new(&allocator.addresses, "", &address.to_string());
            if let Err(error) = self.delete_if_present(&target, &DeleteOptions::default()).await {
                tracing::warn!(%address, %error, "failed to release a ClusterIP; it stays allocated");
            }
        }
        for port in unused.ports.iter().filter_map(|port| u16::try_from(*port).ok()) {
            let request = node_port::PortRequest::Free(port);
            if let Err(error) = node_port::change(&self.storage, &allocator.ranges.ports, request).await {
                tracing::warn!(port, %error, "failed to release a NodePort; it stays allocated");
            }
        }
    }

    async fn delete_if_present(&self, target: &Target, options: &DeleteOptions) -> Result<()> {
        match Box::pin(self.delete(&RequestContext::server(), target, options)).await {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }
}
