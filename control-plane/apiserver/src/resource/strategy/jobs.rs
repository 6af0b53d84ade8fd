//! Validation of Jobs.
//!
//! Upstream: `pkg/apis/batch/validation`.

use serde_json::Value;

use crate::error::Cause;
use crate::object;

/// Maximum `parallelism` of an Indexed Job.
const MAX_PARALLELISM: i64 = 100_000;
/// Above so many completions, `backoffLimitPerIndex` needs tighter limits, or the status would not fit.
const COMPLETIONS_SOFT_LIMIT: i64 = 100_000;
const MAX_FAILED_INDEXES: i64 = 100_000;
/// For `parallelism` and `maxFailedIndexes` above the soft limit.
const LIMIT_FOR_HIGH_COMPLETIONS: i64 = 10_000;
/// Of `podFailurePolicy` and of `successPolicy`.
const MAX_RULES: usize = 20;
/// The fields that require `completionMode: Indexed`.
const INDEXED_FIELDS: [&str; 3] = ["backoffLimitPerIndex", "maxFailedIndexes", "successPolicy"];
/// The immutable fields of a Job's spec.
const FROZEN: [&str; 6] =
    ["completionMode", "podFailurePolicy", "backoffLimitPerIndex", "managedBy", "successPolicy", "selector"];
/// The pod template fields that may change until a Job has started.
const MUTABLE_BEFORE_START: [&str; 4] = ["nodeSelector", "tolerations", "affinity", "schedulingGates"];

/// Validates a Job.
pub(super) fn validate(job: &Value, old: Option<&Value>) -> Vec<Cause> {
    let spec = &job["spec"];
    let mut causes = numbers(spec);
    causes.extend(validate_indexed(spec));
    // A Job that was stored beyond these limits can still be updated, and so finished and deleted.
    let before = old.map(|old| sizes(&old["spec"])).unwrap_or_default();
    let is_new =
        |cause: &Cause| !before.iter().any(|old| old.field == cause.field && old.message == cause.message);
    causes.extend(sizes(spec).into_iter().filter(is_new));
    causes.extend(restarts(spec));
    causes.extend(old.into_iter().flat_map(|old| changes(spec, old)));
    causes
}

fn is_indexed(spec: &Value) -> bool {
    spec["completionMode"] == "Indexed"
}

fn has(spec: &Value, field: &str) -> bool {
    !spec[field].is_null()
}

fn numbers(spec: &Value) -> Vec<Cause> {
    let fields = [
        "parallelism",
        "completions",
        "activeDeadlineSeconds",
        "backoffLimit",
        "ttlSecondsAfterFinished",
        "backoffLimitPerIndex",
        "maxFailedIndexes",
    ];
    let negative = fields.iter().filter(|field| spec[**field].as_i64().is_some_and(|number| number < 0));
    let why = "must be greater than or equal to 0";
    negative.map(|field| Cause::invalid(format!("spec.{field}"), &spec[*field], why)).collect()
}

/// Validates the fields that depend on Indexed completion mode.
fn validate_indexed(spec: &Value) -> Vec<Cause> {
    let mut causes = Vec::new();
    let mode = object::text(spec, "completionMode");
    if !["", "NonIndexed", "Indexed"].contains(&mode) {
        causes.push(Cause::unsupported("spec.completionMode", mode, &["Indexed", "NonIndexed"]));
    }
    if !is_indexed(spec) {
        let fields = INDEXED_FIELDS.iter().filter(|field| has(spec, field));
        let why = "requires indexed completion mode";
        causes.extend(fields.map(|field| Cause::invalid(format!("spec.{field}"), &spec[*field], why)));
        return causes;
    }
    let Some(completions) = spec["completions"].as_i64() else {
        causes.push(Cause::required("spec.completions", "when completion mode is Indexed"));
        return causes;
    };
    if spec["parallelism"].as_i64().is_some_and(|parallel| parallel > MAX_PARALLELISM) {
        let why = format!("must be less than or equal to {MAX_PARALLELISM} when completion mode is Indexed");
        causes.push(Cause::invalid("spec.parallelism", &spec["parallelism"], why));
    }
    if has(spec, "maxFailedIndexes") {
        if !has(spec, "backoffLimitPerIndex") {
            causes.push(Cause::required("spec.backoffLimitPerIndex", "when maxFailedIndexes is specified"));
        }
        if spec["maxFailedIndexes"].as_i64().is_some_and(|most| most > completions) {
            let why = "must be less than or equal to completions";
            causes.push(Cause::invalid("spec.maxFailedIndexes", &spec["maxFailedIndexes"], why));
        }
    }
    if has(spec, "successPolicy") && spec["successPolicy"]["rules"].as_array().is_none_or(Vec::is_empty) {
        let why = "at least one rules must be specified when the successPolicy is specified";
        causes.push(Cause::required("spec.successPolicy.rules", why));
    }
    causes
}

/// The limits that bound a Job's status and the work for each of its pods.
fn sizes(spec: &Value) -> Vec<Cause> {
    let above = |field: &str, limit: i64| spec[field].as_i64().is_some_and(|number| number > limit);
    let too_large = |field: &str, limit: i64, when: &str| {
        let why = format!("must be less than or equal to {limit}{when}");
        above(field, limit).then(|| Cause::invalid(format!("spec.{field}"), &spec[field], why))
    };
    let mut causes = Vec::from_iter(too_large("maxFailedIndexes", MAX_FAILED_INDEXES, ""));
    if has(spec, "backoffLimitPerIndex") && above("completions", COMPLETIONS_SOFT_LIMIT) {
        if !has(spec, "maxFailedIndexes") {
            let why = format!("must be specified when completions is above {COMPLETIONS_SOFT_LIMIT}");
            causes.push(Cause::required("spec.maxFailedIndexes", &why));
        }
        let when = format!(
            " when completions are above {COMPLETIONS_SOFT_LIMIT} and used with backoff limit per index"
        );
        for field in ["parallelism", "maxFailedIndexes"] {
            causes.extend(too_large(field, LIMIT_FOR_HIGH_COMPLETIONS, &when));
        }
    }
    for policy in ["podFailurePolicy", "successPolicy"] {
        let rules = spec[policy]["rules"].as_array().map_or(0, Vec::len);
        if rules > MAX_RULES {
            causes.push(Cause {
                reason: "FieldValueTooMany",
                message: format!("Too many: {rules}: must have at most {MAX_RULES} items"),
                field: format!("spec.{policy}.rules"),
            });
        }
    }
    causes
}

