//! Sets the kubelet up and runs its loops. Upstream: `pkg/kubelet/kubelet.go`.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use ipnet::IpNet;
use parking_lot::RwLock;
use skiff_cgroups::{Cgroups, Driver};
use skiff_cri::{Cri, pb};
use skiff_kube::core::{Node, Pod};
use skiff_kube::events::Recorder;
use skiff_kube::informer::Informer;
use skiff_kube::object_cache::ObjectCache;
use skiff_kube::recovery::supervise;
use skiff_kube::{Api, Client, ObjectKey, Selector};
use skiff_kubelet_server::Host;
use skiff_tracing::Tracer;
use tokio::net::TcpListener;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use crate::adoption::check_root;
use crate::context::{Context, node_reference};
use crate::job::blocking;
use crate::metrics::Metrics;
use crate::state::{Images, Machine, Pods};
use crate::userns::UserNamespaces;
use crate::{Config, KubeletError, NetworkHook, eviction, host, logs, node, pods, runtime, shutdown};

/// A file by which the scripts of `install.sh` know a root directory as Skiff's.
const MARK: &str = "skiff-kubelet";

/// The kubelet of one node.
pub struct Kubelet {
    config: Arc<Config>,
    client: Arc<dyn Client>,
    cri: Cri,
    recorder: Recorder,
    node: watch::Sender<Option<Arc<Node>>>,
    local_heartbeat: RwLock<Arc<dyn Fn() -> bool + Send + Sync>>,
    disk_reclaimer: RwLock<Option<eviction::DiskReclaimer>>,
    network_hook: RwLock<Option<Arc<dyn NetworkHook>>>,
    former_pod_cidrs: RwLock<Vec<IpNet>>,
    /// There once the runtime has answered.
    context: RwLock<Option<Arc<Context>>>,
}

impl Kubelet {
    /// A kubelet that does not run yet. The client must be authenticated as the node.
    pub fn new(config: Config, client: Arc<dyn Client>, cri: Cri) -> Arc<Kubelet> {
        let recorder = Recorder::start(client.clone(), "kubelet", &config.node_name);
        let (node, network_hook, context) = (watch::Sender::new(None), RwLock::new(None), RwLock::new(None));
        Arc::new(Kubelet {
            config: Arc::new(config),
            local_heartbeat: RwLock::new(Arc::new(|| false)),
            disk_reclaimer: RwLock::new(None),
            client,
            cri,
            recorder,
            node,
            network_hook,
            former_pod_cidrs: RwLock::default(),
            context,
        })
    }

    /// Sets the hook that pods pass before their first container. It has no effect after [`Kubelet::run`].
    pub fn set_network_hook(&self, hook: Arc<dyn NetworkHook>) {
        *self.network_hook.write() = Some(hook);
    }

    /// Sets the podCIDRs that pods have had addresses from. If the Node has others, those pods get new sandboxes. It
    /// has no effect after [`Kubelet::run`].
    pub fn set_former_pod_cidrs(&self, cidrs: Vec<IpNet>) {
        *self.former_pod_cidrs.write() = cidrs;
    }

    /// The Node, as the API server has it.
    pub fn node(&self) -> watch::Receiver<Option<Arc<Node>>> {
        self.node.subscribe()
    }

    /// Offers each heartbeat to `send`, which returns whether the node lifecycle controller has received it. While
    /// it does, the node's lease is written only every two minutes. It has no effect after [`Kubelet::run`].
    pub fn set_local_heartbeat(&self, send: Arc<dyn Fn() -> bool + Send + Sync>) {
        *self.local_heartbeat.write() = send;
    }

    /// Sets what frees disk space before containers and images are removed and pods evicted. It has no effect after
    /// [`Kubelet::run`].
    pub fn set_disk_reclaimer(&self, reclaim: impl Fn() -> BoxFuture<'static, ()> + Send + Sync + 'static) {
        *self.disk_reclaimer.write() = Some(Arc::new(reclaim));
    }

    /// Provides the Node of an earlier run, unless the API server has provided one.
    pub fn restore_node(&self, saved: Node) {
        self.node.send_if_modified(|node| node.is_none() && node.replace(Arc::new(saved)).is_none());
    }

    /// Records a Warning event on the Node.
    pub fn node_event(&self, reason: &str, message: impl Into<String>) {
        self.recorder.warning(&node_reference(&self.config.node_name), reason, message);
    }

