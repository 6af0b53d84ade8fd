//! Runs the pods of a joined node: containerd, images, the kubelet, its HTTPS port and the
//! network. However it exits, containers keep running.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ipnet::IpNet;
use parking_lot::Mutex;
use skiff_agent::NodeSettings;
use skiff_agent::autonomy::Autonomy;
use skiff_agent::balancer::Balancer;
use skiff_agent::join::{self, Identity, Kind};
use skiff_cgroups::Driver;
use skiff_containerd::{Containerd, ImageFailures};
use skiff_cri::Cri;
use skiff_files::{private, try_blocking};
use skiff_health::{Area, Check, Probe};
use skiff_kube::core::Node;
use skiff_kube::{Client, HttpsClient, Object, Task};
use skiff_kubelet::{Kubelet, PodShutdown};
use skiff_kubelet_server::{Host, Transport};
use skiff_local_path::{Sweeper, Volumes};
use skiff_net::process;
use skiff_network::configured_pod_cidrs;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::network::{Network, changed, pod_cidrs};
use crate::options::{Config, STATIC_POD_DIR};
use crate::{Fault, Options, TunnelPolicy, keep_running, preflight};

/// How long the kubelet waits for the archives of `agent/images`; their import continues after that.
const IMPORT_WAIT: Duration = Duration::from_secs(15);
/// What the kubelet's `/logs/` serves.
const NODE_LOGS: &str = "/var/log";

/// The containerd that a node has started. It is held outside of the node's tasks, which are simply
/// dropped, so that it can be stopped in order.
#[derive(Clone, Default)]
pub struct ManagedRuntime {
    containerd: Arc<Mutex<Option<Containerd>>>,
    pods: Arc<Mutex<Option<PodShutdown>>>,
    autonomy: Arc<Mutex<Option<Arc<Autonomy>>>>,
}

impl ManagedRuntime {
    /// Stops the pods that the kubelet has left running, on any runtime.
    pub async fn stop_pods(&self) {
        let pods = self.pods.lock().take();
        if let Some(pods) = pods {
            pods.run().await;
        }
    }

    /// Saves the checkpoint of `--node-autonomy`, and stops containerd, if it runs. Pods are stopped only if the
    /// host is going down.
    pub async fn stop(&self) {
        let autonomy = self.autonomy.lock().take();
        if let Some(autonomy) = autonomy {
            autonomy.flush().await;
        }
        let has_pods = self.pods.lock().is_some();
        let pods =
            if has_pods && PodShutdown::host_is_stopping().await { self.pods.lock().take() } else { None };
        if let Some(pods) = pods {
            pods.run_for_host().await;
        }
        let containerd = self.containerd.lock().take();
        if let Some(containerd) = containerd {
            containerd.stop().await;
        }
    }
}

/// A node that has joined its cluster.
pub struct Joined {
    pub(crate) options: Arc<Options>,
    pub(crate) node: join::Node,
    pub(crate) identity: Arc<Identity>,
    url: String,
    runtime: ManagedRuntime,
    policy: TunnelPolicy,
    local_path: Arc<Volumes>,
    object: watch::Sender<Option<Arc<Node>>>,
    /// Those of the last Node that a restore has lost.
    lost_pod_cidrs: Mutex<Vec<IpNet>>,
    /// See [`Kubelet::set_local_heartbeat`].
    pub local_heartbeat: OnceLock<Arc<dyn Fn() -> bool + Send + Sync>>,
}

/// A responsive container runtime.
struct Runtime {
    cri: Cri,
    cni_bin_dir: PathBuf,
    image_failures: Option<watch::Receiver<ImageFailures>>,
}

