//! Rules that the statuses of workloads share.

use super::workload::validate_counts;
use crate::prelude::*;

/// The counts of pods in a status.
pub(super) struct Replicas<'a> {
    pub(super) total: Option<i32>,
    pub(super) ready: Option<i32>,
    pub(super) available: Option<i32>,
    /// The other counts that are parts of the total, by field.
    pub(super) parts: &'a [(&'a str, Option<i32>)],
    /// How messages name `readyReplicas`.
    pub(super) ready_name: &'a str,
}

impl Replicas<'_> {
    /// Validates that no count is negative or greater than one that includes it.
    pub(super) fn validate(&self, errors: &mut ErrorList) {
        let path = Path::new("status");
        let parts =
            [self.parts, &[("readyReplicas", self.ready), ("availableReplicas", self.available)]].concat();
        validate_counts(&path, &[("replicas", self.total)], errors);
        validate_counts(&path, &parts, errors);
        let mut at_most = |field: &str, count: Option<i32>, max: Option<i32>, name: &str| {
            let count = count.unwrap_or(0);
            if count > max.unwrap_or(0) {
                errors.invalid(path.child(field), count, format!("cannot be greater than {name}"));
            }
        };
        parts.iter().for_each(|(field, count)| at_most(field, *count, self.total, "status.replicas"));
        at_most("availableReplicas", self.available, self.ready, self.ready_name);
    }
}

pub(super) fn validate_observed_generation(generation: Option<i64>, errors: &mut ErrorList) {
    errors.nonnegative("status.observedGeneration", generation.unwrap_or(0));
}

/// The count is part of the hash of a revision, so once set it may only grow.
pub(super) fn validate_collision_count(new: Option<i32>, old: Option<i32>, errors: &mut ErrorList) {
    errors.nonnegative("status.collisionCount", new.unwrap_or(0));
    if new < old {
        errors.invalid("status.collisionCount", new.unwrap_or(0), "cannot be decremented");
    }
}
