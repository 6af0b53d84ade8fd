//! Makes the allocations agree with the Services when a server starts. Kubernetes before 1.33 kept ClusterIPs in a
//! bitmap and left no IPAddress objects, and a Service may have been removed from the datastore offline.
//! While a server runs, it creates any IPAddress that goes missing, or another Service could get that ClusterIP.
//!
//! Upstream: the repair controllers of `pkg/registry/core/service`.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use skiff_kube::api::networking::v1::IPAddress;
use skiff_kube::core::ServiceSpec;

use super::{Allocation, ServiceAllocator, Transaction, node_port};
use crate::engine::{Engine, ListQuery, Target};
use crate::error::Result;
use crate::resource::Resource;
use crate::selector::Selector;
use crate::storage::Stored;

const RETRY_PAUSE: Duration = Duration::from_secs(1);

fn held_by(service: &Stored) -> Allocation {
    #[derive(Deserialize)]
    struct Service {
        spec: ServiceSpec,
    }
    let service = serde_json::from_slice::<Service>(service.json());
    service.map(|service| Allocation::of(&service.spec)).unwrap_or_default()
}

/// The Service that an IPAddress names.
fn parent(services: &Arc<Resource>, address: &Stored) -> Option<Target> {
    let parent = serde_json::from_slice::<IPAddress>(address.json()).ok()?.spec.parent_ref;
    Some(Target::new(services, &parent.namespace?, &parent.name))
}

impl Engine {
    /// Creates the missing IPAddresses of Services, until dropped.
    pub(crate) async fn run_address_repair(&self) {
        let Some(allocator) = &self.services else { return };
        while let Err(error) = self.watch_addresses(allocator).await {
            tracing::warn!(%error, "failed to watch Services and their IPAddresses; retrying");
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn watch_addresses(&self, allocator: &ServiceAllocator) -> Result<()> {
        let (services, addresses) =
            (self.caches.of(&allocator.services)?, self.caches.of(&allocator.addresses)?);
        let mut releases = addresses.watch(addresses.objects("").await?.1);
        let (mut due, revision) = services.objects("").await?;
        let mut writes = services.watch(revision);
        loop {
            for service in due {
                let mut missing = held_by(&service).addresses;
                missing.retain(|address| addresses.known(&address.to_string()).is_none());
                for address in missing {
                    self.restore_address(allocator, &service, address).await;
                }
            }
            due = tokio::select! {
                batch = writes.next() => batch?.changes.iter().filter_map(|change| change.after.clone()).collect(),
                batch = releases.next() => {
                    let parents = batch?.changes.into_iter().filter_map(|change| parent(&allocator.services, change.before.as_ref()?));
                    parents.filter_map(|service| services.known(&service.key())).collect()
                }
            };
        }
    }

    /// Creates an IPAddress if storage confirms that it is missing, and then that its Service has the address. Should
    /// the Service be deleted meanwhile, the address is taken over as any that has leaked.
    async fn restore_address(&self, allocator: &ServiceAllocator, service: &Stored, address: IpAddr) {
        let service = &Target::new(&allocator.services, service.namespace(), service.name());
        let restored = async {
            match self.get_shared(&Target::new(&allocator.addresses, "", &address.to_string()), false).await {
                Err(error) if error.is_not_found() => {}
                found => return found.map(drop),
            }
            if held_by(&*self.get_shared(service, false).await?).addresses.contains(&address) {
                let transaction = Transaction {
                    engine: self,
                    allocator,
                    service,
                    dry_run: false,
                    taken: Allocation::default(),
                };
                transaction.create(address).await?;
            }
            Ok(())
        };
        if let Err(error) = restored.await
            && !error.is_not_found()
        {
            tracing::warn!(service.namespace, service.name, %address, %error, "failed to create the IPAddress of a Service");
        }
    }

    /// Allocates the ClusterIPs and NodePorts that Services have without an allocation.
    ///
    /// # Errors
    /// Storage errors. An IPAddress that cannot be created is only logged: a webhook that is down may refuse it.
    pub(crate) async fn repair_allocations(&self) -> Result<()> {
        let Some(allocator) = &self.services else { return Ok(()) };
        let everything = ListQuery::newest(Selector::default());
        // Read before the Services, so that any later allocation or release makes the repair a conflict.
        let bitmap = node_port::Snapshot::read(&self.storage).await?;
        let all = self.list(&allocator.services, &everything).await?.objects;
        let held: Vec<Allocation> = all.iter().map(|service| held_by(service)).collect();
        let ports = held.iter().flat_map(|held| &held.ports).filter_map(|port| u16::try_from(*port).ok());
        bitmap.repair(&self.storage, &allocator.ranges.ports, ports.collect()).await?;

        if held.iter().all(|held| held.addresses.is_empty()) {
            return Ok(());
        }
        let allocated = self.list(&allocator.addresses, &everything).await?.objects;
        let allocated: BTreeSet<IpAddr> = allocated.iter().filter_map(|ip| ip.name().parse().ok()).collect();
        for (service, held) in all.iter().zip(&held) {
            for address in held.addresses.difference(&allocated) {
                self.restore_address(allocator, service, *address).await;
            }
        }
        Ok(())
    }
}
