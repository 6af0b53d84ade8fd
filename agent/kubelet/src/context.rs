//! What the parts of a running kubelet share.

use std::collections::HashSet;
use std::sync::Arc;

use ipnet::IpNet;
use skiff_cgroups::Cgroups;
use skiff_cri::Cri;
use skiff_kube::Client;
use skiff_kube::core::{ConfigMap, Node, ObjectReference, Secret, Service};
use skiff_kube::events::Recorder;
use skiff_kube::informer::Informer;
use skiff_kube::object_cache::ObjectCache;
use skiff_tracing::Tracer;
use tokio::sync::{Mutex, Notify, watch};

use crate::metrics::Metrics;
use crate::state::{Images, LargeEnvironments, Machine, Pods, Pressure, RuntimeState};
use crate::userns::UserNamespaces;
use crate::{Config, NetworkHook};

/// What the parts of a running kubelet share.
pub(crate) struct Context {
    pub(crate) config: Arc<Config>,
    pub(crate) client: Arc<dyn Client>,
    pub(crate) recorder: Recorder,
    pub(crate) metrics: Metrics,
    pub(crate) tracer: Option<Tracer>,

    pub(crate) cri: Cri,
    /// The scheme of container ids, such as `containerd`.
    pub(crate) runtime_name: String,
    pub(crate) runtime: watch::Sender<Arc<RuntimeState>>,
    pub(crate) cgroups: Arc<Cgroups>,
    pub(crate) stats: Arc<skiff_stats::Provider>,
    pub(crate) machine: Machine,

    /// The Node as the API server has it.
    pub(crate) node: watch::Sender<Option<Arc<Node>>>,
    /// Notified when its status may have to change.
    pub(crate) node_changed: Arc<Notify>,
    pub(crate) pressure: watch::Sender<Pressure>,
    /// Whether a graceful node shutdown has begun.
    pub(crate) shutting_down: watch::Sender<bool>,
    /// The ids of the containers that an earlier shutdown has stopped.
    pub(crate) interrupted: Arc<HashSet<String>>,
    pub(crate) large_environments: Arc<Mutex<LargeEnvironments>>,

    pub(crate) pods: Arc<Pods>,
    pub(crate) network_hook: Option<Arc<dyn NetworkHook>>,
    pub(crate) former_pod_cidrs: Vec<IpNet>,
    pub(crate) images: Images,
    pub(crate) csi: skiff_csi::Csi,
    pub(crate) devices: skiff_devices::Devices,
    pub(crate) user_namespaces: UserNamespaces,
    pub(crate) config_maps: ObjectCache<ConfigMap>,
    pub(crate) secrets: ObjectCache<Secret>,
    pub(crate) services: Informer<Service>,
}

/// What the events of a node refer to. Its name stands for the UID, which is where `kubectl describe` looks.
pub(crate) fn node_reference(name: &str) -> ObjectReference {
    ObjectReference {
        kind: Some("Node".to_owned()),
        api_version: Some("v1".to_owned()),
        name: Some(name.to_owned()),
        uid: Some(name.to_owned()),
        ..ObjectReference::default()
    }
}

impl Context {
    pub(crate) fn node_reference(&self) -> ObjectReference {
        node_reference(&self.config.node_name)
    }
}
