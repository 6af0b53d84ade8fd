//! NodeUnschedulable: keeps pods off cordoned nodes. Upstream: `plugins/nodeunschedulable`.

use skiff_kube::scheduling::taints::{NO_SCHEDULE, taint, tolerates};

use crate::framework::{FilterResult, NodeInfo, PodInfo, Rejection};

const TAINT_UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";

pub(crate) fn filter(pod: &PodInfo, node: &NodeInfo) -> FilterResult {
    if !node.unschedulable {
        return Ok(());
    }
    let taint = taint(TAINT_UNSCHEDULABLE, NO_SCHEDULE);
    match pod.tolerations.iter().any(|toleration| tolerates(toleration, &taint)) {
        true => Ok(()),
        false => Err(Rejection::unresolvable("node(s) were unschedulable")),
    }
}
