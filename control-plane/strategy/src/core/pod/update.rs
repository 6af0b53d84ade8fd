//! What an update may change in a pod's spec, directly or through `ephemeralcontainers`.
//!
//! Upstream: `ValidatePodUpdate` and `ValidatePodEphemeralContainersUpdate` in `pkg/apis/core/validation`.

use std::collections::{HashMap, HashSet};

use serde::Serialize;
use serde_json::Value;
use skiff_kube::core::{Affinity, NodeSelectorTerm, Pod, PodSpec, Toleration};

use super::{annotations, containers, quantities, spec_of, validate_pod};
use crate::prelude::*;

/// How upstream prints the path of an error about the whole pod.
pub(super) const NO_PATH: &str = "[]";

const IMMUTABLE: &str = "pod updates may not change fields other than `spec.containers[*].image`,\
    `spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing \
    tolerations),`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)";
const REQUIRED_TERMS: &str =
    "spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms";

/// Validates the changes to a spec.
pub(super) fn validate(new: &PodSpec, old: &PodSpec, errors: &mut ErrorList) {
    if new == old {
        return;
    }
    let added_or_removed = "pod updates may not add or remove containers";
    if new.containers.len() != old.containers.len() {
        return errors.forbidden("spec.containers", added_or_removed);
    }
    if new.init_containers.items().len() != old.init_containers.items().len() {
        return errors.forbidden("spec.initContainers", added_or_removed);
    }
    let deadline = "spec.activeDeadlineSeconds";
    match (new.active_deadline_seconds, old.active_deadline_seconds) {
        (Some(new), _) if new < 0 || new > i32::MAX.into() => {
            return errors.invalid_each(deadline, new, validation::in_range(new, 0, i32::MAX.into()));
        }
        (Some(new), Some(old)) if new > old => {
            return errors.invalid(deadline, new, "must be less than or equal to previous value");
        }
        (None, Some(_)) => {
            errors.invalid(deadline, (), "must not update from a positive integer to nil value")
        }
        _ => {}
    }
    let tolerations: HashSet<_> = new.tolerations.items().iter().map(identity).collect();
    if !old.tolerations.items().iter().all(|old| tolerations.contains(&identity(old))) {
        errors.forbidden(
            "spec.tolerations",
            "existing toleration can not be modified except its tolerationSeconds",
        );
    }
    let gates: HashSet<_> = old.scheduling_gates.items().iter().map(|gate| &gate.name).collect();
    for (path, gate) in Path::new("spec").items("schedulingGates", &new.scheduling_gates) {
        if !gates.contains(&gate.name) {
            let detail = format!("only deletion is allowed, but found new scheduling gate '{}'", gate.name);
            errors.forbidden(path.child("name"), detail);
        }
    }
    let is_gated = !gates.is_empty();
    if is_gated {
        validate_narrowed(new, old, errors);
    }
    let [new, old] = [new, old].map(|spec| immutable_part(spec, is_gated));
    if new != old {
        errors.forbidden("spec", format!("{IMMUTABLE}\n{}", difference(&new, &old, Path::new("spec"))));
    }
}

/// A toleration without its `tolerationSeconds`.
fn identity(toleration: &Toleration) -> [&str; 4] {
    [&toleration.key, &toleration.operator, &toleration.value, &toleration.effect].map(|field| field.text())
}

fn immutable_part(spec: &PodSpec, is_gated: bool) -> PodSpec {
    let mut spec =
        PodSpec { active_deadline_seconds: None, tolerations: None, scheduling_gates: None, ..spec.clone() };
    containers::declared_mut(&mut spec).for_each(|container| container.image = None);
    if is_gated {
        spec.node_selector = None;
        let rest = spec.affinity.map(|affinity| Affinity { node_affinity: None, ..affinity });
        spec.affinity = rest.filter(|rest| *rest != Affinity::default());
    }
    quantities::normalize(&mut spec);
    spec
}

/// Until its scheduling gates are gone, a pod may narrow its choice of nodes.
fn validate_narrowed(new: &PodSpec, old: &PodSpec, errors: &mut ErrorList) {
    let selected = |key| new.node_selector.as_ref()?.get(key);
    if old.node_selector.iter().flatten().any(|(key, value)| selected(key) != Some(value)) {
        let detail = "only additions to spec.nodeSelector are allowed (no mutations or deletions)";
        errors.invalid("spec.nodeSelector", &new.node_selector, detail);
    }
    let (new, old) = (required_terms(new), required_terms(old));
    if !old.is_empty() && old.len() != new.len() {
        let detail = "no additions/deletions to non-empty NodeSelectorTerms list are allowed";
        return errors.invalid(REQUIRED_TERMS, new, detail);
    }
    for (index, (new, old)) in new.iter().zip(old).enumerate() {
        // An empty term matches no node, so any requirement would widen it.
        let is_narrower = (*old != NodeSelectorTerm::default() || new == old)
            && new.match_expressions.items().starts_with(old.match_expressions.items())
            && new.match_fields.items().starts_with(old.match_fields.items());
        if !is_narrower {
            let detail = "only additions are allowed (no mutations or deletions)";
            errors.invalid(Path::new(REQUIRED_TERMS).index(index), new, detail);
        }
    }
}

fn required_terms(spec: &PodSpec) -> &[NodeSelectorTerm] {
    let affinity = spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
    let required =
        affinity.and_then(|nodes| nodes.required_during_scheduling_ignored_during_execution.as_ref());
    required.map_or(&[], |selector| &selector.node_selector_terms)
}

/// Names the first field that differs. Upstream prints a diff, which would show the values of variables.
fn difference<T: Serialize>(new: &T, old: &T, mut path: Path) -> String {
    let [new, old] = [new, old].map(|value| serde_json::to_value(value).unwrap_or_default());
    let mut pair = (&new, &old);
    loop {
        let inner = match pair {
            (Value::Object(a), Value::Object(b)) => {
                let name = a.keys().chain(b.keys()).find(|name| a.get(*name) != b.get(*name));
                name.map(|name| (path.child(name), (&pair.0[name], &pair.1[name])))
            }
            (Value::Array(a), Value::Array(b)) if a.len() == b.len() => {
                let item = a.iter().zip(b).enumerate().find(|(_, (a, b))| a != b);
                item.map(|(index, pair)| (path.index(index), pair))
            }
            _ => None,
        };
        match inner {
            Some(inner) => (path, pair) = inner,
            None => return format!("changed: {path}"),
        }
    }
}

/// Ephemeral containers may be added, never changed or removed.
pub(super) fn validate_ephemeral_containers(pod: &Pod, old: &Pod, errors: &mut ErrorList) {
    validate_pod(pod, errors);
    // The rules below must not fire for the unchanged pod, or they would be ratcheted.
    if pod.spec == old.spec {
        return;
    }
    if annotations::is_mirror(&old.metadata) {
        return errors.forbidden(NO_PATH, "static pods do not support ephemeral containers");
    }
    let containers = Path::new("spec").items("ephemeralContainers", &spec_of(pod).ephemeral_containers);
    let by_name: HashMap<_, _> =
        containers.map(|(path, container)| (&container.name, (path, container))).collect();
    for old in spec_of(old).ephemeral_containers.items() {
        let what = match by_name.get(&old.name) {
            None => "removed\n".to_owned(),
            Some((_, new)) if *new == old => continue,
            Some((path, new)) => format!("changed\n{}", difference(*new, old, path.clone())),
        };
        let detail = format!("existing ephemeral containers {:?} may not be {what}", old.name);
        errors.forbidden("spec.ephemeralContainers", detail);
    }
}
