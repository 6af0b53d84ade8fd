//! Which nodes a DaemonSet's pods run on, and how a pod is tied to its node.
//!
//! Upstream: `NodeShouldRunDaemonPod` in `pkg/controller/daemon`, and `pkg/controller/daemon/util`.

use std::collections::BTreeMap;

use serde::Deserialize;
use skiff_kube::Cached;
use skiff_kube::core::{
    Affinity, Node, NodeSelectorRequirement, NodeSelectorTerm, PodSpec, Taint, Toleration,
};
use skiff_kube::scheduling::nodeaffinity::RequiredNodeAffinity;
use skiff_kube::scheduling::taints::{NO_EXECUTE, NO_SCHEDULE, first_untolerated};

use crate::util::pod::PodSummary;

/// The taints that every daemon pod tolerates: it must run where other pods must not.
const DAEMON_TOLERATIONS: [(&str, &str); 6] = [
    ("node.kubernetes.io/not-ready", NO_EXECUTE),
    ("node.kubernetes.io/unreachable", NO_EXECUTE),
    ("node.kubernetes.io/disk-pressure", NO_SCHEDULE),
    ("node.kubernetes.io/memory-pressure", NO_SCHEDULE),
    ("node.kubernetes.io/pid-pressure", NO_SCHEDULE),
    ("node.kubernetes.io/unschedulable", NO_SCHEDULE),
];
/// Tolerated with `hostNetwork`.
const NETWORK_UNAVAILABLE: (&str, &str) = ("node.kubernetes.io/network-unavailable", NO_SCHEDULE);

pub(super) fn add_daemon_tolerations(spec: &mut PodSpec) {
    let network = (spec.host_network == Some(true)).then_some(NETWORK_UNAVAILABLE);
    let tolerations = DAEMON_TOLERATIONS.into_iter().chain(network).map(|(key, effect)| Toleration {
        key: Some(key.to_owned()),
        operator: Some("Exists".to_owned()),
        effect: Some(effect.to_owned()),
        ..Toleration::default()
    });
    let existing = spec.tolerations.get_or_insert_default();
    for toleration in tolerations {
        // One of the template that differs only in `tolerationSeconds` would still evict the pod.
        let is_same =
            |other: &Toleration| Toleration { toleration_seconds: None, ..other.clone() } == toleration;
        match existing.iter_mut().find(|other| is_same(other)) {
            Some(other) => other.toleration_seconds = None,
            None => existing.push(toleration),
        }
    }
}

/// The fields of a node that decide which daemon pods run on it.
#[derive(Default, PartialEq, Deserialize)]
#[serde(default)]
struct NodeFields {
    metadata: NodeMetadata,
    spec: NodeSpec,
}

#[derive(Default, PartialEq, Deserialize)]
struct NodeMetadata {
    labels: Option<BTreeMap<String, String>>,
}

#[derive(Default, PartialEq, Deserialize)]
struct NodeSpec {
    taints: Option<Vec<Taint>>,
}

/// Whether an update, such as a heartbeat, leaves a node's labels and taints as they were.
pub(super) fn should_ignore_node_update(old: &Cached<Node>, new: &Cached<Node>) -> bool {
    matches!((old.project::<NodeFields>(), new.project::<NodeFields>()), (Ok(old), Ok(new)) if old == new)
}

/// The verdict on one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Placement {
    /// A pod should be created there.
    pub(super) should_run: bool,
    /// A pod that is there may stay.
    pub(super) should_continue_running: bool,
}

/// What a pod template requires of a node.
pub(super) struct NodeConstraints<'a> {
    node_name: Option<&'a str>,
    affinity: RequiredNodeAffinity,
    tolerations: &'a [Toleration],
}

impl<'a> NodeConstraints<'a> {
    pub(super) fn of(spec: &'a PodSpec) -> Self {
        NodeConstraints {
            node_name: spec.node_name.as_deref().filter(|name| !name.is_empty()),
            affinity: RequiredNodeAffinity::of(spec),
            tolerations: spec.tolerations.as_deref().unwrap_or_default(),
        }
    }

    pub(super) fn placement(&self, node: &Cached<Node>) -> Placement {
        if self.node_name.is_some_and(|name| name != node.name()) || !self.affinity.matches(node) {
            return Placement { should_run: false, should_continue_running: false };
        }
        // One undecodable node must not fail every DaemonSet.
        let taints = node.project::<NodeFields>().unwrap_or_default().spec.taints.unwrap_or_default();
        let tolerates = |effect| first_untolerated(&taints, self.tolerations, &[effect]).is_none();
        let should_continue_running = tolerates(NO_EXECUTE);
        Placement { should_run: should_continue_running && tolerates(NO_SCHEDULE), should_continue_running }
    }
}

/// Ties a pod to one node by required node affinity; the scheduler then binds it.
pub(super) fn set_target_node(spec: &mut PodSpec, node: &str) {
    let affinity = spec.affinity.get_or_insert_default().node_affinity.get_or_insert_default();
    let required = affinity.required_during_scheduling_ignored_during_execution.get_or_insert_default();
    let name = NodeSelectorRequirement {
        key: "metadata.name".to_owned(),
        operator: "In".to_owned(),
        values: Some(vec![node.to_owned()]),
    };
    required.node_selector_terms =
        vec![NodeSelectorTerm { match_fields: Some(vec![name]), match_expressions: None }];
}

/// The node that a pod is bound or tied to; empty for neither.
pub(super) fn target_node(pod: &PodSummary) -> String {
    #[derive(Deserialize)]
    struct Partial {
        spec: Spec,
    }
    #[derive(Deserialize)]
    struct Spec {
        affinity: Option<Affinity>,
    }
    let from_affinity = || {
        let affinity = pod.cached.project::<Partial>().ok()?.spec.affinity?.node_affinity?;
        let terms = affinity.required_during_scheduling_ignored_during_execution?.node_selector_terms;
        terms.first()?.match_fields.as_ref()?.first()?.values.as_ref()?.first().cloned()
    };
    match pod.node_name() {
        "" => from_affinity().unwrap_or_default(),
        node => node.to_owned(),
    }
}
