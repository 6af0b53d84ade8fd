//! The overlay: how pods reach those of other nodes. Flannel, as K3s embeds it in `pkg/agent/flannel`.
//!
//! ```text
//! conf         the backend and --flannel-conf
//! lease        the annotations of Nodes
//! dataplane    one pass over the kernel: underlay, vxlan, wireguard, routes, pod_mtu
//! node         writes this node's annotations and conditions
//! probe        finds closed ports and wrong MTUs, by icmp
//! ```

mod conf;
mod dataplane;
pub(crate) mod icmp;
mod lease;
mod node;
mod pod_mtu;
mod probe;
mod routes;
mod subnet_file;
#[cfg(test)]
mod tests;
mod underlay;
mod vxlan;
mod wireguard;

use std::convert::Infallible;
use std::future::pending;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use skiff_kube::Api;
use skiff_kube::core::{Node, ObjectReference};
use skiff_kube::events::Recorder;
use skiff_kube::shared_informer::SharedInformer;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::warn;

use self::conf::Conf;
use self::dataplane::Failure;
use self::lease::Leases;
use self::node::Status;
use self::probe::Target;
use crate::netlink::monitor::Monitor;
use crate::problem::{Problem, Reason, Reporter};
use crate::{Config, PodNetwork, blocking, cni, firewall};

/// How often the kernel is compared without a notification.
const RESYNC: Duration = Duration::from_secs(30);
/// Delay before a failed pass is repeated.
const RETRY: Duration = Duration::from_secs(5);
/// The least time between two passes.
const PAUSE: Duration = Duration::from_millis(200);

/// What the overlay of a node is made from.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Settings {
    /// The name of the node's Node.
    pub node_name: String,
    /// `--flannel-backend`: `vxlan`, `host-gw` or `wireguard-native`.
    pub backend: String,
    /// The pods' side. The overlay fills in the podCIDRs and the MTU.
    pub pods: Config,
    /// Where WireGuard's private key is kept.
    pub key_file: PathBuf,
    /// `--flannel-conf`.
    pub conf_file: Option<PathBuf>,
    /// With `--flannel-external-ip`, the addresses that peers send to.
    pub external_ips: Vec<IpAddr>,
    /// Where the runtime mounts the network namespaces of pods.
    pub netns_dir: PathBuf,
    /// Where Flannel's `subnet.env` is written.
    pub subnet_file: Option<PathBuf>,
    /// The service proxy's ranges, which get a route while the host has none for them.
    pub service_cidrs: Vec<IpNet>,
    /// Why the service proxy can program no Service. That makes the node's network unavailable too.
    pub proxy_failure: watch::Receiver<Option<String>>,
}

impl Settings {
    /// The defaults for a node.
    pub fn new(node_name: String, backend: String, pods: Config, key_file: PathBuf) -> Settings {
        let netns_dir = "/var/run/netns".into();
        Settings {
            node_name,
            backend,
            pods,
            key_file,
            conf_file: None,
            external_ips: Vec::new(),
            netns_dir,
            subnet_file: None,
            service_cidrs: Vec::new(),
            proxy_failure: watch::channel(None).1,
        }
    }
}

/// Runs the overlay and the [`PodNetwork`]. `api` must be allowed to write the node's own Node; problems become
/// events about `subject`. Dropping the future removes nothing.
pub async fn run(
    settings: Settings,
    api: Api<Node>,
    nodes: &SharedInformer<Node>,
    recorder: Recorder,
    subject: ObjectReference,
) -> Infallible {
    let (status, published) = watch::channel(None);
    let (targets, probed) = watch::channel(Vec::new());
    let (report, peer_problems) = watch::channel(Vec::new());
    let name = settings.node_name.clone();
    let overlay = Overlay {
        settings: Arc::new(settings),
        reporter: Reporter::new(recorder, subject),
        status,
        state: None,
        targets,
        pods: None,
    };
    tokio::select! {
        never = overlay.run(nodes, peer_problems) => never,
        never = node::publish(api.clone(), nodes, &name, published) => never,
        never = probe::run(probed, report, &api, &name) => never,
    }
}

