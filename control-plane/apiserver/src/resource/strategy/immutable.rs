//! Validation of immutable fields.
//!
//! Upstream: `ValidateImmutableField` and its callers in `pkg/apis`.

use serde_json::Value;

use crate::error::Cause;
use crate::object;

/// The highest priority of a user-defined PriorityClass.
const HIGHEST_USER_PRIORITY: i64 = 1_000_000_000;
/// The system PriorityClasses.
const SYSTEM: [(&str, i64); 2] =
    [("system-cluster-critical", 2_000_000_000), ("system-node-critical", 2_000_001_000)];
/// The mutable fields of a StatefulSet's spec.
const STATEFUL_SET_MUTABLE_FIELDS: [&str; 7] = [
    "replicas",
    "ordinals",
    "template",
    "updateStrategy",
    "revisionHistoryLimit",
    "persistentVolumeClaimRetentionPolicy",
    "minReadySeconds",
];

fn differs(new: &Value, old: Option<&Value>, field: &str) -> bool {
    old.is_some_and(|old| object::at(old, field) != object::at(new, field))
}

/// Reports the immutable fields that an update changes.
pub(super) fn fixed(new: &Value, old: Option<&Value>, fields: &[&str]) -> Vec<Cause> {
    let changed = fields.iter().filter(|field| differs(new, old, field));
    let invalid = |field: &&str| {
        Cause::invalid(*field, object::at(new, field).unwrap_or(&Value::Null), "field is immutable")
    };
    changed.map(invalid).collect()
}

/// As `fixed`, with a Forbidden message for each field.
pub(super) fn forbidden(new: &Value, old: Option<&Value>, fields: &[(&str, &str)]) -> Vec<Cause> {
    let changed = fields.iter().filter(|(field, _)| differs(new, old, field));
    changed.map(|(field, why)| Cause::forbidden(*field, why)).collect()
}

/// A PriorityClass's value is immutable, and user-defined values stay below the system ones.
pub(super) fn priority_class(new: &Value, old: Option<&Value>) -> Vec<Cause> {
    let mut causes = forbidden(new, old, &[("value", "may not be changed in an update.")]);
    causes.extend(fixed(new, old, &["preemptionPolicy"]));
    let (name, value) = (object::text(new, "metadata.name"), new["value"].as_i64().unwrap_or(0));
    if old.is_some() || SYSTEM.contains(&(name, value)) {
        return causes;
    }
    if name.starts_with("system-") {
        let why = "priority class names with 'system-' prefix are reserved for system use only";
        causes.push(Cause::forbidden("metadata.name", why));
    }
    if value > HIGHEST_USER_PRIORITY {
        let why = format!("maximum allowed value of a user defined priority is {HIGHEST_USER_PRIORITY}");
        causes.push(Cause::forbidden("value", &why));
    }
    causes
}

/// A StorageClass's provisioning fields are immutable.
pub(super) fn storage_class(new: &Value, old: Option<&Value>) -> Vec<Cause> {
    let fields = [
        ("parameters", "updates to parameters are forbidden."),
        ("provisioner", "updates to provisioner are forbidden."),
        ("reclaimPolicy", "updates to reclaimPolicy are forbidden."),
    ];
    let mut causes = forbidden(new, old, &fields);
    causes.extend(fixed(new, old, &["volumeBindingMode"]));
    causes
}

/// A PersistentVolumeClaim's spec is immutable, apart from expansion and the unset fields that binding fills in.
pub(super) fn claim(new: &Value, old: Option<&Value>) -> Vec<Cause> {
    let Some(old) = old else { return Vec::new() };
    let fields = |claim: &Value| claim["spec"].as_object().cloned().unwrap_or_default();
    let (mut after, mut before) = (fields(new), fields(old));
    for field in ["resources", "volumeAttributesClassName"] {
        after.shift_remove(field);
        before.shift_remove(field);
    }
    for field in ["volumeName", "storageClassName"] {
        if !before.contains_key(field) {
            after.shift_remove(field);
        }
    }
    if after == before {
        return Vec::new();
    }
    let why = "spec is immutable after creation except resources.requests and volumeAttributesClassName for \
               bound claims";
    vec![Cause::forbidden("spec", why)]
}

/// Only [`STATEFUL_SET_MUTABLE_FIELDS`] of a StatefulSet's spec may change.
pub(super) fn stateful_set(new: &Value, old: Option<&Value>) -> Vec<Cause> {
    let kept = |set: &Value| {
        let mut fields = set["spec"].as_object().cloned().unwrap_or_default();
        fields.retain(|name, _| !STATEFUL_SET_MUTABLE_FIELDS.contains(&name.as_str()));
        fields
    };
    if old.is_none_or(|old| kept(old) == kept(new)) {
        return Vec::new();
    }
    let why = "updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', \
               'updateStrategy', 'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and \
               'minReadySeconds' are forbidden";
    vec![Cause::forbidden("spec", why)]
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn fields(causes: &[Cause]) -> Vec<&str> {
        causes.iter().map(|cause| cause.field.as_str()).collect()
    }

    #[test]
    fn users_have_no_priorities_of_the_system() {
        let class = |name: &str, value: i64| json!({ "metadata": { "name": name }, "value": value });
        assert!(priority_class(&class("a", HIGHEST_USER_PRIORITY), None).is_empty());
        assert!(priority_class(&class("system-node-critical", 2_000_001_000), None).is_empty());
        let wrong = priority_class(&class("system-a", HIGHEST_USER_PRIORITY + 1), None);
        assert_eq!(fields(&wrong), ["metadata.name", "value"]);
        assert_eq!(fields(&priority_class(&class("a", 2), Some(&class("a", 1)))), ["value"]);
    }

    #[test]
    fn a_claim_gets_what_it_left_open_and_keeps_the_rest() {
        let claim_of = |spec: Value| json!({ "spec": spec });
        let old = claim_of(json!({ "accessModes": ["a"], "resources": { "requests": { "storage": "1" } } }));
        let found = json!({ "accessModes": ["a"], "volumeName": "v", "storageClassName": "s" });
        assert!(claim(&claim_of(found.clone()), Some(&old)).is_empty());
        let other = claim_of(json!({ "accessModes": ["a"], "volumeName": "w", "storageClassName": "s" }));
        assert_eq!(fields(&claim(&other, Some(&claim_of(found)))), ["spec"]);
    }
}
