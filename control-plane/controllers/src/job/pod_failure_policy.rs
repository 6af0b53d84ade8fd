//! `spec.podFailurePolicy`. Upstream: `pkg/controller/job/pod_failure_policy.go`.

use skiff_kube::ObjectKey;
use skiff_kube::api::batch::v1::{PodFailurePolicy, PodFailurePolicyRule};

use super::pod::Status;

/// How a failed pod is handled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Action {
    /// It counts towards the backoff limit.
    Count,
    Ignore,
    /// Its completion index is not retried.
    FailIndex,
    /// The Job fails with this message.
    FailJob(String),
}

/// The action of the first rule that matches a failed pod.
pub(super) fn match_rules(policy: &PodFailurePolicy, pod: &ObjectKey, status: &Status) -> Action {
    for (index, rule) in policy.rules.iter().enumerate() {
        let matched = match_exit_codes(rule, pod, status).or_else(|| match_conditions(rule, pod, status));
        let Some(cause) = matched else { continue };
        return match rule.action.as_str() {
            "Ignore" => Action::Ignore,
            "FailIndex" => Action::FailIndex,
            "FailJob" => Action::FailJob(format!("{cause} matching FailJob rule at index {index}")),
            _ => Action::Count,
        };
    }
    Action::Count
}

fn match_exit_codes(rule: &PodFailurePolicyRule, pod: &ObjectKey, status: &Status) -> Option<String> {
    let requirement = rule.on_exit_codes.as_ref()?;
    let only = requirement.container_name.as_deref().unwrap_or_default();
    let containers = status.container_statuses.iter().chain(&status.init_container_statuses).flatten();
    containers.filter(|container| only.is_empty() || container.name == only).find_map(|container| {
        let code = container.terminated()?.exit_code;
        let matches = code != 0 && requirement.values.contains(&code) == (requirement.operator != "NotIn");
        matches.then(|| format!("Container {} for pod {pod} failed with exit code {code}", container.name))
    })
}

fn match_conditions(rule: &PodFailurePolicyRule, pod: &ObjectKey, status: &Status) -> Option<String> {
    let patterns = rule.on_pod_conditions.as_ref()?;
    let condition = status.conditions.iter().flatten().find(|condition| {
        patterns.iter().any(|pattern| {
            pattern.type_ == condition.type_
                && pattern.status.as_deref().unwrap_or("True") == condition.status
        })
    })?;
    Some(format!("Pod {pod} has condition {}", condition.type_))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn the_first_matching_rule_decides() {
        let policy = json!({ "rules": [
            { "action": "Ignore", "onPodConditions": [{ "type": "DisruptionTarget", "status": "True" }] },
            { "action": "FailJob", "onExitCodes": { "containerName": "c", "operator": "In", "values": [42] } },
            { "action": "Count", "onExitCodes": { "operator": "NotIn", "values": [1] } },
        ] });
        let policy = from_value(policy).unwrap();
        let action = |code: i32, condition: &str| {
            let status = json!({
                "containerStatuses": [{ "name": "c", "state": { "terminated": { "exitCode": code } } }],
                "conditions": [{ "type": condition, "status": "True" }],
            });
            match_rules(&policy, &ObjectKey::new("a", "p"), &from_value(status).unwrap())
        };
        assert_eq!(action(42, "DisruptionTarget"), Action::Ignore);
        let message = "Container c for pod a/p failed with exit code 42 matching FailJob rule at index 1";
        assert_eq!(action(42, "Ready"), Action::FailJob(message.to_owned()));
        assert_eq!(action(1, "Ready"), Action::Count);
    }
}
