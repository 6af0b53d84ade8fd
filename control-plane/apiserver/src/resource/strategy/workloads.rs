//! Validation of workload controllers: their selectors and pod templates.
//!
//! Upstream: `pkg/apis/apps/validation`.

use serde_json::Value;

use super::{immutable, jobs, pods};
use crate::error::Cause;
use crate::labels::LabelSelector;
use crate::object;

const TEMPLATE: &str = "spec.template.spec";
/// The restart policies allowed for pods that run to completion.
const ENDING: [&str; 2] = ["OnFailure", "Never"];

/// Validates a workload and its immutable selector.
pub(super) fn workload(object: &Value, old: Option<&Value>) -> Vec<Cause> {
    let mut causes = selector(object, old);
    causes.extend(validate_controller(object));
    causes
}

/// Validates a StatefulSet. Fewer fields are mutable, and its pods may mount volumes that the pod template does not
/// declare.
pub(super) fn stateful_set(set: &Value, old: Option<&Value>) -> Vec<Cause> {
    let mut causes = selector(set, None);
    causes.extend(replicas(set));
    causes.extend(immutable::stateful_set(set, old));
    causes
}

/// Validates a ReplicationController, whose selector is a label map.
pub(super) fn replication_controller(controller: &Value, _: Option<&Value>) -> Vec<Cause> {
    let spec = &controller["spec"];
    if !spec["template"].is_object() {
        return vec![Cause::required("spec.template", "")];
    }
    let labels = &spec["template"]["metadata"]["labels"];
    let mut selected = spec["selector"].as_object().into_iter().flatten();
    let mut causes = Vec::new();
    if !selected.all(|(label, value)| &labels[label.as_str()] == value) {
        let why = "`selector` does not match template `labels`";
        causes.push(Cause::invalid("spec.template.metadata.labels", labels, why));
    }
    causes.extend(validate_controller(controller));
    causes
}

/// Validates a Job.
pub(super) fn job(job: &Value, old: Option<&Value>) -> Vec<Cause> {
    let mut causes = jobs::validate(job, old);
    causes.extend(pods::specification(&job["spec"]["template"]["spec"], TEMPLATE));
    causes
}

/// Validates a CronJob.
pub(super) fn cron_job(job: &Value, _: Option<&Value>) -> Vec<Cause> {
    let mut causes = Vec::new();
    if object::text(job, "spec.schedule").is_empty() {
        causes.push(Cause::required("spec.schedule", ""));
    }
    let policy = object::text(job, "spec.concurrencyPolicy");
    let known = ["Allow", "Forbid", "Replace"];
    if !known.contains(&policy) {
        causes.push(Cause::unsupported("spec.concurrencyPolicy", policy, &known));
    }
    let field_path = "spec.jobTemplate.spec.template.spec";
    let spec = &job["spec"]["jobTemplate"]["spec"]["template"]["spec"];
    causes.extend(pods::specification(spec, field_path));
    let policy = object::text(spec, "restartPolicy");
    if !ENDING.contains(&policy) {
        causes.push(Cause::unsupported(format!("{field_path}.restartPolicy"), policy, &ENDING));
    }
    causes
}

/// Validates that `replicas` is not negative.
pub(crate) fn replicas(object: &Value) -> Vec<Cause> {
    let count = &object["spec"]["replicas"];
    let is_none = count.as_i64().is_some_and(|count| count < 0);
    let why = "must be greater than or equal to 0";
    is_none.then(|| Cause::invalid("spec.replicas", count, why)).into_iter().collect()
}

/// Validates a workload whose pods must have the restart policy `Always`.
fn validate_controller(object: &Value) -> Vec<Cause> {
    let mut causes = replicas(object);
    let spec = &object["spec"]["template"]["spec"];
    causes.extend(pods::specification(spec, TEMPLATE));
    let policy = object::text(spec, "restartPolicy");
    if ENDING.contains(&policy) {
        causes.push(Cause::unsupported(format!("{TEMPLATE}.restartPolicy"), policy, &["Always"]));
    }
    causes
}

fn selector(object: &Value, old: Option<&Value>) -> Vec<Cause> {
    let selector = &object["spec"]["selector"];
    if !selector.is_object() {
        return vec![Cause::required("spec.selector", "")];
    }
    let mut causes = Vec::new();
    let labels = &object["spec"]["template"]["metadata"]["labels"];
    let finds = LabelSelector::from_object(selector)
        .is_ok_and(|selector| selector.matches(|key| labels.get(key).and_then(Value::as_str)));
    let is_empty = ["matchLabels", "matchExpressions"].iter().all(|part| match &selector[*part] {
        Value::Object(fields) => fields.is_empty(),
        Value::Array(items) => items.is_empty(),
        _ => true,
    });
    if is_empty {
        let why = "empty selector is invalid for deployment";
        causes.push(Cause::invalid("spec.selector", selector, why));
    } else if !finds {
        let why = "`selector` does not match template `labels`";
        causes.push(Cause::invalid("spec.template.metadata.labels", labels, why));
    }
    causes.extend(immutable::fixed(object, old, &["spec.selector"]));
    causes
}
