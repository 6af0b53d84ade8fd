//! The proxy's loop: it syncs as soon as anything changes. Upstream: `ProxyServer.Run` and `Proxier.SyncLoop`.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use skiff_health::{Area, Check};
use skiff_kube::ObjectKey;
use skiff_kube::api::discovery::v1::EndpointSlice;
use skiff_kube::core::{Node, ObjectReference, Service};
use skiff_kube::events::Recorder;
use skiff_kube::shared_informer::{Changes, Subscription};
use skiff_nftables::{Family, Nft};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep, timeout};
use tracing::{error, info, warn};

use crate::config::Config;
use crate::proxier::Proxier;
use crate::{blocking, ruleset, sysctl};

/// How often the tables are verified, and failures retried. While nothing commits to nftables, that is one netlink
/// request for each family.
const VERIFY_PERIOD: Duration = Duration::from_secs(2);
/// How often a missing nft is looked for.
const NFT_RETRY: Duration = Duration::from_secs(5);
/// How long the first sync waits to learn which load balancers this node serves.
const LOAD_BALANCERS_TIMEOUT: Duration = Duration::from_secs(10);
/// The reason of a Node's event about rules that cannot be applied at all.
const FAILED: &str = "ServiceProxyFailed";

/// What the proxy watches, and where it reports.
pub struct Sources {
    /// All Services.
    pub services: Subscription<Service>,
    /// All EndpointSlices.
    pub endpoint_slices: Subscription<EndpointSlice>,
    /// All Nodes.
    pub nodes: Subscription<Node>,
    /// The LoadBalancer Services whose ports the node serves on its addresses; `None` until that is known.
    pub load_balancers: watch::Receiver<Option<BTreeSet<ObjectKey>>>,
    /// Records events.
    pub recorder: Recorder,
    /// The subject of events about the node.
    pub node: ObjectReference,
}

/// Runs the proxy in the calling thread's network namespace. Dropping it leaves the rules in force.
pub async fn run(config: Config, mut sources: Sources) -> Infallible {
    let config = Arc::new(config);
    let nft = sources.find_nft(&config).await;
    let mut proxier = Proxier::new(config.clone(), &nft).await;
    let _servers = proxier.health.serve();

    let starting = Check::new(Area::Node);
    starting.fail("the service proxy has not synced Services yet");
    // An earlier run's rules stay until all that replaces them is known.
    update_services(&mut proxier, sources.services.changes().await);
    update_slices(&mut proxier, sources.endpoint_slices.changes().await);
    proxier.cache.update_nodes(sources.nodes.changes().await);
    if proxier.cache.has_load_balancers() {
        let _ = timeout(LOAD_BALANCERS_TIMEOUT, sources.load_balancers.wait_for(Option::is_some)).await;
    }
    sources.load_balancers.mark_changed();
    sources.sync(&mut proxier).await;
    drop(starting);
    info!("started the service proxy");
    sysctl::configure_conntrack(config.options.conntrack.clone()).await;
    for family in Family::ALL.into_iter().filter(|family| !config.families().contains(family)) {
        ruleset::remove(&nft, family).await;
    }

    let mut verify = interval_at(Instant::now() + VERIFY_PERIOD, VERIFY_PERIOD);
    verify.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut cleanup = JoinSet::new();
    loop {
        if cleanup.is_empty()
            && let Some(due) = proxier.cleanup()
        {
            cleanup.spawn(due);
        }
        tokio::select! {
            changes = sources.services.changes() => update_services(&mut proxier, changes),
            changes = sources.endpoint_slices.changes() => update_slices(&mut proxier, changes),
            changes = sources.nodes.changes() => proxier.cache.update_nodes(changes),
            Ok(()) = sources.load_balancers.changed() => sources.load_balancers.mark_changed(),
            _ = verify.tick() => proxier.verify().await,
            Some(_) = cleanup.join_next() => {}
        }
        sources.sync(&mut proxier).await;
        if config.failure.borrow().as_deref() != proxier.failure() {
            config.failure.send_replace(proxier.failure().map(str::to_owned));
        }
    }
}

/// Removes the rules of an earlier run. Upstream: `kube-proxy --cleanup`.
pub async fn cleanup() {
    if let Some(nft) = blocking(Nft::find).await.map(Nft::into_path) {
        for family in Family::ALL {
            ruleset::remove(&nft, family).await;
        }
    }
}

fn update_services(proxier: &mut Proxier, changes: Changes<Service>) {
    proxier.metrics.service_changes.inc_by(changes.len() as u64);
    proxier.cache.update_services(changes);
}

fn update_slices(proxier: &mut Proxier, changes: Changes<EndpointSlice>) {
    proxier.metrics.endpoint_changes.inc_by(changes.len() as u64);
    proxier.cache.update_slices(changes);
}

impl Sources {
    /// Waits until nft is installed.
    async fn find_nft(&mut self, config: &Config) -> PathBuf {
        let (mut reported, check) = (false, Check::new(Area::Node));
        loop {
            if let Some(nft) = blocking(Nft::find).await {
                return nft.into_path();
            }
            if !std::mem::replace(&mut reported, true) {
                self.fail("Services do not work on this node: nft was not found; install nftables");
                config.failure.send_replace(Some("nft was not found; install nftables".to_owned()));
                check.fail("the service proxy does not start: nft was not found; install nftables");
            }
            sleep(NFT_RETRY).await;
        }
    }

    /// Syncs with all that has arrived.
    async fn sync(&mut self, proxier: &mut Proxier) {
        self.drain(proxier);
        if let Err(error) = proxier.sync().await {
            self.fail(&format!("cannot apply the rules of Services, and will keep trying: {error}"));
        }
        for (service, problem) in proxier.warnings.drain(..) {
            let [namespace, name] = [&service.namespace, &service.name].map(|part| part.as_deref());
            warn!(namespace, service = name, "{problem}");
            self.recorder.warning(&service, problem.reason(), problem.to_string());
        }
    }

    fn drain(&mut self, proxier: &mut Proxier) {
        update_services(proxier, self.services.try_changes().unwrap_or_default());
        update_slices(proxier, self.endpoint_slices.try_changes().unwrap_or_default());
        proxier.cache.update_nodes(self.nodes.try_changes().unwrap_or_default());
        let load_balancers = self.load_balancers.borrow_and_update();
        if load_balancers.has_changed() {
            proxier.cache.set_load_balancers(load_balancers.clone().unwrap_or_default());
        }
    }

    fn fail(&self, message: &str) {
        error!("{message}");
        self.recorder.warning(&self.node, FAILED, message);
    }
}
