//! What plugins work on. Upstream: `pkg/scheduler/framework`.

mod node_info;
mod pod_info;
mod resource;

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

/// Scales scores to the range from 0 to [`MAX_NODE_SCORE`]; with `reverse`, the lowest is the best.
pub(crate) fn normalize(mut scores: Vec<i64>, reverse: bool) -> Vec<i64> {
    let min = scores.iter().min().copied().unwrap_or(0);
    let max = scores.iter().max().copied().unwrap_or(0);
    for score in &mut scores {
        *score = match (max - min, reverse) {
            (0, false) => 0,
            (0, true) => MAX_NODE_SCORE,
            (range, false) => (*score - min) * MAX_NODE_SCORE / range,
            (range, true) => (max - *score) * MAX_NODE_SCORE / range,
        };
    }
    scores
}
