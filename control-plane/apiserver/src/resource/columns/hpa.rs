//! Printer columns of HorizontalPodAutoscalers.

use serde_json::Value;

use super::{Cell, Column, NAME, OLD, made, number, text};
use crate::object;

/// Metrics shown; the rest are only counted.
const PRINTED: usize = 2;
const UNKNOWN: &str = "<unknown>";

/// The columns of HorizontalPodAutoscalers.
pub const SCALER: &[Column] = &[
    NAME,
    made("Reference", |v| {
        let target = |part| object::text(v, part);
        format!("{}/{}", target("spec.scaleTargetRef.kind"), target("spec.scaleTargetRef.name"))
    }),
    made("Targets", targets),
    Column::new("MinPods", Cell::Text("spec.minReplicas", "<unset>")),
    number("MaxPods", "spec.maxReplicas").declared("string"),
    number("Replicas", "status.currentReplicas").declared("string"),
    OLD,
];

fn targets(scaler: &Value) -> String {
    let (metrics, known) =
        (text::items(scaler, "spec.metrics"), text::items(scaler, "status.currentMetrics"));
    if metrics.is_empty() {
        return text::NONE.to_owned();
    }
    let metrics = metrics.iter().enumerate();
    let mut described: Vec<String> =
        metrics.map(|(index, metric)| target(metric, known.get(index).unwrap_or(&Value::Null))).collect();
    let more = described.len().saturating_sub(PRINTED);
    described.truncate(PRINTED);
    match more {
        0 => described.join(", "),
        more => format!("{} + {more} more...", described.join(", ")),
    }
}

/// A metric as `current/target`.
fn target(metric: &Value, known: &Value) -> String {
    let kind = object::text(metric, "type");
    let (field, average) = match kind {
        "Resource" => ("resource", ""),
        "ContainerResource" => ("containerResource", ""),
        "Pods" => ("pods", ""),
        "Object" => ("object", " (avg)"),
        "External" => ("external", " (avg)"),
        _ => return "<unknown type>".to_owned(),
    };
    let (wanted, now) = (&metric[field]["target"], &known[field]["current"]);
    let amount = |of: &Value, part: &str| of[part].as_str().unwrap_or(UNKNOWN).to_owned();
    let share = |of: &Value| of["averageUtilization"].as_i64().map(|share| format!("{share}%"));
    let is_resource = kind.ends_with("Resource");
    let described = if !wanted["averageValue"].is_null() {
        format!("{}/{}{average}", amount(now, "averageValue"), amount(wanted, "averageValue"))
    } else if is_resource {
        let (now, wanted) = (share(now), share(wanted));
        format!("{}/{}", now.as_deref().unwrap_or(UNKNOWN), wanted.as_deref().unwrap_or("<auto>"))
    } else {
        format!("{}/{}", amount(now, "value"), amount(wanted, "value"))
    };
    if is_resource { format!("{}: {described}", object::text(&metric[field], "name")) } else { described }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_metric_target_type_is_formatted() {
        let cpu = json!({ "type": "Resource", "resource": { "name": "cpu", "target": { "averageUtilization": 50 } } });
        let hits = |part: &str| json!({ "type": "External", "external": { "target": { part: "5" } } });
        let scaler = |metrics: Value, known: Value| {
            targets(&json!({ "spec": { "metrics": metrics }, "status": { "currentMetrics": known } }))
        };
        assert_eq!(scaler(json!([cpu]), json!([{ "type": "" }])), "cpu: <unknown>/50%");
        let now = json!({ "resource": { "current": { "averageUtilization": 7 } } });
        let two = json!([cpu, hits("averageValue")]);
        assert_eq!(scaler(two, json!([now])), "cpu: 7%/50%, <unknown>/5 (avg)");
        let now = json!({ "external": { "current": { "value": "3500m" } } });
        assert_eq!(
            scaler(json!([hits("value"), hits("value"), cpu, cpu]), json!([now])),
            "3500m/5, <unknown>/5 + 2 more..."
        );
        assert_eq!(scaler(json!([]), json!([])), "<none>");
    }
}
