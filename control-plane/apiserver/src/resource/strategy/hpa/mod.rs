//! HorizontalPodAutoscalers: defaulting, validation (`validate`) and conversion to `autoscaling/v1` (`v1`).
//!
//! Upstream: `pkg/apis/autoscaling`.

pub(super) mod v1;
mod validate;

use serde_json::{Value, json};

use super::defaults::fill;
pub(super) use validate::validate;

/// The metric source types, and the field of each.
const SOURCES: [(&str, &str); 5] = [
    ("ContainerResource", "containerResource"),
    ("External", "external"),
    ("Object", "object"),
    ("Pods", "pods"),
    ("Resource", "resource"),
];

/// The default target CPU utilization, in percent.
const DEFAULT_CPU_UTILIZATION: i64 = 80;

/// If `behavior` is set at all, its other fields get these defaults.
const BEHAVIOR: &[(&str, &str)] = &[
    ("!scaleUp.stabilizationWindowSeconds", "0"),
    ("!scaleUp.selectPolicy", "\"Max\""),
    (
        "!scaleUp.policies",
        r#"[{"type":"Pods","value":4,"periodSeconds":15},{"type":"Percent","value":100,"periodSeconds":15}]"#,
    ),
    ("!scaleDown.selectPolicy", "\"Max\""),
    ("!scaleDown.policies", r#"[{"type":"Percent","value":100,"periodSeconds":15}]"#),
];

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

/// Sets the defaults of a HorizontalPodAutoscaler.
pub(super) fn set_defaults(hpa: &mut Value) {
    let Some(spec) = hpa.get_mut("spec").filter(|spec| spec.is_object()) else { return };
    if spec["metrics"].as_array().is_none_or(Vec::is_empty) {
        spec["metrics"] = json!([cpu_metric(DEFAULT_CPU_UTILIZATION.into())]);
    }
    if let Some(behavior) = spec.get_mut("behavior").filter(|behavior| behavior.is_object()) {
        fill(behavior, BEHAVIOR);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_left_out_is_as_usual() {
        let mut hpa = json!({ "spec": { "maxReplicas": 3 } });
        set_defaults(&mut hpa);
        assert_eq!(hpa["spec"]["metrics"], json!([cpu_metric(80.into())]));
        assert!(hpa["spec"].get("behavior").is_none(), "it is another one where nobody speaks of it");

        let own = json!([{ "type": "Pods", "value": 1, "periodSeconds": 60 }]);
        hpa["spec"]["behavior"] = json!({ "scaleDown": { "policies": own } });
        set_defaults(&mut hpa);
        let behavior = &hpa["spec"]["behavior"];
        assert_eq!(behavior["scaleDown"], json!({ "policies": own, "selectPolicy": "Max" }));
        assert_eq!(behavior["scaleUp"]["stabilizationWindowSeconds"], 0);
        assert_eq!(behavior["scaleUp"]["policies"].as_array().map(Vec::len), Some(2));
        let once = hpa.clone();
        set_defaults(&mut hpa);
        assert_eq!(hpa, once, "defaults of defaults change nothing");
    }
}
