//! Runs all controllers, or the scheduler, while this server holds the component's Lease.
//!
//! Upstream: `cmd/kube-controller-manager/app` and `cmd/kube-scheduler/app`.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use skiff_health::{Area, Check};
pub(crate) use skiff_kube::controller::names::ControllerName;
use skiff_kube::controller::names::{ACCOUNT_NAMESPACE, EnabledControllers};
use skiff_kube::controller::{self, Controller, RateLimit};
use skiff_kube::core::Pod;
use skiff_kube::events::Recorder;
use skiff_kube::leaderelection::{InvalidTiming, LeaderElectionConfig, LeaderElector, Term};
use skiff_kube::{Error, Lister, Loopback, LoopbackServer, Object};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::certificates::Signer;
use crate::nodeipam::PodNetworks;
use crate::nodelifecycle::{LocalHeartbeats, NodeLifecycleConfig};
use crate::podautoscaler::{HpaConfig, MetricsClient};

/// Upstream's default for `--terminated-pod-gc-threshold`.
const TERMINATED_POD_GC_THRESHOLD: usize = 12_500;
/// The delay before all controllers restart after one has ended.
const RESTART_DELAY: Duration = Duration::from_secs(5);
const CACHE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Starts the controllers of one module.
type Start = fn(&mut ControllerContext) -> Result<(), Error>;

const CONTROLLERS: &[Start] = &[
    crate::accounts::start,
    crate::bootstrap::start,
    crate::certificates::start,
    crate::clusterroleaggregation::start,
    crate::cronjob::start,
    crate::daemon::start,
    crate::deployment::start,
    crate::disruption::start,
    crate::endpoint::start,
    crate::garbagecollector::start,
    crate::job::start,
    crate::nodeipam::start,
    crate::nodelifecycle::start,
    crate::podautoscaler::start,
    crate::podgc::start,
    crate::replicaset::start,
    crate::resourceclaim::start,
    crate::resourcequota::start,
    crate::statefulset::start,
    crate::storage_protection::start,
    crate::validatingadmissionpolicystatus::start,
    crate::volume::start,
];

/// A component of the control plane with a leader election of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Component {
    /// kube-controller-manager.
    Controllers,
    /// kube-scheduler.
    Scheduler,
}

impl Component {
    /// The name of its field manager, and by default of its Lease.
    pub fn name(self) -> &'static str {
        match self {
            Component::Controllers => "kube-controller-manager",
            Component::Scheduler => "kube-scheduler",
        }
    }

    fn user(self) -> String {
        format!("system:{}", self.name())
    }
}

/// The settings of the controllers.
#[derive(Clone)]
pub(crate) struct Options {
    pub(crate) controllers: EnabledControllers,
    pub(crate) signer: Option<Arc<dyn Signer>>,
    /// `None` for the cluster's own metrics APIs.
    pub(crate) metrics_client: Option<Arc<dyn MetricsClient>>,
    pub(crate) hpa: HpaConfig,
    pub(crate) node_lifecycle: NodeLifecycleConfig,
    pub(crate) local_heartbeats: LocalHeartbeats,
    pub(crate) force_detach_on_timeout: bool,
    pub(crate) host_time_zone: bool,
    pub(crate) cluster_cidrs: Option<PodNetworks>,
    pub(crate) terminated_pod_gc_threshold: usize,
    pub(crate) rate_limit: RateLimit,
    scheduler: Arc<skiff_scheduler::Config>,
}

/// What a controller is started with. Its tasks end when the lease is lost.
pub(crate) struct ControllerContext {
    server: Arc<dyn LoopbackServer>,
    /// The component's own. The controller manager's may list everything, and write little.
    pub(crate) client: Arc<dyn Loopback>,
    pub(crate) options: Options,
    pub(crate) recorder: Recorder,
    term: Term,
    tasks: JoinSet<()>,
}

impl ControllerContext {
    pub(crate) fn lister<K: Object>(&self) -> Result<Lister<K>, Error> {
        Lister::new(&self.client)
    }

