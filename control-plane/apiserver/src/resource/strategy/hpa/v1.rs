//! Conversion of `autoscaling/v1`, which has a field only for CPU utilization. Everything else round-trips through
//! upstream's annotations.
//!
//! Upstream: `pkg/apis/autoscaling/v1/conversion.go`.

use serde_json::{Map, Value, json};

use super::super::Conversion;
use crate::error::{Cause, Result};
use crate::object;
use crate::scheme::{normalize, schema};

const METRICS: &str = "autoscaling.alpha.kubernetes.io/metrics";
const BEHAVIOR: &str = "autoscaling.alpha.kubernetes.io/behavior";
/// These two are parts of the status.
const CURRENT: &str = "autoscaling.alpha.kubernetes.io/current-metrics";
const CONDITIONS: &str = "autoscaling.alpha.kubernetes.io/conditions";

/// The metric source types, and the field of each.
const SOURCES: [(&str, &str); 5] = [
    ("ContainerResource", "containerResource"),
    ("External", "external"),
    ("Object", "object"),
    ("Pods", "pods"),
    ("Resource", "resource"),
];

/// Converts between `autoscaling/v1` and the storage version.
pub(in super::super) const CONVERSION: Conversion = Conversion {
    to_stored: |hpa| {
        // An object that fails to convert was already rejected by validation.
        if let Ok(newer) = newer(hpa.clone()) {
            *hpa = newer;
        }
    },
    to_served: to_v1,
};

/// Sets the defaults of an `autoscaling/v1` HorizontalPodAutoscaler.
pub(in super::super) fn set_defaults(hpa: &mut Value) {
    if let Some(spec) = hpa.get_mut("spec").and_then(Value::as_object_mut) {
        spec.entry("minReplicas").or_insert(1.into());
    }
}

/// The source field of a MetricSpec or MetricStatus.
fn source(metric: &Value) -> Option<&'static str> {
    SOURCES.iter().find(|(kind, _)| metric["type"] == *kind).map(|(_, field)| *field)
}

/// The Resource metric for a target CPU utilization.
fn cpu_metric(share: Value) -> Value {
    json!({
        "type": "Resource",
        "resource": { "name": "cpu", "target": { "type": "Utilization", "averageUtilization": share } },
    })
}

/// Converts to `autoscaling/v2`.
fn newer(mut hpa: Value) -> Result<Value> {
    to_v2(&mut hpa);
    // The content of the annotations has not been checked against a schema yet.
    normalize(hpa, schema("autoscaling", "v2", "HorizontalPodAutoscaler")?)
}

/// Validates an `autoscaling/v1` HorizontalPodAutoscaler.
pub(in super::super) fn validate(hpa: &Value, old: Option<&Value>) -> Vec<Cause> {
    let old = old.and_then(|old| newer(old.clone()).ok());
    match newer(hpa.clone()) {
        Ok(hpa) => super::validate(&hpa, old.as_ref()),
        Err(problem) => {
            vec![Cause::invalid("metadata.annotations", &hpa["metadata"]["annotations"], problem)]
        }
    }
}

/// Preserves the annotations that hold status, whatever the client writes.
pub(in super::super) fn keep_status(new: &mut Value, old: &Value) {
    keep([CURRENT, CONDITIONS], new, old);
}

/// Preserves the annotations that hold spec, on a status update.
pub(in super::super) fn keep_spec(new: &mut Value, old: &Value) {
    keep([METRICS, BEHAVIOR], new, old);
}

fn keep(annotations: [&str; 2], new: &mut Value, old: &Value) {
    for name in annotations {
        if let Some(known) = old["metadata"]["annotations"].get(name) {
            new["metadata"]["annotations"][name] = known.clone();
        } else if let Some(notes) = new["metadata"].get_mut("annotations").and_then(Value::as_object_mut) {
            notes.shift_remove(name);
        }
    }
}

