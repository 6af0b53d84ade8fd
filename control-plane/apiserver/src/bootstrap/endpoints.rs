//! The lease endpoint reconciler: the Endpoints and the EndpointSlice of the `kubernetes` Service list the servers
//! that hold a master lease. Every server derives the same objects from the leases, so none is elected.
//!
//! Upstream: `pkg/controlplane/reconcilers`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use skiff_kube::api::discovery::v1::{self as discovery, Endpoint, EndpointConditions, EndpointSlice};
use skiff_kube::core::{EndpointAddress, EndpointPort, EndpointSubset, Endpoints};
use skiff_kube::meta::ObjectMeta;
use skiff_store_api::watch::WatchItem;
use skiff_strategy::core::endpoints::is_endpoint_ip;
use skiff_strategy::core::service::IpFamily;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::master_lease::FailureLog;
use crate::engine::{Change, DeleteOptions};
use crate::error::{Error, Result};
use crate::request::{RequestContext, Target};
use crate::server::ApiServer;
use crate::storage::MasterLease;

const NAMESPACE: &str = "default";
const NAME: &str = "kubernetes";
const PORT_NAME: &str = "https";
/// All servers write at the same events, so conflicts are usual.
const CONFLICT_RETRIES: usize = 4;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How often the objects are repaired while no server comes or goes.
const RESYNC_INTERVAL: Duration = Duration::from_secs(10);

impl ApiServer {
    /// The family of the `kubernetes` Service; `None` if there is no such Service.
    fn primary_family(&self) -> Option<IpFamily> {
        self.reached.and(self.service_cidrs.first()).map(|primary| IpFamily::of(primary.first()))
    }

    /// No pod can reach a loopback or link-local address, and validation refuses it as an endpoint.
    fn can_be_endpoint(&self, server: SocketAddr) -> bool {
        is_endpoint_ip(server.ip()) && self.primary_family() == Some(IpFamily::of(server.ip()))
    }

    fn own_endpoint(&self) -> Option<SocketAddr> {
        self.reached.filter(|server| self.can_be_endpoint(*server))
    }

    /// Makes this server an endpoint. A datastore that takes no writes must not keep it from serving, so a failure
    /// is left to [`ApiServer::run_endpoint_reconciler`].
    pub(super) async fn publish_endpoint(&self) {
        let Some(family) = self.primary_family() else { return };
        if let Some(server) = self.reached.filter(|server| IpFamily::of(server.ip()) != family) {
            let family = family.name();
            tracing::warn!(
                "this server is not an endpoint of the kubernetes Service: {server} is not {family}"
            );
        }
        let published = async {
            if let Some(server) = self.own_endpoint() {
                self.acquire_lease(server).await?;
            }
            self.reconcile_endpoints(family, &watch::Sender::default()).await
        };
        if let Err(error) = published.await {
            tracing::debug!(%error, "failed to become an endpoint of the kubernetes Service");
        }
    }

    /// Holds this server's lease, monitors those of its peers and reconciles the `kubernetes` Service, until dropped.
    pub(crate) async fn run_endpoint_reconciler(&self) {
        let Some(family) = self.primary_family() else { return };
        let peers = watch::Sender::default();
        // Loops of their own: a slow write of the endpoints must not let the lease expire.
        let leases = async {
            if let Some(server) = self.own_endpoint() {
                tokio::join!(
                    self.hold_lease(server, peers.subscribe()),
                    self.monitor_peers(server, peers.subscribe())
                );
            }
        };
        let reconcile = async {
            let mut failures = FailureLog::of("reconcile the kubernetes Service");
            loop {
                let mut leases = self.engine.storage.watch_master_leases();
                loop {
                    let service = self.ensure_kubernetes_service().await;
                    let outcome = self.reconcile_endpoints(family, &peers).await.and(service);
                    let outcome = outcome.and(self.restore_service_cidr().await);
                    let interval = if outcome.is_ok() { RESYNC_INTERVAL } else { RETRY_INTERVAL };
                    failures.note(outcome);
                    match timeout(interval, leases.next()).await {
                        Ok(Some(WatchItem::Events { .. })) | Err(_) => {}
                        Ok(_) => break,
                    }
                }
                sleep(RETRY_INTERVAL).await;
            }
        };
        tokio::join!(leases, reconcile);
    }

    /// Also updates `peers`, the leases of the other servers.
    async fn reconcile_endpoints(
        &self,
        family: IpFamily,
        peers: &watch::Sender<Vec<MasterLease>>,
    ) -> Result<()> {
        for _ in 0..CONFLICT_RETRIES {
            match self.try_reconcile_endpoints(family, peers).await {
                Err(error) if error.code() == 409 => {}
                outcome => return outcome,
            }
        }
        self.try_reconcile_endpoints(family, peers).await
    }

    async fn try_reconcile_endpoints(
        &self,
        family: IpFamily,
        peers: &watch::Sender<Vec<MasterLease>>,
    ) -> Result<()> {
        let endpoints = self.target("", "endpoints", NAMESPACE, NAME)?;
        let slice = self.target("discovery.k8s.io", "endpointslices", NAMESPACE, NAME)?;
        // Read before the leases, so that a server that stalls in between cannot overwrite a newer list.
        let (stored_endpoints, stored_slice) =
            tokio::join!(self.read_object(&endpoints), self.read_object(&slice));
        let servers = self.read_servers(peers).await?;
        // All leases expire while a database is away; the servers are still there.
        if servers.is_empty() && self.own_endpoint().is_some() {
            return Ok(());
        }
        let servers = most_common_port(&servers);
        let written = self.reconcile_slice(slice, stored_slice?, family, servers.as_ref()).await;
        self.reconcile_subsets(endpoints, stored_endpoints?, servers.as_ref()).await.and(written)
    }