impl Joined {
    /// One that reaches the API through a balancer.
    pub fn new(
        options: Arc<Options>,
        node: join::Node,
        identity: Arc<Identity>,
        balancer: &Balancer,
        runtime: ManagedRuntime,
    ) -> Arc<Joined> {
        Arc::new(Joined {
            policy: TunnelPolicy::new(node.addresses.clone(), options.listen),
            url: format!("https://{}", balancer.local_addr()),
            object: watch::Sender::new(None),
            lost_pod_cidrs: Mutex::default(),
            local_heartbeat: OnceLock::new(),
            local_path: Volumes::new(options.dir.join("local-path")),
            options,
            node,
            identity,
            runtime,
        })
    }

    /// The policy for its tunnels.
    pub fn policy(&self) -> TunnelPolicy {
        self.policy.clone()
    }

    /// Where it reaches the API.
    pub fn url(&self) -> String {
        self.url.clone()
    }

    /// Its Node, as the kubelet sees it.
    pub fn node_object(&self) -> watch::Receiver<Option<Arc<Node>>> {
        self.object.subscribe()
    }

    /// Runs its pods, once the cluster's settings are known, until it is dropped.
    pub async fn run(self: Arc<Self>, settings: watch::Receiver<Option<NodeSettings>>) -> Infallible {
        keep_running(|| Box::pin(self.clone().attempt(settings.clone()))).await
    }

    async fn attempt(
        self: Arc<Self>,
        mut settings: watch::Receiver<Option<NodeSettings>>,
    ) -> Result<Infallible, Fault> {
        let starting = Check::new(Area::Node);
        starting.fail("the node is waiting for the cluster configuration");
        let cluster = settings.wait_for(Option::is_some).await.ok().and_then(|known| known.clone());
        let Some(cluster) = cluster else {
            return Err(Fault::temporary("the cluster configuration is not available"));
        };
        let ended = tokio::select! {
            ended = self.run_with(&cluster, starting) => ended,
            Ok(()) = settings.changed() => Err(Fault::Reconfigured),
            () = self.identity.wait_until_revoked() => Err(self.stop_while_revoked().await),
        };
        self.runtime.stop().await;
        ended
    }

    async fn run_with(&self, cluster: &NodeSettings, starting: Check) -> Result<Infallible, Fault> {
        starting.fail("the kubelet has not started yet");
        self.runtime.stop().await;
        let (mut config, listener) = preflight::prepare(&self.options, &self.node, &cluster.cluster).await?;
        self.options.source.apply_components(&mut config.kubelet, cluster);
        config.complete_containerd(cluster);
        process::raise_open_files();
        let static_pods = self.options.dir.join(STATIC_POD_DIR);
        try_blocking(move || private::make_dir(&static_pods)).await.map_err(Fault::Temporary)?;
        let user_agent = format!("kubelet/{}", skiff_kubelet::VERSION);
        let client: Arc<dyn Client> =
            Arc::new(HttpsClient::new(&self.url, self.identity.tls()).with_user_agent(user_agent));
        let autonomy = self.open_checkpoint().await?;
        let _checkpoint = autonomy.clone().map(|autonomy| Task::spawn(autonomy.run(client.clone())));
        let client = self.with_checkpoint(client);
        let has_flannel = config.network.is_some();
        // Running pods need DNS and Services again before the runtime is back.
        let network = Network::start(self, &mut config, cluster, client.clone())?;
        let runtime = match config.runtime_socket.clone() {
            Some(socket) => external_runtime(&config, &socket).await?,
            None => self.start_containerd(&mut config).await?,
        };

        let kubelet = Kubelet::new(config.kubelet.clone(), client.clone(), runtime.cri.clone());
        *self.runtime.pods.lock() = Some(PodShutdown::new(config.kubelet.clone(), runtime.cri.clone()));
        if has_flannel {
            let dir = config.containerd.cni_conf_dir();
            let configured =
                try_blocking(move || Ok(configured_pod_cidrs(&dir))).await.map_err(Fault::Temporary)?;
            kubelet.set_former_pod_cidrs([configured, self.lost_pod_cidrs.lock().clone()].concat());
        }
        if let Some(send) = self.local_heartbeat.get() {
            kubelet.set_local_heartbeat(send.clone());
        }
        let eviction = config.kubelet.clone();
        let sweeper = Sweeper::new(self.local_path.clone(), move |bytes, inodes| {
            eviction.disk_eviction_targets(bytes, inodes)
        });
        let reclaimer = sweeper.clone();
        kubelet.set_disk_reclaimer(move || Box::pin(reclaimer.clone().sweep()));
        let host: Arc<dyn Host> = kubelet.clone();
        self.policy.set_host(&host);
        let probed = host.clone();
        let _health = Probe::new(Area::Node, move || probed.health().err().into_iter().collect());
        drop(starting);
        let network = network.attach(&kubelet, runtime.cni_bin_dir);
        tracing::info!(node = self.node.name, port = config.kubelet.port, "starting the kubelet");
        tokio::select! {
            error = kubelet.clone().run() => Err(Fault::temporary(error)),
            fault = self.serve(listener, config.transport.clone(), client, runtime.cri, host) => Err(fault),
            never = self.publish_node(kubelet.node()) => Ok(never),
            lost = self.identity.wait_for_lost_node(kubelet.node(), <Node as Object>::uid) => {
                *self.lost_pod_cidrs.lock() = pod_cidrs(&lost);
                Err(Fault::NodeLost)
            }
            never = follow_kubelet(autonomy, &kubelet) => Ok(never),
            never = sweeper.run() => Ok(never),
            fault = network => Err(fault),
            never = report_image_failures(&kubelet, runtime.image_failures) => Ok(never),
        }
    }

