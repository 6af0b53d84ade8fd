//! The leader elections that this process takes part in.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde::{Deserialize, Serialize};

use crate::registry::Registry;

static CANDIDATES: Registry<State> = Registry::new();

struct State {
    kind: &'static str,
    name: String,
    is_leader: AtomicBool,
}

/// This process's part in an election. A cluster with candidates and no leader has a fault.
pub struct Candidate(Arc<State>);

/// Marks a candidate as the leader until it is dropped.
#[must_use = "the candidate leads only while it is held"]
pub struct Leading(Arc<State>);

/// An election, as one candidate sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Election {
    /// What the leader holds, such as `Lease`.
    pub kind: String,
    /// Its name, which is the same on every server.
    pub name: String,
    /// Whether this candidate holds it.
    pub is_leader: bool,
}

impl Candidate {
    /// A candidate for what has this kind and name.
    pub fn new(kind: &'static str, name: impl ToString) -> Candidate {
        Candidate(CANDIDATES.add(State { kind, name: name.to_string(), is_leader: AtomicBool::new(false) }))
    }

    /// Reports that it has won.
    pub fn lead(&self) -> Leading {
        self.0.is_leader.store(true, Ordering::Relaxed);
        Leading(self.0.clone())
    }
}

impl Drop for Leading {
    fn drop(&mut self) {
        self.0.is_leader.store(false, Ordering::Relaxed);
    }
}

/// The elections of all live candidates.
pub fn elections() -> Vec<Election> {
    let election = |state: Arc<State>| Election {
        kind: state.kind.to_owned(),
        name: state.name.clone(),
        is_leader: state.is_leader.load(Ordering::Relaxed),
    };
    CANDIDATES.list().into_iter().map(election).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_candidate_leads_only_while_it_holds_the_guard() {
        let leads = || elections().iter().map(|election| election.is_leader).collect::<Vec<_>>();
        let candidate = Candidate::new("Lease", "a");
        let leading = candidate.lead();
        assert_eq!(leads(), [true]);
        drop(leading);
        assert_eq!(leads(), [false]);
        drop(candidate);
        assert!(leads().is_empty());
    }
}
