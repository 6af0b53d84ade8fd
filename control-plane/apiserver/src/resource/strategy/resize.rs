//! What `pods/resize` may change. Upstream: `ValidatePodResize` in pkg/apis/core/validation.

use serde_json::Value;

use super::pods::{items, specification};
use super::qos_class;
use crate::error::Cause;

const RESIZABLE: [&str; 2] = ["cpu", "memory"];

/// Checks a pod of which only resources and resize policies differ from the one before.
pub(crate) fn validate_resize(pod: &Value, old: &Value) -> Vec<Cause> {
    if old["metadata"]["annotations"].get("kubernetes.io/config.mirror").is_some() {
        return vec![Cause::forbidden("[]", "static pods cannot be resized")];
    }
    let mut causes = specification(&pod["spec"], "spec");
    if qos_class(pod) != qos_class(old) {
        let why = "Pod QOS Class may not change as a result of resizing";
        causes.push(Cause::invalid("spec", &qos_class(old).into(), why));
    }
    for list in ["initContainers", "containers"] {
        for (index, container) in items(&pod["spec"][list]) {
            let before = &old["spec"][list][index]["resources"];
            causes.extend(resources(
                &container["resources"],
                before,
                &format!("spec.{list}[{index}].resources"),
            ));
            let restarts = |(_, policy): (usize, &Value)| policy["restartPolicy"] == "RestartContainer";
            let runs_once = list == "initContainers" && container["restartPolicy"] != "Always";
            if runs_once
                && container["resources"] != *before
                && items(&container["resizePolicy"]).any(restarts)
            {
                let why =
                    "non-sidecar init containers with a resize policy of RestartContainer cannot be resized";
                causes.push(Cause::forbidden(format!("spec.initContainers[{index}]"), why));
            }
        }
    }
    causes.extend(resources(&pod["spec"]["resources"], &old["spec"]["resources"], "spec.resources"));
    causes
}

fn resources(new: &Value, old: &Value, field: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    let mut changes_others = new["claims"] != old["claims"];
    for part in ["requests", "limits"] {
        let (new, old) = (&new[part], &old[part]);
        if RESIZABLE.iter().any(|name| new[name].is_null() && !old[name].is_null()) {
            let why = format!("resource {part} cannot be removed");
            causes.push(Cause::forbidden(format!("{field}.{part}"), &why));
        }
        let mut names =
            [new, old].into_iter().filter_map(Value::as_object).flat_map(|amounts| amounts.keys());
        changes_others |= names.any(|name| !RESIZABLE.contains(&name.as_str()) && new[name] != old[name]);
    }
    causes.extend(
        changes_others.then(|| Cause::forbidden("spec", "only cpu and memory resources are mutable")),
    );
    causes
}
