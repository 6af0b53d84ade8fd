//! CSI on the node: plugin registration, and the client of a driver's Node service.
//!
//! The kubelet has one [`Csi`]. For each CSI volume of a pod it holds a [`Mount`], which works in a task of its own,
//! so that a driver that hangs holds up nothing else.
//!
//! Upstream: `pkg/volume/csi` and `pkg/kubelet/pluginmanager`.

mod attachment;
mod client;
mod error;
mod events;
mod expander;
mod layout;
mod metrics;
mod mount;
mod mount_table;
mod node_info;
mod operations;
mod plugin_manager;
pub mod resize_status;
mod spec;
mod state;
mod tokens;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use skiff_files::blocking;
use skiff_kube::Client;
use skiff_kube::api::storage::v1::CSIDriver;
use skiff_kube::core::{CSIVolumeSource, Node, PersistentVolume, Pod};
use skiff_kube::events::Recorder;
use skiff_kube::object_cache::ObjectCache;
use tokio::sync::{Notify, watch};

pub use error::Error;
pub use mount::Mount;
pub use mount_table::supports_selinux_relabel;
pub use plugin_manager::{PluginHandler, PluginInfo};
pub use skiff_cri::channel as plugin_channel;

/// The messages of `csi.v1` and `pluginregistration`.
#[allow(clippy::all, unreachable_pub, dead_code)]
mod pb {
    include!(concat!(env!("OUT_DIR"), "/csi.v1.rs"));
    include!(concat!(env!("OUT_DIR"), "/pluginregistration.rs"));
}

/// How long a request to the API server may take.
const API_TIMEOUT: Duration = Duration::from_secs(10);

/// What [`Csi`] needs of the kubelet.
pub struct Config {
    /// The kubelet's directory, which has `pods`, `plugins` and `plugins_registry`.
    pub root_dir: PathBuf,
    /// The name of the Node.
    pub node_name: String,
    /// The node's client.
    pub client: Arc<dyn Client>,
    /// For the events of pods and claims.
    pub recorder: Recorder,
    /// The Node as the API server has it. A volume is staged only once `status.volumesInUse` lists it.
    pub node: watch::Receiver<Option<Arc<Node>>>,
    /// Notified when [`Csi::volumes_in_use`] has changed.
    pub node_changed: Arc<Notify>,
}

/// Where a pod's CSI volume comes from.
#[derive(Clone, Debug)]
pub enum Source {
    /// A PersistentVolume with `spec.csi`, bound to the pod's claim.
    Persistent {
        /// The volume.
        volume: Arc<PersistentVolume>,
        /// The `readOnly` of the pod's `persistentVolumeClaim`. A pod that names a claim twice has one [`Mount`].
        read_only: bool,
    },
    /// The pod's own `csi` volume.
    Inline(CSIVolumeSource),
}

/// A volume that the driver has published for a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Published {
    /// The mounted directory, or the device file of a volume in mode Block.
    pub path: PathBuf,
    /// Containers must get it read-only.
    pub read_only: bool,
    /// The caller is to apply the pod's `fsGroup`: `fsGroupPolicy` asks for it, and the driver has not.
    pub apply_fs_group: bool,
}

/// What NodeGetVolumeStats says of bytes or inodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// The capacity.
    pub total: u64,
    /// What is taken.
    pub used: u64,
    /// What is free.
    pub available: u64,
}

/// The usage of one of a pod's volumes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeStats {
    /// The volume's name in the pod.
    pub name: String,
    /// Its claim, in the pod's namespace; `None` for an inline volume.
    pub claim: Option<String>,
    /// When it was measured.
    pub time: std::time::SystemTime,
    /// In bytes.
    pub bytes: Option<Usage>,
    /// In inodes.
    pub inodes: Option<Usage>,
}

/// The node's CSI drivers and their volumes. Clones share them.
#[derive(Clone)]
pub struct Csi(Arc<Context>);

struct Context {
    config: Config,
    drivers: watch::Sender<plugin_manager::Drivers>,
    csi_drivers: ObjectCache<CSIDriver>,
    state: watch::Sender<state::State>,
    /// Held while the CSINode and the Node are written.
    node_info: tokio::sync::Mutex<()>,
}

impl Csi {
    /// Reads from disk which volumes an earlier run left staged or published. Makes no request.
    pub async fn new(config: Config) -> Csi {
        let root = config.root_dir.clone();
        let state = blocking(move || {
            if let Err(error) = layout::create_plugin_dirs(&root) {
                tracing::warn!(%error, "CSI drivers cannot register");
            }
            state::State::reconstruct(&root)
        });
        Csi(Arc::new(Context {
            state: watch::Sender::new(state.await),
            drivers: watch::Sender::default(),
            csi_drivers: ObjectCache::new(config.client.clone()),
            node_info: tokio::sync::Mutex::default(),
            config,
        }))
    }

    /// Registers and deregisters the drivers in `plugins_registry`, and keeps the CSINode current. Never returns.
    pub async fn run(self) {
        self.run_with_handler(None).await;
    }

    /// [`Csi::run`], with a handler for the other types of plugins in that directory.
    pub async fn run_with_handler(self, handler: Option<Arc<dyn PluginHandler>>) {
        tokio::join!(Box::pin(plugin_manager::run(&self.0, handler)), Box::pin(node_info::run(&self.0)));
    }

    /// Starts to set up the pod's volume `name`; `wake` is notified when [`Mount::published`] or
    /// [`Mount::attach_limit_error`] has changed.
    ///
    /// It retries, republishes, expands and measures the volume, and records FailedMount and the other events.
    pub fn mount(&self, pod: &Pod, name: &str, source: Source, wake: Arc<Notify>) -> Mount {
        Mount::start(&self.0, pod, name, source, wake)
    }

    /// Unpublishes the CSI volumes in a pod's directory, and unstages those that no other pod uses.
    ///
    /// Drop the pod's [`Mount`]s and unmount its subPaths first. Until this succeeds, nothing else in the directory
    /// may be unmounted or removed. It records no event.
    pub async fn tear_down(&self, pod_uid: &str) -> Result<(), Error> {
        Box::pin(operations::tear_down(&self.0, pod_uid)).await
    }

    /// The Node's `status.volumesInUse`, sorted.
    pub fn volumes_in_use(&self) -> Vec<String> {
        self.0.state.borrow().volumes_in_use()
    }

    /// The last measurements of a pod's CSI volumes. Does no I/O.
    pub fn stats(&self, pod_uid: &str) -> Vec<VolumeStats> {
        self.0.state.borrow().mounts_of(pod_uid).filter_map(|mount| mount.stats.lock().clone()).collect()
    }
}

/// Awaits a request to the API server; `action` says what it is for.
async fn request<T>(
    action: impl Into<String>,
    call: impl Future<Output = Result<T, skiff_kube::Error>>,
) -> Result<T, Error> {
    let timed_out = |_| Err(skiff_kube::Error::Transport(format!("no answer within {API_TIMEOUT:?}")));
    let result = tokio::time::timeout(API_TIMEOUT, call).await.unwrap_or_else(timed_out);
    result.map_err(|source| Error::Api { action: action.into(), source })
}