/// For `--flannel-backend=none`: removes the devices, routes and firewall rules of an
/// earlier run, and once `node` is known its annotations and condition. What another CNI has made stays.
pub async fn remove(api: Api<Node>, mut node: watch::Receiver<Option<Arc<Node>>>) {
    if let Err(error) = blocking(dataplane::remove).await {
        warn!(%error, "cannot remove the devices and routes of a former overlay");
    }
    firewall::remove().await;
    loop {
        let Some(known) = node.wait_for(Option::is_some).await.ok().and_then(|known| known.clone()) else {
            return;
        };
        match node::withdraw(&api, &known).await {
            Ok(()) => return,
            Err(error) => warn!(%error, "cannot remove the annotations of a former overlay; retrying"),
        }
        sleep(RESYNC).await;
    }
}

/// For `--flannel-backend=none`: reports a failure of the service proxy in the Node's condition NetworkDegraded.
pub async fn report_proxy_failure(
    api: Api<Node>,
    nodes: &SharedInformer<Node>,
    node_name: &str,
    mut failure: watch::Receiver<Option<String>>,
) -> Infallible {
    let (status, published) = watch::channel(None);
    let mut publishing = std::pin::pin!(node::publish(api, nodes, node_name, published));
    loop {
        status.send_replace(Some(Status {
            degraded: proxy_problem(&failure),
            is_external: true,
            ..Status::default()
        }));
        tokio::select! {
            never = &mut publishing => return never,
            Ok(()) = failure.changed() => {}
        }
    }
}

fn proxy_problem(failure: &watch::Receiver<Option<String>>) -> Option<Problem> {
    let message = format!("Services do not work on this node: {}", failure.borrow().as_ref()?);
    Some(Problem::new(Reason::ServiceProxyFailed, message))
}

struct Overlay {
    settings: Arc<Settings>,
    reporter: Reporter,
    status: watch::Sender<Option<Status>>,
    /// What the last pass has found.
    state: Option<Status>,
    targets: watch::Sender<Vec<Target>>,
    /// The pod network, and what it was set up with.
    pods: Option<(Config, PodNetwork)>,
}

impl Overlay {
    async fn run(
        mut self,
        nodes: &SharedInformer<Node>,
        mut probes: watch::Receiver<Vec<Problem>>,
    ) -> Infallible {
        let mut subscription = nodes.subscribe();
        // Without the whole list, every peer would look stale.
        subscription.changes().await;
        let conf = Arc::new(self.read_conf().await);
        let monitor =
            Monitor::open().inspect_err(|error| warn!(%error, "cannot watch links and routes")).ok();
        let (mut applied, mut problems, mut due) = (None, Vec::new(), Instant::now());
        let mut proxy_failure = self.settings.proxy_failure.clone();
        loop {
            let settings = &self.settings;
            let leases =
                Leases::read(&settings.node_name, &nodes.list(), &conf, &settings.pods.cluster_cidrs);
            if leases != applied || due <= Instant::now() {
                monitor.iter().for_each(Monitor::drain);
                let mut delay = RESYNC;
                if let Some(leases) = &leases {
                    problems = self.reconcile(&conf, leases).await.unwrap_or_else(|problem| {
                        // A failure that creates and deletes a device must not wake us.
                        monitor.iter().for_each(Monitor::drain);
                        delay = RETRY;
                        vec![problem]
                    });
                }
                (applied, due) = (leases, Instant::now() + delay);
            }
            let mut firewall = self.pods.as_mut().map(|(_, pods)| &mut pods.problems);
            let mut all = [problems.clone(), probes.borrow_and_update().clone()].concat();
            all.extend(firewall.iter_mut().flat_map(|problems| problems.borrow_and_update().clone()));
            if let Some(mut status) = self.state.clone() {
                status.degraded = all.iter().filter(|problem| problem.reason.degrades()).min().cloned();
                status.unavailable = status.unavailable.or_else(|| proxy_problem(&proxy_failure));
                self.status.send_if_modified(|old| old.replace(status.clone()) != Some(status));
            }
            self.reporter.report(all);

            sleep(PAUSE).await;
            tokio::select! {
                _ = subscription.changes() => {}
                () = or_pending(monitor.as_ref().map(Monitor::changed)) => due = Instant::now(),
                () = sleep_until(due) => {}
                Ok(()) = probes.changed() => {}
                Ok(()) = proxy_failure.changed() => {}
                Ok(()) = or_pending(firewall.map(|problems| problems.changed())) => {}
            }
        }
    }