    /// `None` without `--node-autonomy`.
    async fn open_checkpoint(&self) -> Result<Option<Arc<Autonomy>>, Fault> {
        if !self.options.is_autonomous {
            self.remove_checkpoint().await;
            return Ok(None);
        }
        let (dir, node) = (self.options.dir.clone(), self.node.name.clone());
        let autonomy =
            try_blocking(move || Ok(Autonomy::open(&dir, &node))).await.map_err(Fault::Temporary)?;
        *self.runtime.autonomy.lock() = Some(autonomy.clone());
        Ok(Some(autonomy))
    }

    async fn remove_checkpoint(&self) {
        *self.runtime.autonomy.lock() = None;
        let dir = self.options.dir.clone();
        let _ = tokio::task::spawn_blocking(move || Autonomy::remove(&dir)).await;
    }

    /// Puts the checkpoint, if there is one, below a client.
    pub(crate) fn with_checkpoint(&self, client: Arc<dyn Client>) -> Arc<dyn Client> {
        match &*self.runtime.autonomy.lock() {
            Some(autonomy) => autonomy.wrap(client),
            None => client,
        }
    }

    async fn start_containerd(&self, config: &mut Config) -> Result<Runtime, Fault> {
        let containerd = Containerd::start(config.containerd.clone()).await.map_err(Fault::temporary)?;
        if timeout(IMPORT_WAIT, containerd.images_imported()).await.is_err() {
            tracing::info!(
                "still importing the image archives in agent/images; starting the kubelet in the meantime"
            );
        }
        config.kubelet.cgroup_driver =
            Some(if containerd.systemd_cgroup() { Driver::Systemd } else { Driver::Cgroupfs });
        let runtime = Runtime {
            cri: match &config.image_socket {
                Some(images) => Cri::new(&config.containerd.socket(), Some(images)),
                None => containerd.cri(),
            },
            cni_bin_dir: containerd.cni_bin_dir().to_owned(),
            image_failures: Some(containerd.image_failures()),
        };
        *self.runtime.containerd.lock() = Some(containerd);
        Ok(runtime)
    }

