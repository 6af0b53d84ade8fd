//! Validation of HorizontalPodAutoscalers.
//!
//! Upstream: `pkg/apis/autoscaling/validation`.

use serde_json::Value;
use skiff_schema::Quantity;

use super::{SOURCES, source};
use crate::error::Cause;
use crate::object;
use crate::resource::Names;

/// Maximum policy period and stabilization window, in seconds.
const LONGEST: (i64, i64) = (1800, 3600);

/// How strictly an `apiVersion` is validated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Version {
    /// Not at all: the stored object predates the check.
    Any,
    /// It must parse.
    Some,
    /// It must name an API group.
    Grouped,
}

/// Validates a HorizontalPodAutoscaler.
pub(in super::super) fn validate(hpa: &Value, old: Option<&Value>) -> Vec<Cause> {
    let spec = &hpa["spec"];
    let (least, most) = (spec["minReplicas"].as_i64(), spec["maxReplicas"].as_i64().unwrap_or(0));
    let mut causes = Vec::new();
    if least.is_some_and(|least| least < 1) {
        let why = "must be greater than or equal to 1";
        causes.push(Cause::invalid("spec.minReplicas", &spec["minReplicas"], why));
    }
    if most < 1 {
        causes.push(Cause::invalid("spec.maxReplicas", &most.into(), "must be greater than 0"));
    }
    if least.is_some_and(|least| most < least) {
        let why = "must be greater than or equal to `minReplicas`";
        causes.push(Cause::invalid("spec.maxReplicas", &most.into(), why));
    }
    causes.extend(reference(&spec["scaleTargetRef"], "spec.scaleTargetRef", wanted(spec, old)));
    let described = |metric: &Value| wrong_version(&metric["object"]["describedObject"], Version::Some);
    let was_wrong =
        old.is_some_and(|old| items(&old["spec"]["metrics"]).iter().any(|m| described(m).is_some()));
    let version = if was_wrong { Version::Any } else { Version::Some };
    for (index, one) in items(&spec["metrics"]).iter().enumerate() {
        causes.extend(metric(one, &format!("spec.metrics[{index}]"), version));
    }
    for side in ["scaleUp", "scaleDown"] {
        if let Some(rules) = spec["behavior"].get(side).filter(|rules| !rules.is_null()) {
            causes.extend(behavior(rules, &format!("spec.behavior.{side}")));
        }
    }
    causes
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// ReplicationController is the only scalable kind in the core group.
fn wanted(spec: &Value, old: Option<&Value>) -> Version {
    let target = &spec["scaleTargetRef"];
    let before = old.map(|old| &old["spec"]["scaleTargetRef"]);
    let same = |before: &Value| ["kind", "apiVersion"].iter().all(|part| before[*part] == target[*part]);
    match before {
        Some(before) if same(before) => Version::Any,
        _ if target["kind"] == "ReplicationController" => Version::Some,
        _ => Version::Grouped,
    }
}

fn wrong_version(reference: &Value, wanted: Version) -> Option<String> {
    let text = object::text(reference, "apiVersion");
    let group = text.split_once('/').map_or("", |(group, _)| group);
    match wanted {
        Version::Any => None,
        _ if text.matches('/').count() > 1 => Some(format!("unexpected GroupVersion string: {text}")),
        Version::Grouped if group.is_empty() => Some("apiVersion must specify API group".to_owned()),
        _ => None,
    }
}

fn reference(reference: &Value, field: &str, version: Version) -> Vec<Cause> {
    let mut causes: Vec<Cause> =
        ["kind", "name"].iter().filter_map(|part| segment(reference, field, part, "")).collect();
    if let Some(problem) = wrong_version(reference, version) {
        causes.push(Cause::invalid(format!("{field}.apiVersion"), &reference["apiVersion"], problem));
    }
    causes
}

/// Validates a value that is used as a path segment.
fn segment(value: &Value, field: &str, part: &str, hint: &str) -> Option<Cause> {
    let (text, field) = (object::text(value, part), format!("{field}.{part}"));
    if text.is_empty() {
        return Some(Cause::required(field, hint));
    }
    Some(Cause::invalid(field, &text.into(), Names::Path.problem(text)?))
}

fn metric(metric: &Value, field: &str, version: Version) -> Vec<Cause> {
    let kind = object::text(metric, "type");
    let mut causes = Vec::new();
    let expected = source(metric);
    if kind.is_empty() {
        causes.push(Cause::required(format!("{field}.type"), "must specify a metric source type"));
    } else if expected.is_none() {
        causes.push(Cause::unsupported(format!("{field}.type"), kind, &SOURCES.map(|(kind, _)| kind)));
    }
    let populated = ["object", "external", "pods", "resource", "containerResource"];
    let populated: Vec<&str> = populated.into_iter().filter(|part| !metric[*part].is_null()).collect();
    if let Some(part) = populated.first() {
        causes.extend(validate_source(part, &metric[*part], &format!("{field}.{part}"), version));
    }
    if let Some(expected) = expected.filter(|expected| !populated.contains(expected)) {
        let why = "must populate information for the given metric source";
        causes.push(Cause::required(format!("{field}.{expected}"), why));
    }
    if populated.len() != 1 {
        let others = populated.iter().filter(|part| Some(**part) != expected);
        let why = "must populate the given metric source only";
        causes.extend(others.map(|part| Cause::forbidden(format!("{field}.{part}"), why)));
    }
    causes
}

/// Validates the source of a metric.
fn validate_source(part: &str, source: &Value, field: &str, version: Version) -> Vec<Cause> {
    let mut causes = Vec::new();
    if part == "object" {
        causes.extend(reference(&source["describedObject"], &format!("{field}.describedObject"), version));
    }
    if matches!(part, "resource" | "containerResource") {
        if object::text(source, "name").is_empty() {
            causes.push(Cause::required(format!("{field}.name"), "must specify a resource name"));
        }
    } else {
        let field = format!("{field}.metric");
        causes.extend(segment(&source["metric"], &field, "name", "must specify a metric name"));
    }
    if part == "containerResource" {
        let (name, field) = (object::text(source, "container"), format!("{field}.container"));
        match Names::Label.problem(name) {
            _ if name.is_empty() => causes.push(Cause::required(field, "must specify a container")),
            Some(problem) => causes.push(Cause::invalid(field, &name.into(), problem)),
            None => {}
        }
    }
    causes.extend(target(&source["target"], &format!("{field}.target")));
    causes.extend(one_target(part, &source["target"], &format!("{field}.target")));
    causes
}

fn target(target: &Value, field: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    let kind = object::text(target, "type");
    if kind.is_empty() {
        causes.push(Cause::required(format!("{field}.type"), "must specify a metric target type"));
    } else if !["Utilization", "Value", "AverageValue"].contains(&kind) {
        let why = "must be either Utilization, Value, or AverageValue";
        causes.push(Cause::invalid(format!("{field}.type"), &kind.into(), why));
    }
    for part in ["value", "averageValue"] {
        if !target[part].is_null() && nanos(&target[part]).is_none_or(|nanos| nanos <= 0) {
            causes.push(Cause::invalid(format!("{field}.{part}"), &target[part], "must be positive"));
        }
    }
    let share = &target["averageUtilization"];
    if share.as_i64().is_some_and(|share| share < 1) {
        causes.push(Cause::invalid(format!("{field}.averageUtilization"), share, "must be greater than 0"));
    }
    causes
}

/// A quantity in nano-units.
fn nanos(amount: &Value) -> Option<i128> {
    Some(amount.as_str()?.parse::<Quantity>().ok()?.nanos())
}

/// A target value must be set, and for most source types only one.
fn one_target(part: &str, target: &Value, field: &str) -> Option<Cause> {
    let has = |part: &str| !target[part].is_null();
    let average = has("averageValue");
    let (other, missing, needs, both) = match part {
        "pods" => (average, "averageValue", "must specify a positive target averageValue", None),
        "object" => (has("value"), "averageValue", "must set either a target value or averageValue", None),
        "external" => (
            has("value"),
            "averageValue",
            "must set either a target value for metric or a per-pod target",
            Some(("value", "may not set both a target value for metric and a per-pod target")),
        ),
        _ => (
            has("averageUtilization"),
            "averageUtilization",
            "must set either a target raw value or a target utilization",
            Some(("averageValue", "may not set both a target raw value and a target utilization")),
        ),
    };
    match (average, other, both) {
        (false, false, _) => Some(Cause::required(format!("{field}.{missing}"), needs)),
        (true, true, Some((part, why))) => Some(Cause::forbidden(format!("{field}.{part}"), why)),
        _ => None,
    }
}

/// Validates the scale-up or scale-down rules.
fn behavior(rules: &Value, field: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    let window = &rules["stabilizationWindowSeconds"];
    let problem = match window.as_i64() {
        Some(..0) => Some("must be greater than or equal to zero".to_owned()),
        Some(seconds) if seconds > LONGEST.1 => Some(format!("must be less than or equal to {}", LONGEST.1)),
        _ => None,
    };
    causes.extend(
        problem.map(|why| Cause::invalid(format!("{field}.stabilizationWindowSeconds"), window, why)),
    );
    let (select, known) = (object::text(rules, "selectPolicy"), ["Disabled", "Max", "Min"]);
    if !rules["selectPolicy"].is_null() && !known.contains(&select) {
        causes.push(Cause::unsupported(format!("{field}.selectPolicy"), select, &known));
    }
    if items(&rules["policies"]).is_empty() {
        causes.push(Cause::required(format!("{field}.policies"), "must specify at least one Policy"));
    }
    for (index, one) in items(&rules["policies"]).iter().enumerate() {
        causes.extend(policy(one, &format!("{field}.policies[{index}]")));
    }
    let tolerance = &rules["tolerance"];
    if !tolerance.is_null() && nanos(tolerance).is_none_or(|nanos| nanos < 0) {
        let why = "must be greater than or equal to 0";
        causes.push(Cause::invalid(format!("{field}.tolerance"), tolerance, why));
    }
    causes
}

fn policy(policy: &Value, field: &str) -> Vec<Cause> {
    let (kind, known) = (object::text(policy, "type"), ["Percent", "Pods"]);
    let mut causes = Vec::new();
    if !known.contains(&kind) {
        causes.push(Cause::unsupported(format!("{field}.type"), kind, &known));
    }
    for part in ["value", "periodSeconds"] {
        if policy[part].as_i64().unwrap_or(0) < 1 {
            causes.push(Cause::invalid(
                format!("{field}.{part}"),
                &policy[part],
                "must be greater than zero",
            ));
        }
    }
    let period = &policy["periodSeconds"];
    if period.as_i64().is_some_and(|seconds| seconds > LONGEST.0) {
        let why = format!("must be less than or equal to {}", LONGEST.0);
        causes.push(Cause::invalid(format!("{field}.periodSeconds"), period, why));
    }
    causes
}

#[cfg(test)]
mod tests;
