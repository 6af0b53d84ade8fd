//! What a job says about single failures: `spec.podFailurePolicy`.

use serde_json::Value;
use skiff_apiserver::object;

/// What is done about a failed pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It counts.
    Counts,
    /// It does not count.
    Ignored,
    /// Its place has failed for good.
    FailsPlace,
    /// The whole job has failed; why.
    Fatal(String),
}

/// What the first rule that fits says about a failed pod.
pub(super) fn judge(job: &Value, pod: &Value) -> Verdict {
    let rules = job["spec"]["podFailurePolicy"]["rules"].as_array().into_iter().flatten();
    for (index, rule) in rules.enumerate() {
        let Some(why) = exit_code(rule, pod).or_else(|| condition(rule, pod)) else { continue };
        return match object::text(rule, "action") {
            "Ignore" => Verdict::Ignored,
            "FailIndex" => Verdict::FailsPlace,
            "FailJob" => {
                let (namespace, name) = (&pod["metadata"]["namespace"], &pod["metadata"]["name"]);
                let pod = format!(
                    "{}/{}",
                    namespace.as_str().unwrap_or_default(),
                    name.as_str().unwrap_or_default()
                );
                Verdict::Fatal(format!(
                    "{} matching FailJob rule at index {index}",
                    why.replace("{pod}", &pod)
                ))
            }
            _ => Verdict::Counts,
        };
    }
    Verdict::Counts
}

fn exit_code(rule: &Value, pod: &Value) -> Option<String> {
    let wanted = rule.get("onExitCodes").filter(|wanted| wanted.is_object())?;
    let lists = ["initContainerStatuses", "containerStatuses"].into_iter();
    let containers = lists.filter_map(|list| pod["status"][list].as_array()).flatten();
    for container in containers {
        let of = object::text(wanted, "containerName");
        let Some(code) = container["state"]["terminated"]["exitCode"].as_i64().filter(|code| *code != 0)
        else {
            continue;
        };
        if !of.is_empty() && container["name"] != of {
            continue;
        }
        let is_listed = wanted["values"].as_array().is_some_and(|codes| codes.contains(&code.into()));
        if is_listed == (wanted["operator"] != "NotIn") {
            let name = container["name"].as_str().unwrap_or_default();
            return Some(format!("Container {name} for pod {{pod}} failed with exit code {code}"));
        }
    }
    None
}

fn condition(rule: &Value, pod: &Value) -> Option<String> {
    let wanted = rule["onPodConditions"].as_array()?;
    let conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    for condition in conditions {
        let status = |pattern: &Value| pattern["status"].as_str().unwrap_or("True").to_owned();
        let fits =
            |pattern: &Value| pattern["type"] == condition["type"] && condition["status"] == status(pattern);
        if wanted.iter().any(fits) {
            let kind = condition["type"].as_str().unwrap_or_default();
            return Some(format!("Pod {{pod}} has condition {kind}"));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_first_rule_that_fits_counts() {
        let job = json!({ "spec": { "podFailurePolicy": { "rules": [
            { "action": "Ignore", "onPodConditions": [{ "type": "DisruptionTarget", "status": "True" }] },
            { "action": "FailJob", "onExitCodes": { "containerName": "c", "operator": "In", "values": [42] } },
            { "action": "Count", "onExitCodes": { "operator": "NotIn", "values": [1] } },
        ] } } });
        let pod = |code: i64, condition: &str| {
            json!({
                "metadata": { "namespace": "a", "name": "p" },
                "status": {
                    "containerStatuses": [{ "name": "c", "state": { "terminated": { "exitCode": code } } }],
                    "conditions": [{ "type": condition, "status": "True" }],
                },
            })
        };
        assert_eq!(judge(&job, &pod(42, "DisruptionTarget")), Verdict::Ignored);
        let why = "Container c for pod a/p failed with exit code 42 matching FailJob rule at index 1";
        assert_eq!(judge(&job, &pod(42, "Ready")), Verdict::Fatal(why.to_owned()));
        assert_eq!(judge(&job, &pod(1, "Ready")), Verdict::Counts);
    }
}