    async fn read_servers(&self, peers: &watch::Sender<Vec<MasterLease>>) -> Result<BTreeSet<SocketAddr>> {
        let held = self.held_lease();
        let mut leases = self.engine.storage.master_leases().await?;
        *self.is_only_server.lock() = leases.iter().all(|lease| Some(lease.id) == held);
        leases.retain(|lease| self.can_be_endpoint(lease.server));
        let servers = leases.iter().map(|lease| lease.server).collect();
        if leases.iter().all(|lease| Some(lease.id) != held) {
            // Its key is gone, and renewing the lease would not bring it back.
            self.master_lease.lock().take_if(|id| Some(*id) == held);
        }
        leases.retain(|lease| Some(lease.id) != self.held_lease());
        if *peers.borrow() != leases {
            peers.send_replace(leases);
        }
        Ok(servers)
    }

    async fn reconcile_subsets(
        &self,
        target: Target,
        stored: Option<Endpoints>,
        servers: Option<&Servers>,
    ) -> Result<()> {
        let subset = |Servers { port, addresses }: &Servers| {
            let address = |ip: &IpAddr| EndpointAddress { ip: ip.to_string(), ..EndpointAddress::default() };
            let (name, protocol) = (Some(PORT_NAME.to_owned()), Some("TCP".to_owned()));
            vec![EndpointSubset {
                addresses: Some(addresses.iter().map(address).collect()),
                ports: Some(vec![EndpointPort { name, protocol, port: (*port).into(), app_protocol: None }]),
                not_ready_addresses: None,
            }]
        };
        let metadata = metadata("endpointslice.kubernetes.io/skip-mirror", "true");
        let desired = Endpoints { metadata, subsets: servers.map(subset) };
        match stored {
            None if servers.is_none() => Ok(()),
            None => self.create_object(&target, &desired).await,
            Some(stored) if items(&stored.subsets) == items(&desired.subsets) => Ok(()),
            Some(stored) => self.replace_object(&target, stored.metadata, &desired).await,
        }
    }

    async fn reconcile_slice(
        &self,
        target: Target,
        stored: Option<EndpointSlice>,
        family: IpFamily,
        servers: Option<&Servers>,
    ) -> Result<()> {
        let endpoint = |ip: &IpAddr| Endpoint {
            addresses: vec![ip.to_string()],
            conditions: Some(EndpointConditions { ready: Some(true), ..EndpointConditions::default() }),
            ..Endpoint::default()
        };
        let port = |servers: &Servers| discovery::EndpointPort {
            name: Some(PORT_NAME.to_owned()),
            port: Some(servers.port.into()),
            protocol: Some("TCP".to_owned()),
            app_protocol: None,
        };
        let desired = EndpointSlice {
            metadata: metadata("kubernetes.io/service-name", NAME),
            address_type: family.name().to_owned(),
            endpoints: Some(servers.iter().flat_map(|servers| &servers.addresses).map(endpoint).collect()),
            ports: Some(servers.into_iter().map(port).collect()),
        };
        match stored {
            None if servers.is_none() => Ok(()),
            None => self.create_object(&target, &desired).await,
            // The field is immutable.
            Some(stored) if stored.address_type != desired.address_type => {
                let options =
                    DeleteOptions { uid: stored.metadata.uid.unwrap_or_default(), ..Default::default() };
                self.engine.delete(&RequestContext::server(), &target, &options).await?;
                self.create_object(&target, &desired).await
            }
            Some(stored)
                if items(&stored.endpoints) == items(&desired.endpoints)
                    && items(&stored.ports) == items(&desired.ports) =>
            {
                Ok(())
            }
            Some(stored) => self.replace_object(&target, stored.metadata, &desired).await,
        }
    }

    async fn read_object<T: DeserializeOwned>(&self, target: &Target) -> Result<Option<T>> {
        match self.engine.get(target, false).await {
            Ok(stored) => serde_json::from_slice(stored.json()).map(Some).map_err(Error::internal),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn create_object(&self, target: &Target, object: &impl Serialize) -> Result<()> {
        let object = serde_json::to_value(object).map_err(Error::internal)?;
        self.ensure(&target.resource.group, &target.resource.plural, NAMESPACE, object).await.map(drop)
    }

    /// Replaces all but the metadata, whose resourceVersion is the precondition.
    async fn replace_object(
        &self,
        target: &Target,
        metadata: ObjectMeta,
        object: &impl Serialize,
    ) -> Result<()> {
        let mut desired = serde_json::to_value(object).map_err(Error::internal)?;
        desired["metadata"] = serde_json::to_value(metadata).map_err(Error::internal)?;
        let change = Change::Replace(desired);
        self.engine.update(&RequestContext::server(), target, &change).await.map(drop)
    }
}

/// The servers of one port.
struct Servers {
    port: u16,
    addresses: Vec<IpAddr>,
}

/// An EndpointSlice has one port: servers that advertise another than most do are left out.
fn most_common_port(servers: &BTreeSet<SocketAddr>) -> Option<Servers> {
    let mut by_port = BTreeMap::<u16, Vec<IpAddr>>::new();
    for server in servers {
        by_port.entry(server.port()).or_default().push(server.ip());
    }
    let (port, addresses) = by_port.into_iter().min_by_key(|(_, addresses)| Reverse(addresses.len()))?;
    Some(Servers { port, addresses })
}

fn metadata(label: &str, value: &str) -> ObjectMeta {
    let labels = Some([(label.to_owned(), value.to_owned())].into());
    ObjectMeta { name: Some(NAME.to_owned()), labels, ..ObjectMeta::default() }
}

fn items<T>(list: &Option<Vec<T>>) -> &[T] {
    list.as_deref().unwrap_or_default()
}