    /// The client of a controller's service account; `None` if the controller is disabled.
    pub(crate) fn client_of(&self, name: ControllerName) -> Option<Arc<dyn Loopback>> {
        let client =
            || self.server.clone().unprivileged_loopback(&name.user(), Component::Controllers.name());
        self.options.controllers.contains(name).then(client)
    }

    /// Runs a controller as upstream's of that name, unless that is disabled.
    pub(crate) fn spawn(&mut self, name: ControllerName, controller: impl Controller + 'static) {
        if let Some(client) = self.client_of(name) {
            self.spawn_with(client, controller);
        }
    }

    pub(crate) fn spawn_with(&mut self, client: Arc<dyn Loopback>, controller: impl Controller + 'static) {
        let recorder = self.recorder.with_client(client.clone());
        self.spawn_task(controller::run_limited(
            Arc::new(controller),
            client,
            recorder,
            self.options.rate_limit,
        ));
    }

    /// For a controller with a loop of its own, which must never end.
    pub(crate) fn spawn_task(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(self.term.clone().guard(task));
    }
}

/// Runs a component whenever this server is its leader.
pub struct Manager {
    server: Arc<dyn LoopbackServer>,
    component: Component,
    client: Arc<dyn Loopback>,
    elector: LeaderElector,
    options: Options,
}

impl Manager {
    /// For a server; `identity` differs on each.
    ///
    /// # Errors
    /// The server does not serve Leases.
    pub fn new(
        server: Arc<impl LoopbackServer>,
        component: Component,
        identity: &str,
    ) -> skiff_status::Result<Manager> {
        let client = server.clone().unprivileged_loopback(&component.user(), component.name());
        let elector = LeaderElector::new(&client, component.name(), identity)?;
        let options = Options {
            controllers: EnabledControllers::default(),
            signer: None,
            metrics_client: None,
            hpa: HpaConfig::default(),
            node_lifecycle: NodeLifecycleConfig::default(),
            local_heartbeats: LocalHeartbeats::default(),
            force_detach_on_timeout: true,
            host_time_zone: false,
            cluster_cidrs: None,
            terminated_pod_gc_threshold: TERMINATED_POD_GC_THRESHOLD,
            rate_limit: RateLimit::default(),
            scheduler: Arc::default(),
        };
        Ok(Manager { server, component, client, elector, options })
    }

    /// Runs only these controllers.
    #[doc(hidden)]
    #[must_use]
    pub fn with_controllers(mut self, controllers: EnabledControllers) -> Manager {
        self.options.controllers = controllers;
        self
    }

    /// Signs approved CSRs; without a signer they wait for an external one.
    #[must_use]
    pub fn with_signer(mut self, signer: Arc<dyn Signer>) -> Manager {
        self.options.signer = Some(signer);
        self
    }

    /// Gives the HPA controller another source of metrics than the cluster's own APIs.
    #[must_use]
    pub fn with_figures(mut self, metrics_client: Arc<dyn MetricsClient>) -> Manager {
        self.options.metrics_client = Some(metrics_client);
        self
    }

    /// Configures the HPA controller.
    #[must_use]
    pub fn with_hpa_config(mut self, config: HpaConfig) -> Manager {
        self.options.hpa = config;
        self
    }

    /// Configures the node lifecycle controller.
    #[must_use]
    pub fn with_node_lifecycle_config(mut self, config: NodeLifecycleConfig) -> Manager {
        self.options.node_lifecycle = config;
        self
    }

    /// Lets the node lifecycle controller receive these heartbeats.
    #[must_use]
    pub fn with_local_heartbeats(mut self, heartbeats: LocalHeartbeats) -> Manager {
        self.options.local_heartbeats = heartbeats;
        self
    }

    /// Sets whether a volume is detached from a node that is not Ready and does not unmount it in time.
    #[must_use]
    pub fn with_force_detach_on_timeout(mut self, enabled: bool) -> Manager {
        self.options.force_detach_on_timeout = enabled;
        self
    }