fn to_v2(hpa: &mut Value) {
    let share = remove(hpa, "spec", "targetCPUUtilizationPercentage");
    let mut metrics = Vec::new();
    if let Some(Value::Array(others)) = noted(hpa, METRICS) {
        metrics.extend(others.iter().map(|metric| renamed(metric, "target", false)));
    }
    metrics.extend(share.map(cpu_metric));
    if !metrics.is_empty() {
        hpa["spec"]["metrics"] = metrics.into();
    }
    if let Some(behavior) = noted(hpa, BEHAVIOR) {
        hpa["spec"]["behavior"] = begun(behavior, |letter| letter.to_ascii_lowercase());
    }
    let share = remove(hpa, "status", "currentCPUUtilizationPercentage");
    match (noted(hpa, CURRENT), share) {
        (Some(Value::Array(known)), _) => {
            let known = known.iter().map(|metric| renamed(metric, "current", false));
            hpa["status"]["currentMetrics"] = known.collect();
        }
        (_, Some(share)) => {
            let current = json!({ "name": "cpu", "current": { "averageUtilization": share } });
            hpa["status"]["currentMetrics"] = json!([{ "type": "Resource", "resource": current }]);
        }
        _ => {}
    }
    if let Some(conditions) = noted(hpa, CONDITIONS) {
        hpa["status"]["conditions"] = conditions;
    }
    super::set_defaults(hpa);
}

fn to_v1(hpa: &mut Value) {
    let share = |metric: &Value, part: &str| {
        let is_processor = metric["type"] == "Resource" && metric["resource"]["name"] == "cpu";
        Some(metric["resource"][part]["averageUtilization"].clone())
            .filter(|share| is_processor && !share.is_null())
    };
    let mut notes = Vec::new();
    if let Some(Value::Array(mut metrics)) = remove(hpa, "spec", "metrics") {
        let found =
            metrics.iter().enumerate().find_map(|(place, metric)| Some((place, share(metric, "target")?)));
        if let Some((place, share)) = found {
            metrics.remove(place);
            hpa["spec"]["targetCPUUtilizationPercentage"] = share;
        }
        if !metrics.is_empty() {
            notes.push((METRICS, metrics.iter().map(|metric| renamed(metric, "target", true)).collect()));
        }
    }
    if let Some(behavior) = remove(hpa, "spec", "behavior") {
        notes.push((BEHAVIOR, begun(behavior, |letter| letter.to_ascii_uppercase())));
    }
    if let Some(Value::Array(metrics)) = remove(hpa, "status", "currentMetrics") {
        if let Some(share) = metrics.iter().find_map(|metric| share(metric, "current")) {
            hpa["status"]["currentCPUUtilizationPercentage"] = share;
        }
        if !metrics.is_empty() {
            notes.push((CURRENT, metrics.iter().map(|metric| renamed(metric, "current", true)).collect()));
        }
    }
    // Unlike `autoscaling/v2`, this version does not omit a zero.
    if let Some(status) = hpa.get_mut("status").and_then(Value::as_object_mut) {
        status.entry("currentReplicas").or_insert(0.into());
    }
    notes.extend(remove(hpa, "status", "conditions").map(|conditions| (CONDITIONS, conditions)));
    for (name, note) in notes {
        hpa["metadata"]["annotations"][name] = note.to_string().into();
    }
}

/// Converts a MetricSpec or MetricStatus to the other version. `part` is the v2 field that holds its values.
fn renamed(metric: &Value, part: &str, older: bool) -> Value {
    let mut renamed = json!({ "type": metric["type"] });
    let Some(source) = source(metric) else { return renamed };
    for (now, before) in names(source, part) {
        let (from, to) = if older { (now, before) } else { (before, now) };
        let Some(value) = object::at(&metric[source], &from).filter(|value| !value.is_null()) else {
            continue;
        };
        match to.split_once('.') {
            Some((outer, inner)) => renamed[source][outer][inner] = value.clone(),
            None => renamed[source][&to] = value.clone(),
        }
    }
    if !older && part == "target" {
        let target = &mut renamed[source]["target"];
        let is = |field: &str| !target[field].is_null();
        target["type"] = match (is("averageUtilization"), is("averageValue")) {
            (true, _) => "Utilization",
            (_, true) => "AverageValue",
            _ => "Value",
        }
        .into();
    }
    renamed
}

/// The v2 path and the v1 name of each field.
fn names(source: &str, part: &str) -> Vec<(String, String)> {
    let selector = if source == "external" { "metricSelector" } else { "selector" };
    let average = if source == "object" { "averageValue".to_owned() } else { format!("{part}AverageValue") };
    let words = [
        ("name", "name"),
        ("container", "container"),
        ("describedObject", "target"),
        ("metric.name", "metricName"),
        ("metric.selector", selector),
    ];
    let numbers = [
        ("averageValue", average),
        ("averageUtilization", format!("{part}AverageUtilization")),
        ("value", format!("{part}Value")),
    ];
    let words = words.into_iter().map(|(now, before)| (now.to_owned(), before.to_owned()));
    words.chain(numbers.into_iter().map(|(now, before)| (format!("{part}.{now}"), before))).collect()
}

