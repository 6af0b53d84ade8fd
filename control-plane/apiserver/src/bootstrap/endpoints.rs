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
use tokio::time::{sleep, timeout};

use crate::engine::{Change, DeleteOptions};
use crate::error::{Error, Result};
use crate::request::{RequestContext, Target};
use crate::server::ApiServer;

const NAMESPACE: &str = "default";
const NAME: &str = "kubernetes";
const PORT_NAME: &str = "https";
/// How often the lease is renewed: a third of its TTL.
const RENEW_INTERVAL: Duration = Duration::from_secs(5);
/// How often the objects are repaired while no server comes or goes.
const RESYNC_INTERVAL: Duration = Duration::from_secs(10);
/// How long a server that stops waits for the datastore.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(2);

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
            self.renew_lease().await?;
            self.reconcile_endpoints(family).await
        };
        if let Err(error) = published.await {
            tracing::debug!(%error, "failed to become an endpoint of the kubernetes Service");
        }
    }

    /// Renews this server's lease and reconciles the `kubernetes` Service, until dropped.
    pub(crate) async fn run_endpoint_reconciler(&self) {
        let Some(family) = self.primary_family() else { return };
        // A loop of its own: a slow write of the endpoints must not let the lease expire.
        let renew = async {
            let mut failures = FailureLog::of("renew this server's master lease");
            loop {
                sleep(RENEW_INTERVAL).await;
                failures.note(self.renew_lease().await);
            }
        };
        let reconcile = async {
            let mut failures = FailureLog::of("reconcile the kubernetes Service");
            loop {
                let mut leases = self.engine.storage.watch_master_leases();
                loop {
                    let service = self.ensure_kubernetes_service().await;
                    failures.note(self.reconcile_endpoints(family).await.and(service));
                    match timeout(RESYNC_INTERVAL, leases.next()).await {
                        Ok(Some(WatchItem::Events { .. })) | Err(_) => {}
                        Ok(_) => break,
                    }
                }
                sleep(RENEW_INTERVAL).await;
            }
        };
        tokio::select! {
            () = renew => {}
            () = reconcile => {}
        }
    }

    /// Gives up this server's master lease, so that the other servers remove it from the `kubernetes` Service now
    /// and not when the lease expires. Call it at shutdown, once [`ApiServer::run`] has been dropped.
    pub async fn withdraw(&self) {
        let Some(lease) = self.master_lease.lock().take() else { return };
        if !matches!(
            timeout(WITHDRAW_TIMEOUT, self.engine.storage.revoke_master_lease(lease)).await,
            Ok(Ok(()))
        ) {
            tracing::info!("this server stays an endpoint of the kubernetes Service until its lease expires");
        }
    }

    async fn renew_lease(&self) -> Result<()> {
        let Some(server) = self.own_endpoint() else { return Ok(()) };
        let held = *self.master_lease.lock();
        let renewed = self.engine.storage.renew_master_lease(held, server).await?;
        *self.master_lease.lock() = Some(renewed);
        Ok(())
    }

    async fn reconcile_endpoints(&self, family: IpFamily) -> Result<()> {
        let mut servers = self.engine.storage.master_leases().await?;
        servers.retain(|server| self.can_be_endpoint(*server));
        if self.own_endpoint().is_some_and(|own| !servers.contains(&own)) {
            // Its key is gone, and renewing the lease would not bring it back.
            self.master_lease.lock().take();
            // All leases expire while a database is away; the servers are still there.
            if servers.is_empty() {
                return Ok(());
            }
        }
        let servers = most_common_port(&servers);
        let slice = self.reconcile_slice(family, servers.as_ref()).await;
        self.reconcile_subsets(servers.as_ref()).await.and(slice)
    }

    async fn reconcile_subsets(&self, servers: Option<&Servers>) -> Result<()> {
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
        let target = self.target("", "endpoints", NAMESPACE, NAME)?;
        match self.read_object::<Endpoints>(&target).await? {
            None if servers.is_none() => Ok(()),
            None => self.create_object(&target, &desired).await,
            Some(stored) if items(&stored.subsets) == items(&desired.subsets) => Ok(()),
            Some(_) => self.replace_object(&target, &desired).await,
        }
    }

    async fn reconcile_slice(&self, family: IpFamily, servers: Option<&Servers>) -> Result<()> {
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
        let target = self.target("discovery.k8s.io", "endpointslices", NAMESPACE, NAME)?;
        match self.read_object::<EndpointSlice>(&target).await? {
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
            Some(_) => self.replace_object(&target, &desired).await,
        }
    }

    async fn read_object<T: DeserializeOwned>(&self, target: &Target) -> Result<Option<T>> {
        match self.engine.get(target, false).await {
            Ok(stored) => serde_json::from_slice(stored.json()).map(Some).map_err(Error::internal),
            Err(error) if error.code() == 404 => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn create_object(&self, target: &Target, object: &impl Serialize) -> Result<()> {
        let object = serde_json::to_value(object).map_err(Error::internal)?;
        self.ensure(&target.resource.group, &target.resource.plural, NAMESPACE, object).await.map(drop)
    }

    /// Replaces all but the metadata. A server that writes an outdated list has yet to get the event that
    /// outdated it, and writes again.
    async fn replace_object(&self, target: &Target, object: &impl Serialize) -> Result<()> {
        let desired = serde_json::to_value(object).map_err(Error::internal)?;
        let change = Change::edit(move |stored| {
            let metadata = stored["metadata"].take();
            stored.clone_from(&desired);
            stored["metadata"] = metadata;
            Ok(())
        });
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

/// Logs the first of consecutive failures.
struct FailureLog {
    step: &'static str,
    is_failing: bool,
}

impl FailureLog {
    fn of(step: &'static str) -> FailureLog {
        FailureLog { step, is_failing: false }
    }

    fn note(&mut self, outcome: Result<()>) {
        if let (Err(error), false) = (&outcome, self.is_failing) {
            tracing::warn!(%error, "failed to {}; retrying", self.step);
        }
        self.is_failing = outcome.is_err();
    }
}
