//! Validation of pods and pod templates.
//!
//! Upstream: `pkg/apis/core/validation`.

use std::collections::{HashMap, HashSet};

use serde_json::Value;
use skiff_schema::Quantity;

use super::Names;
use crate::error::Cause;
use crate::object;

const CONTAINERS: [&str; 3] = ["containers", "initContainers", "ephemeralContainers"];
const POLICIES: [&str; 3] = ["Always", "OnFailure", "Never"];
/// The message for an invalid port.
pub(super) const PORT: &str = "must be between 1 and 65535, inclusive";
const SYSCTL_NAME: &str = "must have at most 253 characters and match regex \
                       ^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$";

/// The items of a list, with their indexes.
pub(super) fn items(list: &Value) -> impl Iterator<Item = (usize, &Value)> {
    list.as_array().into_iter().flatten().enumerate()
}

/// Whether a number is a valid port.
pub(super) fn is_port(number: &Value) -> bool {
    number.as_i64().is_some_and(|number| (1..=65_535).contains(&number))
}

/// Reports the items of a list whose name is invalid or a duplicate.
pub(super) fn named<'a>(list: &'a Value, field_path: &str, known: &mut HashSet<&'a str>) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (index, item) in items(list) {
        let (field, name) = (format!("{field_path}[{index}].name"), object::text(item, "name"));
        match Names::Label.problem(name) {
            _ if name.is_empty() => causes.push(Cause::required(field, "")),
            Some(problem) => causes.push(Cause::invalid(field, &name.into(), problem)),
            None if !known.insert(name) => causes.push(Cause::duplicate(field, name)),
            None => {}
        }
    }
    causes
}

/// Validates a Pod. Its spec is mostly immutable.
pub(super) fn pod(pod: &Value, old: Option<&Value>) -> Vec<Cause> {
    let mut causes = specification(&pod["spec"], "spec");
    causes.extend(old.into_iter().flat_map(|old| changes(&pod["spec"], &old["spec"])));
    causes
}

/// Validates a pod spec at a field path.
pub(super) fn specification(spec: &Value, field_path: &str) -> Vec<Cause> {
    let (mut volumes, mut containers) = (HashSet::new(), HashSet::new());
    let mut causes = named(&spec["volumes"], &format!("{field_path}.volumes"), &mut volumes);
    if items(&spec["containers"]).next().is_none() {
        causes.push(Cause::required(format!("{field_path}.containers"), ""));
    }
    for list in CONTAINERS {
        let field_path = format!("{field_path}.{list}");
        causes.extend(named(&spec[list], &field_path, &mut containers));
        for (index, container) in items(&spec[list]) {
            causes.extend(self::container(container, &format!("{field_path}[{index}]"), &volumes));
        }
    }
    causes.extend(negative(&spec["overhead"], &format!("{field_path}.overhead")));
    causes.extend(beyond_limits(&spec["resources"], field_path));
    let policy = object::text(spec, "restartPolicy");
    if !policy.is_empty() && !POLICIES.contains(&policy) {
        causes.push(Cause::unsupported(format!("{field_path}.restartPolicy"), policy, &POLICIES));
    }
    for (index, setting) in items(&spec["securityContext"]["sysctls"]) {
        let name = object::text(setting, "name");
        if !is_sysctl_name(name) {
            let field = format!("{field_path}.securityContext.sysctls[{index}].name");
            causes.push(Cause::invalid(field, &name.into(), SYSCTL_NAME));
        }
    }
    causes
}

/// Whether a name is a valid sysctl, such as `net.ipv4.ip_forward`.
fn is_sysctl_name(name: &str) -> bool {
    let is_end = |c: Option<char>| c.is_some_and(|c| c.is_ascii_lowercase() || c.is_ascii_digit());
    let is_inner = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '-' | '_');
    name.len() <= 253
        && name.split(['.', '/']).all(|part| {
            part.chars().all(is_inner) && is_end(part.chars().next()) && is_end(part.chars().last())
        })
}

