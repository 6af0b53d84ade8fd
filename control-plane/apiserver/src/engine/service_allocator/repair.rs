//! Makes the allocations agree with the Services when a server starts. Kubernetes before 1.33 kept ClusterIPs in a
//! bitmap and left no IPAddress objects, and a Service may have been removed from the datastore offline.
//!
//! Upstream: the repair controllers of `pkg/registry/core/service`.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use serde::Deserialize;
use skiff_kube::core::ServiceSpec;

use super::{Allocation, Transaction, node_port};
use crate::engine::{Engine, ListQuery, Target};
use crate::error::Result;
use crate::resource::Resource;
use crate::selector::Selector;
use crate::storage::Stored;

fn held_by(service: &Stored) -> Allocation {
    #[derive(Deserialize)]
    struct Service {
        spec: ServiceSpec,
    }
    let service = serde_json::from_slice::<Service>(service.json());
    service.map(|service| Allocation::of(&service.spec)).unwrap_or_default()
}

impl Engine {
    /// Allocates the ClusterIPs and NodePorts that Services have without an allocation.
    ///
    /// # Errors
    /// Storage errors. An IPAddress that cannot be created is only logged: a webhook that is down may refuse it.
    pub(crate) async fn repair_allocations(&self, services: &Arc<Resource>) -> Result<()> {
        let Some(allocator) = &self.services else { return Ok(()) };
        let everything = ListQuery::newest(Selector::default());
        // Read before the Services, so that any later allocation or release makes the repair a conflict.
        let bitmap = node_port::Snapshot::read(&self.storage).await?;
        let all = self.list(services, &everything).await?.objects;
        let held: Vec<Allocation> = all.iter().map(|service| held_by(service)).collect();
        let ports = held.iter().flat_map(|held| &held.ports).filter_map(|port| u16::try_from(*port).ok());
        bitmap.repair(&self.storage, &allocator.ranges.ports, ports.collect()).await?;

        if held.iter().all(|held| held.addresses.is_empty()) {
            return Ok(());
        }
        let allocated = self.list(&allocator.addresses, &everything).await?.objects;
        let allocated: BTreeSet<IpAddr> = allocated.iter().filter_map(|ip| ip.name().parse().ok()).collect();
        for (service, held) in all.iter().zip(&held) {
            let service = &Target::new(services, service.namespace(), service.name());
            let transaction = Transaction {
                engine: self,
                allocator,
                service,
                dry_run: false,
                taken: Allocation::default(),
            };
            // Should the Service be deleted meanwhile, its address is taken over as any that has leaked.
            for address in held.addresses.difference(&allocated) {
                if let Err(error) = transaction.create(*address).await {
                    tracing::warn!(service.namespace, service.name, %address, %error, "failed to create the IPAddress of a Service");
                }
            }
        }
        Ok(())
    }
}
