//! A node with its pods. Upstream: `framework.NodeInfo`.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use serde::Deserialize;
use skiff_kube::core::{ContainerImage, Node, Taint};
use skiff_kube::scheduling::nodeaffinity::NodeLabels;
use skiff_kube::{Cached, Error, ResourceList};
use skiff_servicelb::annotation::Served;

use super::{PodInfo, Resources};

const LABEL_HOSTNAME: &str = "kubernetes.io/hostname";
const LABEL_ZONE: &str = "topology.kubernetes.io/zone";

/// A node, and the pods that are bound to it or assumed on it.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeInfo {
    pub(crate) name: String,
    /// `None` while only its pods are known.
    pub(crate) node: Option<Cached<Node>>,
    pub(crate) taints: Vec<Taint>,
    /// Whether it is cordoned.
    pub(crate) unschedulable: bool,
    pub(crate) allocatable: Resources,
    /// The sizes of its images, by name.
    pub(crate) image_sizes: HashMap<String, i64>,
    /// What the service load balancer serves on it.
    pub(crate) load_balancers: Arc<Served>,
    pub(crate) requested: Resources,
    /// The same with defaults for pods without requests, for scores.
    pub(crate) non_zero_requested: Resources,
    /// By UID.
    pub(crate) pods: HashMap<String, Arc<PodInfo>>,
    /// What the default spread constraints read of its labels.
    pub(crate) has_hostname: bool,
    pub(crate) zone: Option<Box<str>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Fields {
    metadata: Metadata,
    spec: Spec,
    status: Status,
}

#[derive(Deserialize)]
struct MetadataOnly {
    metadata: Metadata,
}

#[derive(Default, Deserialize)]
struct Metadata {
    labels: Option<BTreeMap<String, String>>,
    annotations: Option<BTreeMap<String, String>>,
}

#[derive(Default, Deserialize)]
struct Spec {
    taints: Option<Vec<Taint>>,
    unschedulable: Option<bool>,
}

#[derive(Default, Deserialize)]
struct Status {
    allocatable: Option<ResourceList>,
    images: Option<Vec<ContainerImage>>,
}

impl NodeInfo {
    pub(crate) fn new(name: &str) -> NodeInfo {
        NodeInfo { name: name.to_owned(), ..NodeInfo::default() }
    }

    /// Takes over a node's object; returns whether anything that filters read has changed.
    pub(crate) fn set_node(&mut self, node: &Cached<Node>) -> Result<bool, Error> {
        let Fields { metadata, spec, status } = node.project()?;
        let (taints, unschedulable) = (spec.taints.unwrap_or_default(), spec.unschedulable == Some(true));
        let allocatable = Resources::new(status.allocatable.as_ref());
        let same_labels = |old: &Cached<Node>| {
            old.project::<MetadataOnly>().is_ok_and(|old| old.metadata.labels == metadata.labels)
        };
        let served = Served::parse(|key| metadata.annotations.as_ref()?.get(key).map(String::as_str));
        let unchanged = self.taints == taints
            && *self.load_balancers == served
            && self.unschedulable == unschedulable
            && self.allocatable == allocatable
            && self.node.as_ref().is_some_and(same_labels);
        (self.taints, self.unschedulable, self.allocatable) = (taints, unschedulable, allocatable);
        (self.node, self.load_balancers) = (Some(node.clone()), Arc::new(served));
        self.has_hostname = node.label(LABEL_HOSTNAME).is_some();
        self.zone = node.label(LABEL_ZONE).map(Box::from);
        let sizes = |image: ContainerImage| {
            image.names.into_iter().flatten().map(move |name| (name, image.size_bytes.unwrap_or(0)))
        };
        self.image_sizes = status.images.into_iter().flatten().flat_map(sizes).collect();
        Ok(!unchanged)
    }

    pub(crate) fn label(&self, key: &str) -> Option<&str> {
        self.node.as_ref()?.label(key)
    }

    /// Adds a pod, or replaces the one with its UID.
    pub(crate) fn add_pod(&mut self, pod: Arc<PodInfo>) {
        self.remove_pod(&pod.uid);
        self.requested.add(&pod.requests);
        self.non_zero_requested.add(&pod.non_zero_requests);
        self.pods.insert(pod.uid.clone(), pod);
    }

    pub(crate) fn remove_pod(&mut self, uid: &str) {
        if let Some(pod) = self.pods.remove(uid) {
            self.requested.subtract(&pod.requests);
            self.non_zero_requested.subtract(&pod.non_zero_requests);
        }
    }

    /// How many of its pods meet a condition.
    pub(crate) fn count_pods(&self, matches: impl Fn(&PodInfo) -> bool) -> i64 {
        self.pods.values().filter(|pod| matches(pod)).count() as i64
    }
}

impl NodeLabels for NodeInfo {
    fn name(&self) -> &str {
        &self.name
    }

    fn label(&self, key: &str) -> Option<&str> {
        NodeInfo::label(self, key)
    }
}