fn container(container: &Value, field_path: &str, volumes: &HashSet<&str>) -> Vec<Cause> {
    let mut causes = Vec::new();
    if object::text(container, "image").is_empty() {
        causes.push(Cause::required(format!("{field_path}.image"), ""));
    }
    for (index, port) in items(&container["ports"]).filter(|(_, port)| !is_port(&port["containerPort"])) {
        let field = format!("{field_path}.ports[{index}].containerPort");
        causes.push(Cause::invalid(field, &port["containerPort"], PORT));
    }
    for (index, mount) in items(&container["volumeMounts"]) {
        let name = object::text(mount, "name");
        if !volumes.contains(name) {
            causes.push(Cause::not_found(format!("{field_path}.volumeMounts[{index}].name"), name));
        }
    }
    causes.extend(beyond_limits(&container["resources"], field_path));
    causes
}

fn nanos(amount: &Value) -> Option<i128> {
    amount.as_str()?.parse::<Quantity>().ok().map(|amount| amount.nanos())
}

/// A negative amount would offset the others in a quota.
fn negative(amounts: &Value, field_path: &str) -> Vec<Cause> {
    let amounts = amounts.as_object().into_iter().flatten();
    let negative = amounts.filter(|(_, amount)| nanos(amount).is_some_and(|nanos| nanos < 0));
    let why = "must be greater than or equal to 0";
    negative.map(|(name, amount)| Cause::invalid(format!("{field_path}[{name}]"), amount, why)).collect()
}

/// No request or limit is negative, and no request exceeds its limit.
fn beyond_limits(resources: &Value, field_path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    for side in ["limits", "requests"] {
        causes.extend(negative(&resources[side], &format!("{field_path}.resources.{side}")));
    }
    for (name, asked) in resources["requests"].as_object().into_iter().flatten() {
        let limit = &resources["limits"][name.as_str()];
        if nanos(asked).zip(nanos(limit)).is_some_and(|(asked, limit)| asked > limit) {
            let limit = limit.as_str().unwrap_or_default();
            let why = format!("must be less than or equal to {name} limit of {limit}");
            causes.push(Cause::invalid(format!("{field_path}.resources.requests"), asked, why));
        }
    }
    causes
}

/// Validates an update of a pod's spec.
fn changes(new: &Value, old: &Value) -> Vec<Cause> {
    let mut causes = Vec::new();
    // A pod with scheduling gates may narrow its node selection.
    let selected = |spec: &Value| spec["nodeSelector"].as_object().cloned().unwrap_or_default();
    let (wanted, before) = (selected(new), selected(old));
    let waits = items(&old["schedulingGates"]).next().is_some()
        && before.iter().all(|(label, value)| wanted.get(label) == Some(value));
    if frozen(new, waits) != frozen(old, waits) {
        causes.push(Cause::forbidden(
            "spec",
            "pod updates may not change fields other than `spec.containers[*].image`,\
             `spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to \
             existing tolerations),`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was \
             previously negative)",
        ));
    }
    let tolerated = |spec: &Value| -> Vec<Value> {
        let mut all = spec["tolerations"].as_array().cloned().unwrap_or_default();
        all.iter_mut()
            .filter_map(Value::as_object_mut)
            .for_each(|one| drop(one.shift_remove("tolerationSeconds")));
        all
    };
    let now: HashSet<Value> = tolerated(new).into_iter().collect();
    if !tolerated(old).iter().all(|one| now.contains(one)) {
        let why = "existing toleration can not be modified except its tolerationSeconds";
        causes.push(Cause::forbidden("spec.tolerations", why));
    }
    let gates: HashSet<&Value> = items(&old["schedulingGates"]).map(|(_, gate)| gate).collect();
    for (_, gate) in items(&new["schedulingGates"]).filter(|(_, gate)| !gates.contains(gate)) {
        let name = object::text(gate, "name");
        let why = format!("only deletion is allowed, but found new scheduling gate '{name}'");
        causes.push(Cause::forbidden("spec.schedulingGates", &why));
    }
    causes
}