    /// Waits until `--flannel-conf` is valid; the kernel is left as it is until then.
    async fn read_conf(&mut self) -> Conf {
        loop {
            let settings = self.settings.clone();
            let read = blocking(move || Conf::read(&settings.backend, settings.conf_file.as_deref())).await;
            let source = match &self.settings.conf_file {
                Some(file) => format!("--flannel-conf: {}", file.display()),
                None => "--flannel-backend".to_owned(),
            };
            match read {
                Ok(conf) => {
                    conf.warnings.iter().for_each(|warning| warn!("{source}: {warning}"));
                    return conf;
                }
                Err(error) => {
                    let problem = Problem::new(Reason::InvalidOverlayConfig, format!("{source}: {error}"));
                    self.status.send_replace(Some(Status {
                        unavailable: Some(problem.clone()),
                        ..Status::default()
                    }));
                    self.reporter.report(vec![problem]);
                }
            }
            sleep(RETRY).await;
        }
    }

    /// Answers the lesser problems, or the one for which the node's network is unavailable.
    async fn reconcile(&mut self, conf: &Arc<Conf>, leases: &Leases) -> Result<Vec<Problem>, Problem> {
        let failure = match self.apply(conf, leases).await {
            Ok(problems) => return Ok(problems),
            Err(failure) => failure,
        };
        let mut status = Status { unavailable: Some(failure.problem()), ..Status::default() };
        if matches!(failure, Failure::NoWireguard) {
            // Without a CNI configuration the Node is not Ready, and no pod starts.
            let dir = self.settings.pods.cni_conf_dir.clone();
            blocking(move || cni::remove(&dir)).await;
            (self.pods, status.annotations) = (None, lease::annotations(None, &[]));
        }
        self.targets.send_replace(Vec::new());
        self.state = Some(status);
        Err(failure.problem())
    }

    async fn apply(&mut self, conf: &Arc<Conf>, leases: &Leases) -> Result<Vec<Problem>, Failure> {
        let mut config = self.settings.pods.clone();
        config.pod_cidrs = leases.own.iter().map(|own| own.cidr).collect();
        cni::validate(&config.pod_cidrs)?;
        let owned = (self.settings.clone(), conf.clone(), leases.clone());
        let applied = blocking(move || {
            let pass = || dataplane::apply(&owned.0, &owned.1, &owned.2);
            // A device that vanishes during a pass is no reason to taint the Node.
            pass().or_else(|_| pass())
        })
        .await?;

        (config.mtu, config.interface) = (Some(applied.pod_mtu), applied.interface.or(config.interface));
        if self.pods.as_ref().is_none_or(|(old, _)| *old != config) {
            // Its resync must not write beside the new one.
            self.pods = None;
            self.pods = Some((config.clone(), PodNetwork::set_up(&config).await?));
            let text = subnet_file::text(&config, applied.pod_mtu);
            if let Some(path) = self.settings.subnet_file.clone()
                && let Err(error) = blocking(move || crate::replace_file(&path, &text)).await
            {
                warn!(%error, "cannot write Flannel's subnet.env");
            }
        }
        self.state = Some(Status {
            annotations: lease::annotations(Some(conf), &applied.leases),
            ..Status::default()
        });
        self.targets
            .send_if_modified(|old| std::mem::replace(old, applied.targets.clone()) != applied.targets);
        Ok([applied.problems, leases.problems.clone()].concat())
    }
}

async fn or_pending<F: Future>(future: Option<F>) -> F::Output {
    match future {
        Some(future) => future.await,
        None => pending().await,
    }
}
