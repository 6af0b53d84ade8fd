//! The runtime cost budget of an expression. Upstream: cel-go's `interpreter.CostTracker`.

use std::cell::Cell;

use skiff_apimachinery::limits;

use crate::fault::Fault;

/// Steps that may still be made; about as many bytes may be copied eight times over.
#[derive(Debug)]
pub struct Budget(Cell<u64>);

impl Budget {
    /// What all rules of an object may cost together: Kubernetes' runtime budget.
    pub const OBJECT: u64 = limits::CEL_COST;

    /// So many steps.
    #[must_use]
    pub fn new(steps: u64) -> Budget {
        Budget(Cell::new(steps))
    }

    /// Pays for steps.
    pub(crate) fn pay(&self, steps: usize) -> Result<(), Fault> {
        let left = self.0.get().checked_sub(steps as u64);
        self.0.set(left.unwrap_or(0));
        left.map(drop).ok_or_else(Fault::exhausted)
    }

    /// Pays for the memory of a new list, which is no longer than one in an object can be.
    pub(crate) fn pay_list(&self, elements: usize) -> Result<(), Fault> {
        self.pay(if elements > limits::VALUES { usize::MAX } else { 3 * elements })
    }

    /// Pays for looking at or copying bytes.
    pub(crate) fn pay_bytes(&self, bytes: usize) -> Result<(), Fault> {
        self.pay(bytes / 8 + 1)
    }
}
