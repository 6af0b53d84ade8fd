//! No StatefulSet pod runs twice.

use super::Verdict;
use crate::cluster::history::{Container, History, seconds};

/// No two containers of one pod name ran at the same time, on one host or on two.
pub fn pods(history: &History) -> Verdict {
    let mut verdict = Verdict::new("no StatefulSet pod runs twice");
    let mut containers: Vec<&Container> = history.containers.iter().collect();
    containers.sort_by_key(|container| container.first_seen);
    let first_fault = history.faults.first().map_or(u64::MAX, |fault| fault.start);
    let mut moves = 0;
    for (index, later) in containers.iter().enumerate() {
        let earlier = || containers[..index].iter().rev().filter(|earlier| earlier.pod == later.pod);
        let moved = earlier().next().is_some_and(|previous| previous.node != later.node);
        moves += usize::from(moved && later.first_seen > first_fault);
        for earlier in earlier().filter(|earlier| later.first_seen < earlier.last_seen) {
            verdict.add(format!(
                "{} started on {} at {:.1} s, and ran on {} until {:.1} s",
                later.pod,
                later.node,
                seconds(later.first_seen),
                earlier.node,
                seconds(earlier.last_seen),
            ));
        }
    }
    verdict.checked = format!("{} containers, {moves} moves since the first fault", containers.len());
    verdict.require(moves > 0, "a pod that moved to another node since the first fault");
    verdict
}
