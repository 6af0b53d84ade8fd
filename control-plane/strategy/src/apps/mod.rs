//! The API group `apps`, and core's ReplicationController.
//!
//! Upstream: `pkg/apis/apps` and `pkg/registry/apps`.

mod controller_revision;
mod daemon_set;
mod deployment;
mod int_or_percent;
mod replica_set;
mod selector;
mod stateful_set;
mod status;
#[cfg(test)]
mod tests;
mod workload;

use skiff_kube::api::apps::v1::{ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet};
use skiff_kube::core::ReplicationController;

pub(crate) use self::int_or_percent::validate_share;
use self::selector::Selecting;
pub(crate) use self::selector::{compile_selector, template_mismatch};
pub(crate) use self::workload::{name_warning, restart_policy, template_labels, validate_counts};
use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[
    kind::<ControllerRevision>(),
    &Selecting(kind::<DaemonSet>()),
    &Selecting(kind::<Deployment>()),
    &Selecting(kind::<ReplicaSet>()),
    kind::<ReplicationController>(),
    &Selecting(kind::<StatefulSet>()),
];
