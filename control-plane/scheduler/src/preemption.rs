//! Whom a pod may displace: on one node, as few and as unimportant ones as possible.
//!
//! What other pods say about their neighbours is not reconsidered: only room and ports are won.

use std::cmp::Reverse;
use std::sync::Arc;

use super::choose::{Promised, refuses_now, with_promised};
use super::state::State;
use super::wish::Wish;

/// A node, and who has to go.
#[derive(Debug)]
pub(super) struct Sacrifice {
    pub(super) node: String,
    pub(super) victims: Vec<Arc<Wish>>,
}

/// Finds the least loss. `protected` says whether a pod must not be disrupted now.
pub(super) fn find(
    pod: &Wish,
    state: &State,
    promised: &Promised,
    candidates: &[String],
    protected: &dyn Fn(&Wish) -> bool,
) -> Option<Sacrifice> {
    if !pod.preempts {
        return None;
    }
    let found = candidates.iter().filter_map(|name| {
        let node = with_promised(pod, state.nodes.get(name)?, promised);
        let mut node = node.into_owned();
        let mut lower: Vec<Arc<Wish>> =
            node.pods.values().filter(|other| other.priority < pod.priority).cloned().collect();
        lower.iter().for_each(|other| drop(node.remove(&other.uid)));
        if lower.is_empty() || refuses_now(pod, &node).is_some() {
            return None;
        }
        // Whoever fits again stays: first those that must not be disrupted, then the important.
        lower.sort_by_cached_key(|other| {
            (Reverse(protected(other)), Reverse(other.priority), other.created, other.uid.clone())
        });
        let mut victims = Vec::new();
        for other in lower {
            node.add(other.clone());
            if refuses_now(pod, &node).is_some() {
                node.remove(&other.uid);
                victims.push(other);
            }
        }
        Some(Sacrifice { node: name.clone(), victims })
    });
    found.min_by_key(|sacrifice| {
        let victims = &sacrifice.victims;
        let priorities = victims.iter().map(|victim| victim.priority);
        (
            victims.iter().filter(|victim| protected(victim)).count(),
            priorities.clone().max(),
            priorities.sum::<i64>(),
            victims.len(),
            // Of equal losses that of the youngest.
            Reverse(victims.iter().map(|victim| victim.created).min()),
        )
    })
}
