//! Fixed bugs that a debug build puts back for an object that names one, so that the property test proves that it
//! would find them. A failpoint would reach the other tests of its process too.
//!
//! Upstream has no counterpart.

use skiff_kube::Object;

const ANNOTATION: &str = "skiff.io/planted-bug";

#[derive(Debug, Clone, Copy)]
pub(crate) enum Bug {
    /// A rollout counts on available pods that their ReplicaSet is about to delete.
    RolloutTrustsStaleStatus,
    /// Condemned pods own their claims while the scale-down still waits for a replica.
    HeldScaleDownGivesUpClaims,
}

impl Bug {
    /// Never in a release build.
    pub(crate) fn is_planted(self, object: &impl Object) -> bool {
        let name = match self {
            Bug::RolloutTrustsStaleStatus => "rollout-trusts-stale-status",
            Bug::HeldScaleDownGivesUpClaims => "held-scale-down-gives-up-claims",
        };
        cfg!(debug_assertions) && object.annotation(ANNOTATION) == Some(name)
    }
}
