//! Bounds the work of a plan, in which peers multiply with pods.

use std::cell::Cell;

/// Steps for one policy. A step is one requirement of a selector, one port name or one rule, for one pod.
pub(crate) const MAX_POLICY_STEPS: usize = 5_000_000;
/// Steps for all policies of a namespace.
pub(crate) const MAX_NAMESPACE_STEPS: usize = 10_000_000;
/// What it takes to make a rule or an element of a set.
pub(crate) const ENTRY_STEPS: usize = 10;

/// The steps that are left. Whatever was computed after they ran out is incomplete, and must be discarded.
#[derive(Default)]
pub(crate) struct Budget(Cell<Option<usize>>);

impl Budget {
    pub(crate) fn reset(&self, steps: usize) {
        self.0.set(Some(steps));
    }

    /// Says whether there were so many.
    pub(crate) fn spend(&self, steps: usize) -> bool {
        self.0.set(self.0.get().and_then(|left| left.checked_sub(steps)));
        self.0.get().is_some()
    }

    /// `None` once it is exceeded.
    pub(crate) fn left(&self) -> Option<usize> {
        self.0.get()
    }
}