    async fn serve(
        &self,
        listener: TcpListener,
        transport: Transport,
        client: Arc<dyn Client>,
        cri: Cri,
        host: Arc<dyn Host>,
    ) -> Fault {
        let Some(certificate) = self.identity.server_certificate(Kind::ServingKubelet) else {
            return Fault::temporary("the kubelet has no serving certificate");
        };
        let identity = self.identity.clone();
        let options = skiff_kubelet_server::Options {
            node_name: self.node.name.clone(),
            client,
            cri,
            certificate,
            client_ca: Arc::new(move || identity.client_ca().certificates().to_vec()),
            node_logs_dir: NODE_LOGS.into(),
        };
        let volumes = self.local_path.clone();
        skiff_kubelet_server::serve_with_local_path(listener, options, transport, host, volumes).await;
        Fault::temporary("the kubelet server stopped")
    }

    /// Stops the pods of a deleted node, which the cluster runs elsewhere. Returns if the deletion is undone.
    async fn stop_while_revoked(&self) -> Fault {
        const CAUSE: &str = "it was deleted from the cluster; restart it with a valid token to join again";
        tracing::warn!("this node runs no pods: {CAUSE}");
        let check = Check::new(Area::Node);
        check.fail(format!("the node runs no pods: {CAUSE}"));
        self.remove_checkpoint().await;
        self.runtime.stop_pods().await;
        self.identity.wait_until_accepted().await;
        Fault::Reconfigured
    }

    async fn publish_node(&self, mut nodes: watch::Receiver<Option<Arc<Node>>>) -> Infallible {
        loop {
            let node = nodes.borrow_and_update().clone();
            if let Some(cidrs) = node.as_deref().map(pod_cidrs).filter(|cidrs| !cidrs.is_empty()) {
                self.policy.set_pod_networks(&cidrs);
            }
            self.object.send_replace(node);
            changed(&mut nodes).await;
        }
    }
}

async fn follow_kubelet(autonomy: Option<Arc<Autonomy>>, kubelet: &Kubelet) -> Infallible {
    let Some(autonomy) = autonomy else { return std::future::pending().await };
    autonomy.follow_kubelet(|node| kubelet.restore_node(node), || kubelet.pods()).await
}

/// An external runtime. `skiff crictl` and `skiff ctr` find it through crictl's configuration.
async fn external_runtime(config: &Config, socket: &Path) -> Result<Runtime, Fault> {
    let images = config.image_socket.as_deref();
    let endpoint = |socket: &Path| serde_json::Value::from(format!("unix://{}", socket.display()));
    let text = format!(
        "runtime-endpoint: {}\nimage-endpoint: {}\n",
        endpoint(socket),
        endpoint(images.unwrap_or(socket))
    );
    let file = config.containerd.crictl_config();
    let cni_dir = try_blocking(move || {
        private::write(&file, text.as_bytes()).map(|()| skiff_containerd::cni_bin_dir())
    })
    .await;
    let cni_bin_dir = cni_dir.map_err(Fault::Temporary)?;
    Ok(Runtime { cri: Cri::new(socket, images), cni_bin_dir, image_failures: None })
}

/// Emits a Warning event on the Node for each new or changed failure of a file in `agent/images`.
async fn report_image_failures(
    kubelet: &Kubelet,
    failures: Option<watch::Receiver<ImageFailures>>,
) -> Infallible {
    let Some(mut failures) = failures else { return std::future::pending().await };
    // Events would be dropped while there is no API server.
    let _ = kubelet.node().wait_for(Option::is_some).await;
    let mut reported = ImageFailures::new();
    let check = Check::new(Area::Node);
    loop {
        let current = failures.borrow_and_update().clone();
        for (file, cause) in current.iter().filter(|(file, cause)| reported.get(*file) != Some(cause)) {
            kubelet.node_event("ImageImportFailed", format!("Failed to import {}: {cause}", file.display()));
        }
        let messages = current.iter().map(|(file, why)| format!("cannot import {}: {why}", file.display()));
        check.set(messages);
        reported = current;
        changed(&mut failures).await;
    }
}
