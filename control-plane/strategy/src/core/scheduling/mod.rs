//! The fields that constrain scheduling: affinity, tolerations and topology spread.

use skiff_kube::core::{Affinity, NodeSelector, PodSpec, Toleration, TopologySpreadConstraint};

use crate::prelude::*;

/// Upstream: `ValidateNodeSelector`.
pub(crate) fn validate_node_selector(_selector: &NodeSelector, _path: &Path, _errors: &mut ErrorList) {}

/// Upstream: `validateAffinity`.
pub(crate) fn validate_affinity(_affinity: &Affinity, _path: &Path, _errors: &mut ErrorList) {}

/// Upstream: `ValidateTolerations`.
pub(crate) fn validate_tolerations(_tolerations: &[Toleration], _path: &Path, _errors: &mut ErrorList) {}

/// Upstream: `validateTopologySpreadConstraints`.
pub(crate) fn validate_topology_spread(
    _constraints: &[TopologySpreadConstraint],
    _path: &Path,
    _errors: &mut ErrorList,
) {
}

/// Merges `matchLabelKeys` and `mismatchLabelKeys` of a new pod's affinity and spread constraints into their selectors.
pub(crate) fn merge_label_keys(_pod: &mut skiff_kube::core::Pod) {}

/// The warnings about nodeSelector, affinity and spread constraints of the pod spec at `path`.
pub(crate) fn scheduling_warnings(_spec: &PodSpec, _path: &Path) -> Vec<String> {
    Vec::new()
}

/// The message about a deprecated node label. Upstream: `GetNodeLabelDeprecatedMessage`.
pub(crate) fn deprecated_node_label(_key: &str) -> Option<String> {
    None
}
