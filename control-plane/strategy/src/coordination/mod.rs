//! Leases.
//!
//! Upstream: `pkg/apis/coordination`.

use skiff_kube::api::coordination::v1::Lease;

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[kind::<Lease>()];

impl Strategy for Lease {
    const STANDARD_FINALIZERS: bool = false;

    fn prepare_for_create(&mut self) {
        self.prepare_for_update(&Lease::default());
    }

    /// Drops the fields of `CoordinatedLeaderElection`.
    fn prepare_for_update(&mut self, old: &Self) {
        let (Some(spec), old) = (&mut self.spec, old.spec.as_ref()) else { return };
        spec.strategy.take_if(|_| old.is_none_or(|old| old.strategy.is_none()));
        spec.preferred_holder.take_if(|_| old.is_none_or(|old| old.preferred_holder.is_none()));
    }

    fn validate(&self, errors: &mut ErrorList) {
        let Some(spec) = &self.spec else { return };
        if let Some(seconds) = spec.lease_duration_seconds.filter(|seconds| *seconds <= 0) {
            errors.invalid("spec.leaseDurationSeconds", seconds, "must be greater than 0");
        }
        errors.nonnegative("spec.leaseTransitions", spec.lease_transitions.unwrap_or(0));
    }
}
