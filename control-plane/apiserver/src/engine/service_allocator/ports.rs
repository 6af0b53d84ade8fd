//! Allocates the NodePorts and the `healthCheckNodePort` of a Service.
//!
//! Upstream: `initNodePorts` and `updateNodePorts` in `pkg/registry/core/service/storage`.

use std::collections::{HashMap, HashSet};
use std::ops::RangeInclusive;

use skiff_kube::core::{ServicePort, ServiceSpec};
use skiff_strategy::core::service::ServiceNeeds;

use super::Transaction;
use super::node_port::{self, PortRequest};
use crate::error::{Error, Result};

/// The ports of a dry run follow this one, which is above the default range.
const DRY_RUN_BASE: i32 = 32_768;

/// Why a port cannot be allocated.
#[derive(Debug, thiserror::Error)]
enum Unavailable {
    #[error("range is full")]
    Full,
    #[error("provided port is already allocated")]
    Allocated,
    #[error("provided port is not in the valid range. The range of valid ports is {}-{}", .0.start(), .0.end())]
    OutOfRange(RangeInclusive<u16>),
}

/// The NodePorts of a Service's ports.
pub(super) fn node_ports(spec: &ServiceSpec) -> impl Iterator<Item = i32> {
    spec.ports.iter().flatten().filter(|_| spec.uses_node_ports()).filter_map(|port| port.node_port)
}

impl Transaction<'_> {
    /// Allocates the ports that are missing or newly requested.
    pub(super) async fn allocate_ports(
        &mut self,
        spec: &mut ServiceSpec,
        old: Option<&ServiceSpec>,
    ) -> Result<()> {
        let (uses, needs) = (spec.uses_node_ports(), spec.needs_node_ports());
        let ports = spec.ports.iter_mut().flatten().enumerate();
        let ports = ports.filter(|(_, port)| needs || uses && port.node_port.is_some()).collect();
        match old {
            None => self.allocate_new_ports(ports).await?,
            Some(old) => self.allocate_changed_ports(ports, old).await?,
        }
        let had_health_check =
            old.is_some_and(|old| old.needs_health_check() && old.health_check_node_port.is_some());
        if spec.needs_health_check() && !had_health_check {
            let requested = spec.health_check_node_port;
            let port = self.take(requested).await?.map_err(|why| {
                let article = if requested.is_some() { "requested" } else { "a" };
                let port = requested.unwrap_or(0);
                Error::internal(format!("failed to allocate {article} HealthCheck NodePort {port}: {why}"))
            })?;
            spec.health_check_node_port = Some(port);
        }
        Ok(())
    }

    /// In a new Service, the protocols of one port share a NodePort unless they request different ones.
    async fn allocate_new_ports(&mut self, ports: Vec<(usize, &mut ServicePort)>) -> Result<()> {
        // Reversed, so that the first request wins.
        let requested: HashMap<i32, i32> =
            ports.iter().rev().filter_map(|(_, port)| Some((port.port, port.node_port?))).collect();
        let mut shared = HashMap::new();
        for (index, port) in ports {
            let number = match shared.get(&port.port) {
                Some(&number) if port.node_port.is_none_or(|own| own == number) => number,
                _ => self.take_for(index, port.node_port.or(requested.get(&port.port).copied())).await?,
            };
            shared.entry(port.port).or_insert(number);
            port.node_port = Some(number);
        }
        Ok(())
    }

    async fn allocate_changed_ports(
        &mut self,
        ports: Vec<(usize, &mut ServicePort)>,
        old: &ServiceSpec,
    ) -> Result<()> {
        let mut held: HashSet<i32> = node_ports(old).collect();
        let mut used = HashSet::new();
        for (index, port) in ports {
            if port.node_port.is_none_or(|number| !held.contains(&number)) {
                port.node_port = Some(self.take_for(index, port.node_port).await?);
                held.extend(port.node_port);
            }
            let (protocol, number) = (port.protocol.clone().unwrap_or_default(), port.node_port.unwrap_or(0));
            if !used.insert((protocol.clone(), number)) {
                // Upstream reports this before validation would, and without a reason.
                return Err(Error::new(500, "", format!("duplicate nodePort: {{{protocol} {number}}}")));
            }
        }
        Ok(())
    }

    /// Allocates the NodePort of the port at `index`.
    async fn take_for(&mut self, index: usize, requested: Option<i32>) -> Result<i32> {
        self.take(requested).await?.map_err(|why| match requested {
            Some(port) => self.refusal(&format!("spec.ports[{index}].nodePort"), port, why),
            None => Error::internal(format!("failed to allocate a nodePort: {why}")),
        })
    }

    /// Allocates the requested port, or any. The outer error is that of the datastore.
    async fn take(&mut self, requested: Option<i32>) -> Result<Result<i32, Unavailable>> {
        let (storage, range) = (&self.engine.storage, &self.allocator.ranges.ports);
        let in_range =
            requested.and_then(|port| u16::try_from(port).ok()).filter(|port| range.contains(port));
        let taken = match (requested, in_range) {
            (None, _) if self.dry_run => {
                Ok(self.taken.ports.last().unwrap_or(&DRY_RUN_BASE).saturating_add(1))
            }
            (Some(port), _) if self.taken.ports.contains(&port) => Err(Unavailable::Allocated),
            (_, Some(port)) if self.dry_run => match node_port::is_allocated(storage, range, port).await? {
                true => Err(Unavailable::Allocated),
                false => Ok(port.into()),
            },
            // Upstream does not check the range in a dry run.
            (Some(port), None) if self.dry_run => Ok(port),
            (Some(_), None) => Err(Unavailable::OutOfRange(range.clone())),
            (Some(_), Some(port)) => node_port::change(storage, range, PortRequest::Take(port))
                .await?
                .map(i32::from)
                .ok_or(Unavailable::Allocated),
            (None, _) => node_port::change(storage, range, PortRequest::Any)
                .await?
                .map(i32::from)
                .ok_or(Unavailable::Full),
        };
        self.taken.ports.extend(taken.as_ref().ok());
        Ok(taken)
    }
}
