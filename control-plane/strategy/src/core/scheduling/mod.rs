//! The fields that constrain scheduling: affinity, tolerations and topology spread.
//!
//! Upstream: their rules in `pkg/apis/core/validation`, and `pkg/api/node`.

mod affinity;
mod label_keys;
mod node_selector;
#[cfg(test)]
mod tests;
mod tolerations;
mod topology_spread;
mod warnings;

pub(crate) use affinity::validate_affinity;
pub(crate) use label_keys::merge_label_keys;
pub(crate) use node_selector::validate_node_selector;
pub(crate) use tolerations::validate_tolerations;
pub(crate) use topology_spread::validate_topology_spread;
pub(crate) use warnings::{deprecated_node_label, node_selector_term_warnings, scheduling_warnings};

/// The field of an affinity's hard terms.
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
/// The field of an affinity's weighted terms.
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