/// A pod spec without its mutable fields. The rest changes only through subresources.
fn frozen(spec: &Value, waits: bool) -> Value {
    let mut spec = spec.clone();
    let Some(fields) = spec.as_object_mut() else { return spec };
    let open = ["activeDeadlineSeconds", "tolerations", "schedulingGates"];
    let placing = ["nodeSelector", "affinity"].iter().filter(|_| waits);
    open.iter().chain(placing).for_each(|field| drop(fields.shift_remove(*field)));
    for list in ["containers", "initContainers"] {
        for container in fields.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            container.as_object_mut().map(|container| container.shift_remove("image"));
        }
    }
    spec
}

/// Ephemeral containers may be added, never changed or removed.
pub(crate) fn validate_ephemeral_containers(pod: &Value, old: &Value) -> Vec<Cause> {
    let field = "spec.ephemeralContainers";
    let now: HashMap<&str, &Value> = items(&pod["spec"]["ephemeralContainers"])
        .map(|(_, container)| (object::text(container, "name"), container))
        .collect();
    let mut causes = specification(&pod["spec"], "spec");
    for (_, before) in items(&old["spec"]["ephemeralContainers"]) {
        let name = object::text(before, "name");
        let what = match now.get(name) {
            Some(now) if *now == before => continue,
            Some(_) => "changed",
            None => "removed",
        };
        let why = format!("existing ephemeral containers {name:?} may not be {what}\n");
        causes.push(Cause::forbidden(field, &why));
    }
    causes
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn told(causes: &[Cause]) -> Vec<String> {
        causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect()
    }

    #[test]
    fn all_errors_of_a_pod_are_reported_together() {
        let spec = json!({
            "restartPolicy": "Sometimes",
            "securityContext": { "sysctls": [{ "name": "net.core/a_b" }, { "name": "bar.." }] },
            "volumes": [{ "name": "v" }],
            "containers": [
                { "name": "a", "image": "i", "volumeMounts": [{ "name": "v" }, { "name": "w" }] },
                { "name": "a", "ports": [{ "containerPort": 0 }],
                  "resources": { "requests": { "cpu": "2" }, "limits": { "cpu": "1500m" } } },
            ],
        });
        let wrong = specification(&spec, "spec");
        let wrong = told(&wrong);
        let expected = [
            "spec.containers[1].name: Duplicate value: \"a\"",
            "spec.containers[0].volumeMounts[1].name: Not found: \"w\"",
            "spec.containers[1].image: Required value",
            "spec.containers[1].ports[0].containerPort: Invalid value: 0: must be between 1 and 65535, inclusive",
            "spec.containers[1].resources.requests: Invalid value: \"2\": must be less than or equal to cpu limit of 1500m",
            "spec.restartPolicy: Unsupported value: \"Sometimes\": supported values: \"Always\", \"OnFailure\", \"Never\"",
        ];
        assert_eq!(wrong[..6], expected);
        assert!(wrong[6].starts_with("spec.securityContext.sysctls[1].name: Invalid value: \"bar..\": must"));
        assert_eq!(wrong.len(), 7);
    }

    #[test]
    fn a_pod_keeps_what_it_is() {
        let old = json!({
            "containers": [{ "name": "a", "image": "i", "resources": { "requests": { "cpu": "1" } } }],
            "tolerations": [{ "key": "a", "tolerationSeconds": 3 }],
            "schedulingGates": [{ "name": "g" }],
        });
        let fields = |change: &dyn Fn(&mut Value)| {
            let mut new = old.clone();
            change(&mut new);
            changes(&new, &old).into_iter().map(|cause| cause.field).collect::<Vec<_>>()
        };
        let nothing: [&str; 0] = [];
        assert_eq!(fields(&|spec| spec["containers"][0]["image"] = "j".into()), nothing);
        assert_eq!(fields(&|spec| spec["tolerations"][0]["tolerationSeconds"] = 5.into()), nothing);
        assert_eq!(fields(&|spec| spec["nodeSelector"] = json!({ "a": "b" })), nothing, "it waits");
        assert_eq!(
            fields(&|spec| spec["containers"][0]["resources"]["requests"]["cpu"] = "2".into()),
            ["spec"]
        );
        assert_eq!(fields(&|spec| spec["tolerations"] = json!([])), ["spec.tolerations"]);
        assert_eq!(
            fields(&|spec| spec["schedulingGates"] = json!([{ "name": "h" }])),
            ["spec.schedulingGates"]
        );
    }
}
