//! Topology spread constraints.

use std::collections::HashMap;

use skiff_kube::core::TopologySpreadConstraint;

use super::label_keys::validate_label_keys;
use crate::meta::validate_label_selector;
use crate::prelude::*;

const NOT_POSITIVE: &str = "must be greater than zero";

/// Upstream: `validateTopologySpreadConstraints`.
pub(crate) fn validate_topology_spread(
    constraints: &[TopologySpreadConstraint],
    path: &Path,
    errors: &mut ErrorList,
) {
    let identities =
        constraints.iter().map(|constraint| (&constraint.topology_key, &constraint.when_unsatisfiable));
    let last: HashMap<_, usize> = identities.zip(0..).collect();
    for (index, constraint) in constraints.iter().enumerate() {
        let (path, key, action) =
            (path.index(index), &constraint.topology_key, &constraint.when_unsatisfiable);
        if constraint.max_skew <= 0 {
            errors.invalid(path.child("maxSkew"), constraint.max_skew, NOT_POSITIVE);
        }
        if key.is_empty() {
            errors.required(path.child("topologyKey"), "can not be empty");
        }
        errors.one_of(path.child("whenUnsatisfiable"), action, &["DoNotSchedule", "ScheduleAnyway"]);
        if last.get(&(key, action)) != Some(&index) {
            errors.duplicate(path.child("{topologyKey, whenUnsatisfiable}"), format!("{{{key}, {action}}}"));
        }
        if let Some(domains) = constraint.min_domains {
            if domains <= 0 {
                errors.invalid(path.child("minDomains"), domains, NOT_POSITIVE);
            }
            if action != "DoNotSchedule" {
                let detail =
                    format!("can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {action}");
                errors.invalid(path.child("minDomains"), domains, detail);
            }
        }
        for (field, policy) in [
            ("nodeAffinityPolicy", &constraint.node_affinity_policy),
            ("nodeTaintsPolicy", &constraint.node_taints_policy),
        ] {
            if let Some(policy) = policy {
                errors.one_of(path.child(field), policy, &["Honor", "Ignore"]);
            }
        }
        let selector = constraint.label_selector.as_ref();
        validate_label_keys(constraint.match_label_keys.items(), &[], selector, &path, errors);
        validate_label_selector(selector, &path.child("labelSelector"), errors);
    }
}