/// Changes the case of the first letter of every key.
fn begun(value: Value, letter: fn(char) -> char) -> Value {
    let name = |name: String| {
        let mut letters = name.chars();
        letters.next().map(letter).into_iter().chain(letters).collect::<String>()
    };
    match value {
        Value::Object(fields) => {
            fields.into_iter().map(|(field, value)| (name(field), begun(value, letter))).collect()
        }
        Value::Array(items) => items.into_iter().map(|item| begun(item, letter)).collect(),
        other => other,
    }
}

/// Removes an annotation and parses its JSON.
fn noted(hpa: &mut Value, name: &str) -> Option<Value> {
    let metadata = hpa.get_mut("metadata")?.as_object_mut()?;
    let notes = metadata.get_mut("annotations")?.as_object_mut()?;
    let note = notes.shift_remove(name)?;
    if notes.is_empty() {
        metadata.shift_remove("annotations");
    }
    serde_json::from_str(note.as_str()?).ok()
}

fn remove(value: &mut Value, part: &str, field: &str) -> Option<Value> {
    let part = value.get_mut(part).and_then(Value::as_object_mut);
    part.and_then(|part: &mut Map<_, _>| part.shift_remove(field)).filter(|value| !value.is_null())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kept() -> Value {
        let service = json!({ "kind": "Service", "name": "web", "apiVersion": "v1" });
        let kept = json!({
            "metadata": { "name": "a" },
            "spec": {
                "maxReplicas": 3,
                "scaleTargetRef": { "apiVersion": "apps/v1", "kind": "Deployment", "name": "web" },
                "metrics": [
                    { "type": "Pods", "pods": {
                        "metric": { "name": "hits" }, "target": { "type": "AverageValue", "averageValue": "5" } } },
                    { "type": "Object", "object": {
                        "describedObject": service, "metric": { "name": "hits" },
                        "target": { "type": "Value", "value": "7" } } },
                    cpu_metric(50.into()),
                ],
                "behavior": { "scaleDown": { "stabilizationWindowSeconds": 9 } },
            },
            "status": {
                "currentReplicas": 2, "desiredReplicas": 2,
                "currentMetrics": [{ "type": "Resource", "resource": {
                    "name": "cpu", "current": { "averageUtilization": 40, "averageValue": "20m" } } }],
                "conditions": [{ "type": "AbleToScale", "status": "True" }],
            },
        });
        newer(kept).unwrap()
    }

    #[test]
    fn what_version_1_cannot_say_survives_it() {
        let mut hpa = kept();
        to_v1(&mut hpa);
        assert_eq!(hpa["spec"]["targetCPUUtilizationPercentage"], 50);
        assert_eq!(hpa["status"]["currentCPUUtilizationPercentage"], 40);
        assert!(hpa["spec"].get("behavior").is_none() && hpa["status"].get("conditions").is_none());
        let notes = &hpa["metadata"]["annotations"];
        let metrics: Value = serde_json::from_str(notes[METRICS].as_str().unwrap()).unwrap();
        assert_eq!(
            metrics[0],
            json!({ "type": "Pods", "pods": { "metricName": "hits", "targetAverageValue": "5" } })
        );
        assert!(notes[BEHAVIOR].as_str().unwrap().contains(r#""ScaleDown":{"StabilizationWindowSeconds":9"#));
        assert_eq!(newer(hpa).unwrap(), kept());
    }

    #[test]
    fn the_processor_counts_where_nothing_else_is_said() {
        let spec = newer(json!({ "spec": { "maxReplicas": 3 } })).unwrap()["spec"].take();
        assert_eq!(spec["metrics"], json!([cpu_metric(80.into())]));
    }

    #[test]
    fn annotations_are_read_with_care() {
        let with =
            |name: &str, note: &str| json!({ "metadata": { "annotations": { name: note } }, "spec": {} });
        for wrong in [r#"{"ScaleUp":5}"#, r#"{"ScaleUp":{"Policies":[{"Value":"x"}]}}"#] {
            assert_eq!(validate(&with(BEHAVIOR, wrong), None)[0].field, "metadata.annotations", "{wrong}");
        }
        assert!(newer(with(METRICS, "[[]]")).is_ok_and(|hpa| !validate(&hpa, None).is_empty()));
        let (mut new, old) = (with(CONDITIONS, "[]"), with(CURRENT, "[1]"));
        keep_status(&mut new, &old);
        assert_eq!(new["metadata"], old["metadata"], "the status is not theirs to write");
    }
}