/// A Job's pods must terminate, and may not restart in place if a policy inspects their failures.
fn restarts(spec: &Value) -> Vec<Cause> {
    let field = "spec.template.spec.restartPolicy";
    let policy = object::text(spec, "template.spec.restartPolicy");
    if !["OnFailure", "Never"].contains(&policy) {
        return vec![Cause::unsupported(field, policy, &["OnFailure", "Never"])];
    }
    let looks = ["podFailurePolicy", "backoffLimitPerIndex"].into_iter().filter(|rule| has(spec, rule));
    let why = |rule| format!("only \"Never\" is supported when {rule} is specified");
    looks.filter(|_| policy != "Never").map(|rule| Cause::invalid(field, &policy.into(), why(rule))).collect()
}

/// Validates an update: most of the spec is immutable; `parallelism` is not.
fn changes(spec: &Value, old: &Value) -> Vec<Cause> {
    let before = &old["spec"];
    let invalid = |field: &str| Cause::invalid(format!("spec.{field}"), &spec[field], "field is immutable");
    let mut causes: Vec<Cause> =
        FROZEN.iter().filter(|field| spec[**field] != before[**field]).map(|field| invalid(field)).collect();
    let resized = is_indexed(spec) && spec["completions"] == spec["parallelism"];
    if spec["completions"] != before["completions"] && !resized {
        causes.push(invalid("completions"));
    }
    let not_begun = object::flag(old, "spec.suspend") && old["status"]["startTime"].is_null();
    if template(spec, not_begun) != template(before, not_begun) {
        causes.push(invalid("template"));
    }
    causes
}

/// The immutable part of the pod template.
fn template(spec: &Value, not_begun: bool) -> Value {
    let mut template = spec["template"].clone();
    if !not_begun {
        return template;
    }
    for (part, fields) in [("spec", &MUTABLE_BEFORE_START[..]), ("metadata", &["labels", "annotations"])] {
        if let Some(part) = template[part].as_object_mut() {
            fields.iter().for_each(|field| drop(part.shift_remove(*field)));
        }
    }
    template
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn job(spec: Value) -> Value {
        let template =
            json!({ "metadata": { "labels": { "a": "b" } }, "spec": { "restartPolicy": "Never" } });
        let mut job = json!({ "spec": { "template": template, "completions": 3, "parallelism": 2 } });
        for (field, value) in spec.as_object().into_iter().flatten() {
            job["spec"][field] = value.clone();
        }
        job
    }

    fn fields(causes: &[Cause]) -> Vec<&str> {
        causes.iter().map(|cause| cause.field.as_str()).collect()
    }

    #[test]
    fn per_index_fields_require_indexed_completion() {
        let none = |spec: Value| validate(&job(spec), None).is_empty();
        let by_place =
            json!({ "backoffLimitPerIndex": 1, "maxFailedIndexes": 3, "completionMode": "Indexed" });
        assert!(none(json!({})) && none(by_place));
        let wrong = validate(&job(json!({ "backoffLimitPerIndex": -1 })), None);
        assert_eq!(fields(&wrong), ["spec.backoffLimitPerIndex", "spec.backoffLimitPerIndex"]);
        let wrong = json!({ "maxFailedIndexes": 4, "completionMode": "Indexed", "successPolicy": {} });
        let wrong = validate(&job(wrong), None);
        assert_eq!(
            fields(&wrong),
            ["spec.backoffLimitPerIndex", "spec.maxFailedIndexes", "spec.successPolicy.rules"]
        );
    }

    #[test]
    fn high_completions_need_tighter_limits_unless_the_job_is_stored_already() {
        let huge = job(json!({
            "completionMode": "Indexed", "completions": 100_001, "parallelism": 10_001, "backoffLimitPerIndex": 1,
            "successPolicy": { "rules": vec![json!({ "succeededCount": 1 }); 21] },
        }));
        let wrong = ["spec.maxFailedIndexes", "spec.parallelism", "spec.successPolicy.rules"];
        assert_eq!(fields(&validate(&huge, None)), wrong);
        assert!(validate(&huge, Some(&huge)).is_empty());
    }

    #[test]
    fn a_job_stays_what_it_is() {
        let old = job(json!({ "suspend": true }));
        let changed = |field: &str, value: Value| {
            let mut new = old.clone();
            *new.pointer_mut(field).unwrap() = value;
            fields(&validate(&new, Some(&old))).join(",")
        };
        assert_eq!(changed("/spec/parallelism", 9.into()), "");
        assert_eq!(changed("/spec/completions", 9.into()), "spec.completions");
        assert_eq!(changed("/spec/template/metadata/labels", json!({ "c": "d" })), "", "it has not begun");
        let mut begun = old.clone();
        begun["status"] = json!({ "startTime": "2026-01-01T00:00:00Z" });
        let mut new = begun.clone();
        new["spec"]["template"]["metadata"]["labels"] = json!({ "c": "d" });
        assert_eq!(fields(&validate(&new, Some(&begun))), ["spec.template"]);
    }
}
