//! Devices on the node: device plugins, DRA drivers and the pod resources API.
//!
//! The kubelet has one [`Devices`]. A pod's devices are prepared before its sandbox is created, and released after that
//! has stopped. Upstream allocates during admission, and fails a pod whose plugin is not back after a reboot; here
//! the pod waits.
//!
//! Not implemented: NUMA alignment, which needs the topology manager.
//!
//! Upstream: `pkg/kubelet/cm/devicemanager`, `pkg/kubelet/cm/dra` and `pkg/kubelet/apis/podresources`.

mod authority;
mod checkpoint;
mod dra;
mod error;
mod grpc;
mod plugins;
mod pod_resources;
mod state;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use parking_lot::Mutex;
use skiff_csi::{PluginHandler, PluginInfo};
use skiff_kube::core::{Pod, ResourceStatus};
use skiff_kube::{Client, Object, Task};
use tokio::sync::watch;

pub use error::Error;
pub use pb::v1beta1::ContainerAllocateResponse as RunOptions;
pub use plugins::Capacity;

#[allow(missing_docs, clippy::all, unreachable_pub, dead_code)]
mod pb {
    pub mod v1beta1 {
        include!(concat!(env!("OUT_DIR"), "/v1beta1.rs"));
    }
    pub mod podresources {
        include!(concat!(env!("OUT_DIR"), "/v1.rs"));
    }
    pub mod dra {
        include!(concat!(env!("OUT_DIR"), "/k8s.io.kubelet.pkg.apis.dra.v1.rs"));
    }
    pub mod health {
        include!(concat!(env!("OUT_DIR"), "/v1alpha1.rs"));
    }
}

/// What [`Devices`] needs of the kubelet.
pub struct Config {
    /// The kubelet's directory, which has `pods` and `pod-resources`.
    pub root_dir: PathBuf,
    /// Where device plugins look for `kubelet.sock`.
    pub plugin_dir: PathBuf,
    /// The name of the Node.
    pub node_name: String,
    /// What was prepared during another boot is prepared again.
    pub boot_id: String,
    /// The node's client.
    pub client: Arc<dyn Client>,
}

/// Lists the pods that hold resources of the node.
pub type ActivePods = Arc<dyn Fn() -> Vec<Arc<Pod>> + Send + Sync>;

/// The node's devices, and the pods that hold them. Clones share them.
#[derive(Clone)]
pub struct Devices(Arc<Context>);

struct Context {
    config: Config,
    state: Mutex<state::State>,
    /// Held while a checkpoint is written.
    disk: Mutex<()>,
    changed: watch::Sender<()>,
    /// A DRA driver has come or gone.
    drivers_changed: tokio::sync::Notify,
}

impl Context {
    fn notify(&self) {
        self.changed.send_replace(());
    }
}

impl Devices {
    /// Reads the checkpoints of an earlier run, with a warning for each that is unreadable. Blocks.
    pub fn load(config: Config) -> Devices {
        Devices(Arc::new(Context {
            state: Mutex::new(checkpoint::load(&config)),
            disk: Mutex::default(),
            changed: watch::Sender::new(()),
            drivers_changed: tokio::sync::Notify::new(),
            config,
        }))
    }

    /// Serves both sockets, and cleans up after plugins and drivers that are gone. Never returns.
    pub fn run(self, pods: ActivePods) -> BoxFuture<'static, ()> {
        async move {
            tokio::join!(
                plugins::serve(&self.0),
                plugins::expire(&self.0),
                pod_resources::serve(&self.0, pods),
                dra::wipe_slices(&self.0),
            );
        }
        .boxed()
    }

    /// Changes with the capacity, a device's health, and whatever a failed [`Devices::prepare`] may wait for.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.0.changed.subscribe()
    }

    /// The resources of the device plugins that have ever registered.
    pub fn capacity(&self) -> Vec<Capacity> {
        self.0.state.lock().resources.iter().map(|(name, resource)| resource.capacity(name)).collect()
    }

    /// Reserves the devices that the status of a pod without a checkpoint names.
    pub fn recover(&self, pod: &Pod) {
        plugins::recover(&mut self.0.state.lock(), pod);
    }

    /// Whether a pod has claims, or asks for the resource of a device plugin.
    pub fn are_needed_by(&self, pod: &Pod) -> bool {
        !dra::references(pod).is_empty() || !plugins::requests(&self.0.state.lock(), pod).is_empty()
    }

    /// Whether [`Devices::release`] has anything to do for a pod.
    pub fn are_held_by(&self, pod_uid: &str) -> bool {
        self.0.state.lock().pods.contains_key(pod_uid)
    }

    /// Allocates a pod's devices and prepares its claims, unless that is done. The pod's directory must exist.
    pub async fn prepare(&self, pod: &Pod) -> Result<(), Error> {
        plugins::allocate(&self.0, pod).await?;
        dra::prepare(&self.0, pod).await?;
        checkpoint::save_pod(&self.0, pod.uid()).await
    }

    /// Whether [`Devices::pre_start`] must precede each start of a container.
    pub fn needs_pre_start(&self, pod_uid: &str, container: &str) -> bool {
        self.0
            .state
            .lock()
            .allocations(pod_uid, container)
            .iter()
            .any(|allocation| allocation.needs_pre_start)
    }

    /// Calls PreStartContainer of the plugins that require it.
    pub async fn pre_start(&self, pod_uid: &str, container: &str) -> Result<(), Error> {
        plugins::pre_start(&self.0, pod_uid, container).await
    }

    /// What to add to a container of a prepared pod.
    pub fn run_options(&self, pod: &Pod, container: &str) -> Vec<RunOptions> {
        let state = self.0.state.lock();
        let mut options: Vec<_> = state
            .allocations(pod.uid(), container)
            .iter()
            .filter_map(|allocation| allocation.options.clone())
            .collect();
        let used = dra::used_by(&state, pod, container);
        let cdi_devices = used
            .iter()
            .flat_map(|used| &used.devices)
            .flat_map(|(_, device)| dra::cdi_devices(device))
            .collect();
        options.push(RunOptions { cdi_devices, ..RunOptions::default() });
        options
    }

    /// Frees the devices of a pod that has stopped, and unprepares the claims that no other pod uses.
    pub async fn release(&self, pod_uid: &str) -> Result<(), Error> {
        dra::unprepare(&self.0, pod_uid).await?;
        self.0.state.lock().pods.remove(pod_uid);
        self.0.notify();
        checkpoint::save_pod(&self.0, pod_uid).await
    }

    /// A container's `allocatedResourcesStatus`.
    pub fn health(&self, pod: &Pod, container: &str) -> Vec<ResourceStatus> {
        let state = self.0.state.lock();
        [plugins::health(&state, pod.uid(), container), dra::health(&state, pod, container)].concat()
    }
}

impl PluginHandler for Devices {
    fn register(&self, plugin: PluginInfo) -> Result<Task, Box<dyn std::error::Error + Send + Sync>> {
        let PluginInfo { kind, name, endpoint, versions, .. } = plugin;
        Ok(match kind.as_str() {
            "DevicePlugin" => plugins::register(&self.0, name, endpoint, &versions)?,
            "DRAPlugin" => dra::register(&self.0, name, endpoint, &versions)?,
            _ => return Err(Error::PluginType(kind).into()),
        })
    }
}
