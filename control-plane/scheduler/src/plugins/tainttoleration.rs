//! TaintToleration: a pod must tolerate its node's taints. Upstream: `plugins/tainttoleration`.

use skiff_kube::scheduling::taints::{
    NO_EXECUTE, NO_SCHEDULE, PREFER_NO_SCHEDULE, first_untolerated, tolerates,
};

use crate::framework::{FilterResult, NodeInfo, PodInfo, Rejection};

pub(crate) fn filter(pod: &PodInfo, node: &NodeInfo) -> FilterResult {
    match first_untolerated(&node.taints, &pod.tolerations, &[NO_SCHEDULE, NO_EXECUTE]) {
        // Whoever reads the pod may not be allowed to read the taint.
        Some(_) => Err(Rejection::unresolvable("node(s) had untolerated taint(s)")),
        None => Ok(()),
    }
}

/// The number of untolerated PreferNoSchedule taints; lower is better.
pub(crate) fn score(pod: &PodInfo, node: &NodeInfo) -> i64 {
    let taints = node.taints.iter().filter(|taint| taint.effect == PREFER_NO_SCHEDULE);
    taints.filter(|taint| !pod.tolerations.iter().any(|toleration| tolerates(toleration, taint))).count()
        as i64
}
