//! The runtime budget of expressions. Upstream: cel-go's `interpreter.CostTracker`.
//!
//! Two things are counted. *Cost* is in upstream's units, so that an expression fails here when it does there. It
//! does not bound the interpreter's time and memory (comparing nested lists costs one unit), so *steps* do.

use std::cell::Cell;

use skiff_apimachinery::limits;

use crate::fault::Fault;

/// The cost of one evaluation of one expression. Upstream: `PerCallLimit`.
const CALL_COST: u64 = 1_000_000;
/// The steps that all evaluations together may take for each unit of their cost budget.
const STEPS_PER_COST: u64 = 5;

/// What the expressions that share it may still spend.
#[derive(Debug)]
pub struct Budget {
    /// One step is one node, or eight bytes copied.
    steps: Cell<u64>,
    /// None if cost is not limited.
    cost: Cell<Option<u64>>,
    /// What the current evaluation has spent.
    call_steps: Cell<u64>,
    call_cost: Cell<u64>,
}

impl Budget {
    /// What all rules of an object, or all expressions of a policy binding, may cost together.
    pub const OBJECT: u64 = limits::CEL_COST;
    /// What the match conditions of a webhook or a policy may cost together.
    pub const MATCH_CONDITIONS: u64 = 2_500_000;

    /// So many steps, at any cost.
    #[must_use]
    pub fn new(steps: u64) -> Budget {
        Budget { steps: steps.into(), cost: None.into(), call_steps: 0.into(), call_cost: 0.into() }
    }

    /// So much cost, and upstream's limit for each evaluation.
    #[must_use]
    pub fn of_cost(cost: u64) -> Budget {
        Budget { cost: Some(cost).into(), ..Budget::new(cost.saturating_mul(STEPS_PER_COST)) }
    }

    /// Runs one evaluation. As upstream, the shared budget is charged after it.
    pub(crate) fn call<T>(&self, evaluate: impl FnOnce() -> Result<T, Fault>) -> Result<T, Fault> {
        if self.cost.get() == Some(0) {
            return Err(Fault::out_of_budget());
        }
        self.call_steps.set(0);
        self.call_cost.set(0);
        let outcome = evaluate();
        let Some(cost) = self.cost.get() else { return outcome };
        let left = cost.checked_sub(self.call_cost.get());
        self.cost.set(Some(left.unwrap_or(0)));
        left.map_or_else(|| Err(Fault::out_of_budget()), |_| outcome)
    }

    /// Charges cost.
    pub(crate) fn charge(&self, cost: u64) -> Result<(), Fault> {
        self.call_cost.set(self.call_cost.get().saturating_add(cost));
        if self.cost.get().is_some() && self.call_cost.get() > CALL_COST {
            Err(Fault::exhausted())
        } else {
            Ok(())
        }
    }

    /// Pays for steps.
    pub(crate) fn pay(&self, steps: usize) -> Result<(), Fault> {
        let left = self.steps.get().checked_sub(steps as u64);
        self.steps.set(left.unwrap_or(0));
        // What one evaluation builds is all in memory at once.
        self.call_steps.set(self.call_steps.get().saturating_add(steps as u64));
        let is_too_large = self.cost.get().is_some() && self.call_steps.get() > Budget::OBJECT;
        left.filter(|_| !is_too_large).map(drop).ok_or_else(Fault::exhausted)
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
