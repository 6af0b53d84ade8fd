//! All nodes with their bound and assumed pods. Upstream: `pkg/scheduler/backend/cache`.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, OnceLock};

use skiff_kube::core::Node;
use skiff_kube::{Cached, Error};

use crate::framework::{NodeInfo, PodInfo};
use crate::plugins::dynamicresources::DeviceCache;
use crate::storage::StorageCache;

/// Numbers by name, of which none is zero.
pub(crate) type Counts = HashMap<Box<str>, i64>;

fn adjust(counts: &mut Counts, name: &str, change: i64) {
    match counts.get_mut(name) {
        Some(count) if *count + change != 0 => *count += change,
        Some(_) => _ = counts.remove(name),
        None => _ = counts.insert(name.into(), change),
    }
}

/// The scheduler's view of the cluster.
#[derive(Debug, Default)]
pub(crate) struct Cache {
    nodes: BTreeMap<String, NodeInfo>,
    /// The node of each pod, by the pod's UID.
    pod_nodes: HashMap<String, String>,
    /// The UIDs of the pods with inter-pod affinity or anti-affinity.
    pods_with_affinity: HashSet<String>,
    /// By the UID of a controller, its pods on each node that are not terminating.
    controlled: HashMap<Box<str>, Counts>,
    /// How many nodes exist, and how many of them have each image.
    node_count: i64,
    image_nodes: Counts,
    /// Indexes into [`Cache::nodes`], from each zone in turn.
    zone_order: OnceLock<Vec<usize>>,
    pub(crate) storage: StorageCache,
    pub(crate) devices: DeviceCache,
}

impl Cache {
    /// Adds or updates a node; returns whether unschedulable pods may fit now.
    pub(crate) fn update_node(&mut self, node: &Cached<Node>) -> Result<bool, Error> {
        self.count_node(node.name(), -1);
        let changed = self.entry(node.name()).set_node(node);
        if matches!(changed, Ok(true)) {
            self.zone_order.take();
        }
        self.count_node(node.name(), 1);
        self.prune(node.name());
        changed
    }

    /// Removes a node. Its pods stay until they are deleted too.
    pub(crate) fn remove_node(&mut self, name: &str) {
        self.count_node(name, -1);
        self.zone_order.take();
        if let Some(info) = self.nodes.get_mut(name) {
            info.node = None;
        }
        self.prune(name);
    }

    /// Adds or updates a pod that is bound to a node, or assumed on it.
    pub(crate) fn add_pod(&mut self, pod: Arc<PodInfo>, node: &str) {
        self.remove_pod(&pod.uid);
        self.count_controlled(&pod, node, 1);
        self.pod_nodes.insert(pod.uid.clone(), node.to_owned());
        if !pod.terms.is_empty() {
            self.pods_with_affinity.insert(pod.uid.clone());
        }
        self.entry(node).add_pod(pod);
    }

    /// Removes a pod; returns whether it was on a node.
    pub(crate) fn remove_pod(&mut self, uid: &str) -> bool {
        let Some(name) = self.pod_nodes.remove(uid) else { return false };
        self.pods_with_affinity.remove(uid);
        if let Some(node) = self.nodes.get_mut(&name)
            && let Some(pod) = node.pods.get(uid).cloned()
        {
            node.remove_pod(uid);
            self.count_controlled(&pod, &name, -1);
        }
        self.prune(&name);
        true
    }

    pub(crate) fn has_pod(&self, uid: &str) -> bool {
        self.pod_nodes.contains_key(uid)
    }

    /// A pod, and its node.
    pub(crate) fn pod(&self, uid: &str) -> Option<(&PodInfo, &NodeInfo)> {
        let node = self.nodes.get(self.pod_nodes.get(uid)?)?;
        Some((node.pods.get(uid)?, node))
    }

    /// The pods with inter-pod affinity or anti-affinity, and their nodes.
    pub(crate) fn pods_with_affinity(&self) -> impl Iterator<Item = (&PodInfo, &NodeInfo)> {
        self.pods_with_affinity.iter().filter_map(|uid| self.pod(uid))
    }

    pub(crate) fn node(&self, name: &str) -> Option<&NodeInfo> {
        self.nodes.get(name)
    }

    /// The nodes that exist, by name.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &NodeInfo> {
        self.nodes.values().filter(|info| info.node.is_some())
    }

    /// The same from each zone in turn, so that a search that ends early has seen all zones. Upstream: `nodeTree`.
    pub(crate) fn nodes_across_zones(&self) -> Vec<&NodeInfo> {
        let nodes: Vec<&NodeInfo> = self.nodes().collect();
        let order = self.zone_order.get_or_init(|| {
            let mut seen = HashMap::new();
            let ranks: Vec<usize> = nodes
                .iter()
                .map(|node| *seen.entry(&node.zone).and_modify(|rank: &mut usize| *rank += 1).or_default())
                .collect();
            let mut order: Vec<usize> = (0..nodes.len()).collect();
            order.sort_by_key(|index| ranks[*index]);
            order
        });
        order.iter().map(|index| nodes[*index]).collect()
    }

    /// How many pods of a controller each node has that are not terminating; `None` if there is none.
    pub(crate) fn controlled_by(&self, controller: &str) -> Option<&Counts> {
        self.controlled.get(controller)
    }

    /// The share of all nodes that have an image; `None` if none has.
    pub(crate) fn image_spread(&self, image: &str) -> Option<f64> {
        self.image_nodes.get(image).map(|nodes| *nodes as f64 / self.node_count.max(1) as f64)
    }

    fn count_node(&mut self, name: &str, change: i64) {
        let Some(info) = self.nodes.get(name).filter(|info| info.node.is_some()) else { return };
        self.node_count += change;
        for image in info.image_sizes.keys() {
            adjust(&mut self.image_nodes, image, change);
        }
    }

    fn count_controlled(&mut self, pod: &PodInfo, node: &str, change: i64) {
        let Some(controller) = pod.controller.as_deref().filter(|_| !pod.is_terminating) else { return };
        let counts = self.controlled.entry(controller.into()).or_default();
        adjust(counts, node, change);
        if counts.is_empty() {
            self.controlled.remove(controller);
        }
    }

    fn entry(&mut self, name: &str) -> &mut NodeInfo {
        self.nodes.entry(name.to_owned()).or_insert_with(|| NodeInfo::new(name))
    }

    /// Drops an entry that has neither a node nor pods.
    fn prune(&mut self, name: &str) {
        if self.nodes.get(name).is_some_and(|info| info.node.is_none() && info.pods.is_empty()) {
            self.nodes.remove(name);
        }
    }
}
