//! NodeAffinity: a pod's `nodeSelector` and node affinity. Upstream: `plugins/nodeaffinity`.

use skiff_kube::scheduling::nodeaffinity::preferred_score;

use crate::config::Profile;
use crate::framework::{FilterResult, NodeInfo, PodInfo, Rejection};

pub(crate) fn filter(pod: &PodInfo, node: &NodeInfo, profile: &Profile) -> FilterResult {
    if !profile.required_affinity.matches(node) {
        return Err(Rejection::unresolvable("node(s) didn't match scheduler-enforced node affinity"));
    }
    match pod.required_node_affinity.matches(node) {
        true => Ok(()),
        false => Err(Rejection::unresolvable("node(s) didn't match Pod's node affinity/selector")),
    }
}

/// The sum of the weights of the preferred terms that the node matches.
pub(crate) fn score(pod: &PodInfo, node: &NodeInfo, profile: &Profile) -> i64 {
    pod.preferred_node_affinity.as_ref().map_or(0, |affinity| preferred_score(affinity, node))
        + preferred_score(&profile.added_affinity, node)
}
