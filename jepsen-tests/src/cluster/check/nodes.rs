//! No healthy node goes NotReady.

use super::Verdict;
use crate::cluster::history::{Fault, History, SECOND, Time, seconds};

/// A controller's decision and the watch of it may arrive this long after the node has recovered.
const DELAY: Time = 5 * SECOND;

/// A node stops being Ready only between a fault that makes it unhealthy and the recovery from that.
pub fn nodes(history: &History) -> Verdict {
    let mut verdict = Verdict::new("no healthy node goes NotReady");
    let last_fault = history.faults.last().map_or(0, |fault| fault.start);
    let mut expected = 0;
    for (name, node) in &history.nodes {
        for (from, _) in node.not_ready(history.end) {
            let explains = |fault: &Fault| {
                fault.unhealthy.contains(name)
                    && (fault.start..fault.recovered.saturating_add(DELAY)).contains(&from)
            };
            if history.faults.iter().any(explains) {
                expected += 1;
                continue;
            }
            let renewed = node.heartbeats.iter().rfind(|at| **at < from).copied().unwrap_or(0);
            verdict.add(format!(
                "{name} was healthy, and went NotReady at {:.1} s; it had last renewed its Lease at {:.1} s",
                seconds(from),
                seconds(renewed),
            ));
        }
        let watched = node.ready.last().is_some_and(|(at, _)| *at > last_fault);
        verdict.require(watched, &format!("a version of Node {name} since the last fault"));
    }
    let (nodes, faults) = (history.nodes.len(), history.faults.len());
    verdict.checked = format!("{nodes} nodes under {faults} faults, {expected} rightly NotReady");
    verdict.require(nodes > 0 && faults > 0, "a node under a fault");
    verdict
}
