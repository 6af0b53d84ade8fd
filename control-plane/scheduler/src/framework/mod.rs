//! What plugins work on. Upstream: `pkg/scheduler/framework`.

mod limits;
mod node_info;
mod pod_info;
mod resource;

use std::sync::Arc;

pub(crate) use self::node_info::NodeInfo;
pub(crate) use self::pod_info::PodInfo;
pub(crate) use self::resource::Resources;

/// The highest score that a plugin gives a node.
pub(crate) const MAX_NODE_SCORE: i64 = 100;

/// Why a filter rejects a node. Upstream: `Status`.
#[derive(Debug)]
pub(crate) struct Rejection {
    pub(crate) reasons: Vec<String>,
    /// Whether preemption may help.
    pub(crate) resolvable: bool,
}

/// The result of a filter.
pub(crate) type FilterResult = Result<(), Rejection>;

impl Rejection {
    pub(crate) fn resolvable(reasons: Vec<String>) -> Rejection {
        Rejection { reasons, resolvable: true }
    }

    pub(crate) fn unresolvable(reason: impl Into<String>) -> Rejection {
        Rejection { reasons: vec![reason.into()], resolvable: false }
    }
}

/// The pods that a filter must think added to its node or removed from it, since it counted those of the cluster.
#[derive(Clone, Copy, Default)]
pub(crate) struct PodChanges<'a> {
    /// Nominated pods.
    pub(crate) added: &'a [Arc<PodInfo>],
    /// Victims of preemption.
    pub(crate) removed: &'a [Arc<PodInfo>],
}

impl PodChanges<'_> {
    /// By how much a sum over the node's pods changes.
    pub(crate) fn sum(self, amount: impl Fn(&PodInfo) -> i64) -> i64 {
        let sum = |pods: &[Arc<PodInfo>]| pods.iter().map(|pod| amount(pod)).sum::<i64>();
        sum(self.added) - sum(self.removed)
    }

    /// By how much the number of matching pods changes.
    pub(crate) fn count(self, matches: impl Fn(&PodInfo) -> bool) -> i64 {
        self.sum(|pod| matches(pod).into())
    }
}

/// Scales scores so that the highest is [`MAX_NODE_SCORE`]; with `reverse`, the lowest is the best.
/// Upstream: `DefaultNormalizeScore`.
pub(crate) fn normalize(mut scores: Vec<i64>, reverse: bool) -> Vec<i64> {
    let max = scores.iter().max().copied().unwrap_or(0).max(1);
    for score in &mut scores {
        let scaled = *score * MAX_NODE_SCORE / max;
        *score = if reverse { MAX_NODE_SCORE - scaled } else { scaled };
    }
    scores
}