    /// Runs pods until it is dropped, which leaves their containers running. It waits for the runtime and the
    /// API server for as long as they are away.
    pub fn run(self: Arc<Self>) -> BoxFuture<'static, KubeletError> {
        // Boxed, or the whole kubelet would be compiled in the crate that awaits it.
        Box::pin(self.run_loops())
    }

    async fn run_loops(self: Arc<Self>) -> KubeletError {
        let is_traced = self.config.tracing.sampling_rate_per_million() > 0;
        let (tracer, exporter) =
            is_traced.then(|| Tracer::new(&self.config.tracing, "kubelet", &self.config.node_name)).unzip();
        let (context, _lock) = match self.set_up(tracer).await {
            Ok(set_up) => set_up,
            Err(error) => return error,
        };
        *self.context.write() = Some(context.clone());
        self.recorder.normal(&context.node_reference(), "Starting", "Starting kubelet.");
        let mut tasks = JoinSet::new();
        // The exporter would stop without the sender.
        let (_exporting, stop) = watch::channel(false);
        if let Some(exporter) = exporter {
            tasks.spawn(exporter.run(stop));
        }
        tasks.spawn(context.pods.clone().wake_after_clock_jumps());
        tasks.spawn(runtime::monitor(context.clone()));
        tasks.spawn(runtime::follow_events(context.clone()));
        tasks.spawn(node::report(context.clone()));
        tasks.spawn(node::renew_lease(context.clone(), self.local_heartbeat.read().clone()));
        tasks.spawn(pods::run(context.clone()));
        tasks.spawn(context.csi.clone().run_with_handler(Some(Arc::new(context.devices.clone()))));
        tasks.spawn(crate::devices::run(context.clone()));
        // It reads the specs of all pods.
        let (shared, reclaimer) = (context.clone(), self.disk_reclaimer.read().clone());
        tasks.spawn(supervise("eviction manager", move || eviction::run(shared.clone(), reclaimer.clone())));
        tasks.spawn(shutdown::manager::run(context.clone()));
        tasks.spawn(logs::rotate(context));
        let address = self.config.healthz;
        if address.port() != 0 {
            match TcpListener::bind(address).await {
                Ok(listener) => {
                    drop(tasks.spawn(skiff_kubelet_server::serve_healthz(listener, self.clone())))
                }
                Err(error) => {
                    tracing::warn!(%address, %error, "failed to start the kubelet's healthz server")
                }
            }
        }
        let ended = tasks.join_next().await.and_then(Result::err);
        KubeletError::Task(ended.map_or_else(|| "it returned".to_owned(), |error| error.to_string()))
    }

    async fn set_up(&self, tracer: Option<Tracer>) -> Result<(Arc<Context>, File), KubeletError> {
        self.config.validate()?;
        let config = self.config.clone();
        let (lock, user_namespaces) =
            blocking(move || claim_folders(&config).map(|lock| (lock, UserNamespaces::load(&config))))
                .await?;

        let (runtime_name, driver, state) = runtime::wait_until_up(&self.cri).await;
        let driver = match driver {
            Some(pb::CgroupDriver::Systemd) => Driver::Systemd,
            Some(pb::CgroupDriver::Cgroupfs) => Driver::Cgroupfs,
            None => self.config.cgroup_driver.unwrap_or(Driver::Cgroupfs),
        };
        let config = self.config.clone();
        let cgroups = Arc::new(blocking(move || Cgroups::detect(driver, &config.cgroup_root)).await?);
        let Config { node_name, root_dir, pod_logs_dir, .. } = Config::clone(&self.config);
        let stats =
            skiff_stats::Provider::new(self.cri.clone(), cgroups.clone(), node_name, root_dir, pod_logs_dir);
        let (hardware, mut config, top) =
            (stats.machine().await?, Config::clone(&self.config), cgroups.clone());
        let machine = blocking(move || {
            let machine = Machine::read(&config, hardware)?;
            top.set_up(&machine.pods_limits)?;
            host::set_up(&config.root_dir);
            fit_to_cgroups(&mut config, &top);
            Ok::<_, KubeletError>((machine, shutdown::interrupted::load(&config.root_dir), config))
        });
        let (machine, interrupted, config) = machine.await?;

        let client = &self.client;
        let node_changed = Arc::new(Notify::new());
        let csi = skiff_csi::Csi::new(skiff_csi::Config {
            root_dir: self.config.root_dir.clone(),
            node_name: self.config.node_name.clone(),
            client: client.clone(),
            recorder: self.recorder.clone(),
            node: self.node.subscribe(),
            node_changed: node_changed.clone(),
        });
        let context = Context {
            csi: csi.await,
            devices: crate::devices::load(&self.config, &machine.info.boot_id, client.clone()).await,
            config: Arc::new(config),
            client: client.clone(),
            recorder: self.recorder.clone(),
            metrics: Metrics::new(&self.config.node_name),
            tracer,
            cri: self.cri.clone(),
            runtime_name,
            runtime: watch::Sender::new(Arc::new(state)),
            cgroups,
            stats: Arc::new(stats),
            machine,
            node: self.node.clone(),
            node_changed,
            pressure: watch::Sender::default(),
            shutting_down: watch::Sender::new(false),
            interrupted: Arc::new(interrupted),
            large_environments: Arc::default(),
            pods: Arc::new(Pods::new()),
            network_hook: self.network_hook.read().clone(),
            former_pod_cidrs: self.former_pod_cidrs.read().clone(),
            images: Images::new(&self.config),
            user_namespaces,
            config_maps: ObjectCache::new(client.clone()),
            secrets: ObjectCache::new(client.clone()),
            services: Informer::start(Api::all(client), Selector::default(), |_| {}),
        };
        Ok((Arc::new(context), lock))
    }

    fn context(&self) -> Option<Arc<Context>> {
        self.context.read().clone()
    }
}