    /// Sets whether a CronJob without a `timeZone` follows the host's instead of UTC.
    #[doc(hidden)]
    #[must_use]
    pub fn with_host_time_zone(mut self, enabled: bool) -> Manager {
        self.options.host_time_zone = enabled;
        self
    }

    /// Configures the leader election.
    ///
    /// # Errors
    /// Its durations do not fit together.
    pub fn with_leader_election(mut self, config: LeaderElectionConfig) -> Result<Manager, InvalidTiming> {
        // No default role reaches a Lease elsewhere.
        if config.lease.namespace != ACCOUNT_NAMESPACE {
            let client = self.server.clone().loopback(&self.component.user(), self.component.name());
            self.elector = self.elector.with_client(client);
        }
        self.elector = self.elector.with_config(config)?;
        Ok(self)
    }

    /// Allocates each node its `podCIDRs` from these cluster CIDRs.
    #[must_use]
    pub fn with_networks(mut self, cluster_cidrs: PodNetworks) -> Manager {
        self.options.cluster_cidrs = Some(cluster_cidrs);
        self
    }

    /// Deletes the oldest terminated pods where there are more than so many; 0 keeps all.
    #[must_use]
    pub fn with_terminated_pod_gc_threshold(mut self, threshold: usize) -> Manager {
        self.options.terminated_pod_gc_threshold = threshold;
        self
    }

    /// Configures the scheduler.
    #[must_use]
    pub fn with_scheduler_config(mut self, config: Arc<skiff_scheduler::Config>) -> Manager {
        self.options.scheduler = config;
        self
    }

    /// Limits the writes of each controller.
    #[must_use]
    pub fn with_rate_limit(mut self, limit: RateLimit) -> Manager {
        self.options.rate_limit = limit;
        self
    }

    /// Takes part in the leader election until `stop`.
    pub fn run(&self, stop: watch::Receiver<bool>) -> BoxFuture<'_, ()> {
        async move { self.elector.run_with_term(stop, |term| self.lead(term)).await }.boxed()
    }

    async fn lead(&self, term: Term) {
        let component = self.component.name();
        loop {
            match self.start(term.clone()) {
                Ok(mut tasks) => match tasks.join_next().await {
                    Some(Err(error)) => {
                        tracing::error!(component, %error, "a controller failed; restarting all")
                    }
                    _ => tracing::error!(component, "a controller stopped; restarting all"),
                },
                Err(error) => tracing::error!(component, %error, "failed to start; retrying"),
            }
            let check = Check::new(Area::Server);
            check.fail(format!("{component} has failed and is restarting; see the log"));
            tokio::time::sleep(RESTART_DELAY).await;
        }
    }

    fn start(&self, term: Term) -> Result<JoinSet<()>, Error> {
        let (recorder, event_writer) = Recorder::new(self.client.clone(), self.component.name(), "");
        let mut context = ControllerContext {
            server: self.server.clone(),
            client: self.client.clone(),
            options: self.options.clone(),
            recorder,
            term,
            tasks: JoinSet::new(),
        };
        context.spawn_task(event_writer);
        match self.component {
            Component::Controllers => CONTROLLERS.iter().try_for_each(|start| start(&mut context))?,
            Component::Scheduler => {
                let (recorder, config) = (context.recorder.clone(), self.options.scheduler.clone());
                let (client, pods) = (self.client.clone(), context.lister::<Pod>()?);
                context.spawn_task(async move {
                    // Without the former leader's last bindings it would overfill their nodes.
                    while let Err(error) = pods.wait_until_current().await {
                        tracing::warn!(%error, "the scheduler's cache is not current; retrying");
                        tokio::time::sleep(CACHE_RETRY_DELAY).await;
                    }
                    skiff_scheduler::run_with_config(client, recorder, config).await;
                });
            }
        }
        Ok(context.tasks)
    }
}