/// Turns off what the kernel cannot do. It blocks.
fn fit_to_cgroups(config: &mut Config, cgroups: &Cgroups) {
    config.cgroup_driver = Some(cgroups.driver());
    if config.cpu_cfs_quota && !cgroups.has_cpu_quota() {
        tracing::warn!("CPU limits are not enforced: the kernel has no CFS bandwidth control");
        config.cpu_cfs_quota = false;
    }
    if config.limited_swap && !(cgroups.is_v2() && cgroups.has_swap_accounting()) {
        tracing::warn!("swapBehavior LimitedSwap has no effect: it needs cgroup v2 with swap accounting");
        config.limited_swap = false;
    }
}

/// Makes the kubelet's directories, and locks its root.
fn claim_folders(config: &Config) -> Result<File, KubeletError> {
    let failed = |path: &Path| {
        let path = path.to_owned();
        move |source: io::Error| KubeletError::File { path, source }
    };
    let root = &config.root_dir;
    check_root(root)?;
    for (dir, mode) in
        [(&root.join("pods"), 0o750), (&config.pod_logs_dir, 0o750), (&config.container_logs_dir, 0o755)]
    {
        if let Some(parent) = dir.parent() {
            fs::create_dir_all(parent).map_err(failed(parent))?;
        }
        DirBuilder::new().recursive(true).mode(mode).create(dir).map_err(failed(dir))?;
    }
    let lock = File::open(root).map_err(failed(root))?;
    match lock.try_lock() {
        Ok(()) => File::create(root.join(MARK)).map(|_| lock).map_err(failed(root)),
        Err(TryLockError::WouldBlock) => Err(KubeletError::ForeignRoot(root.clone())),
        Err(TryLockError::Error(error)) => Err(failed(root)(error)),
    }
}

impl Host for Kubelet {
    fn checkpoints_dir(&self) -> Option<std::path::PathBuf> {
        Some(self.config.root_dir.join("checkpoints"))
    }

    fn pods(&self) -> Vec<Arc<Pod>> {
        let handles = self.context().map(|context| context.pods.all()).unwrap_or_default();
        handles.iter().filter_map(|handle| handle.with_status()).collect()
    }

    fn pod(&self, namespace: &str, name: &str) -> Option<Arc<Pod>> {
        self.context()?.pods.named(&ObjectKey::new(namespace, name))?.with_status()
    }

    fn health(&self) -> Result<(), String> {
        let context = self.context().ok_or("the container runtime has not answered yet")?;
        context.runtime.borrow().problem.clone().map_or(Ok(()), Err)
    }

    fn configz(&self) -> serde_json::Value {
        self.context().map_or_else(|| self.config.configz(), |context| context.config.configz())
    }

    fn metrics(&self) -> String {
        self.context().map(|context| context.metrics.render(&context.pods)).unwrap_or_default()
    }

    fn probe_metrics(&self) -> String {
        self.context().map(|context| context.metrics.render_probes()).unwrap_or_default()
    }

    fn stats(&self) -> Option<Arc<skiff_stats::Provider>> {
        self.context().map(|context| context.stats.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::adoption::UPSTREAM_STATE;

    #[test]
    fn the_root_folder_of_another_kubelet_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::new("n".to_owned(), Vec::new());
        config.root_dir = dir.path().join("kubelet");
        config.pod_logs_dir = dir.path().join("log/pods");
        config.container_logs_dir = dir.path().join("log/containers");
        let lock = claim_folders(&config).unwrap();
        assert!(matches!(claim_folders(&config), Err(KubeletError::ForeignRoot(_))));
        drop(lock);
        claim_folders(&config).unwrap();
        fs::write(config.root_dir.join(UPSTREAM_STATE), "{}").unwrap();
        assert!(matches!(claim_folders(&config), Err(KubeletError::ForeignRoot(_))));
    }
}
