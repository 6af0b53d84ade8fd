//! Validation of roles and bindings. Upstream: pkg/apis/rbac/validation.

use serde_json::{Value, json};

use super::Names;
use crate::error::Cause;
use crate::labels::LabelSelector;
use crate::object;
use crate::rbac::PolicyRule;

const GROUP: &str = "rbac.authorization.k8s.io";

/// For all four kinds. An update is validated only where it changes, so that finalizers can still
/// be removed from an object stored without these checks.
pub(super) fn validate(new: &Value, old: Option<&Value>) -> Vec<Cause> {
    let namespaced = !object::text(new, "metadata.namespace").is_empty();
    let changed = |field: &str| new.get(field).filter(|value| old.is_none_or(|old| old[field] != **value));
    let items = |field: &str| changed(field).and_then(Value::as_array).into_iter().flatten().enumerate();
    let mut causes = Vec::new();
    for (index, rule) in items("rules") {
        policy_rule(rule, namespaced, &format!("rules[{index}]"), &mut causes);
    }
    if let Some(rule) = changed("aggregationRule").filter(|rule| rule.is_object()) {
        aggregation_rule(rule, &mut causes);
    }
    match changed("roleRef") {
        // Earlier releases stored an empty apiGroup, which an update defaults.
        Some(role) if old.is_some_and(|old| *role == with_group(&old["roleRef"])) => {}
        Some(role) if old.is_some() => causes.push(Cause::invalid("roleRef", role, "cannot change roleRef")),
        Some(role) => role_ref(role, namespaced, &mut causes),
        None => {}
    }
    for (index, one) in items("subjects") {
        subject(one, namespaced, &format!("subjects[{index}]"), &mut causes);
    }
    causes
}

fn with_group(role: &Value) -> Value {
    json!({ "apiGroup": GROUP, "kind": role["kind"], "name": role["name"] })
}

fn policy_rule(value: &Value, namespaced: bool, field: &str, causes: &mut Vec<Cause>) {
    let rule = PolicyRule::read(value);
    let required = |name: &str, hint: &str| Cause::required(format!("{field}.{name}"), hint);
    let invalid =
        |why: &str| Cause::invalid(format!("{field}.nonResourceURLs"), &value["nonResourceURLs"], why);
    if rule.verbs.is_empty() {
        causes.push(required("verbs", "verbs must contain at least one value"));
    }
    if !rule.paths.is_empty() {
        if namespaced {
            causes.push(invalid("namespaced rules cannot apply to non-resource URLs"));
        }
        if !rule.groups.is_empty() || !rule.resources.is_empty() || !rule.names.is_empty() {
            causes.push(invalid("rules cannot apply to both regular resources and non-resource URLs"));
        }
        return;
    }
    if rule.groups.is_empty() {
        causes.push(required("apiGroups", "resource rules must supply at least one api group"));
    }
    if rule.resources.is_empty() {
        causes.push(required("resources", "resource rules must supply at least one resource"));
    }
}

fn aggregation_rule(rule: &Value, causes: &mut Vec<Cause>) {
    const FIELD: &str = "aggregationRule.clusterRoleSelectors";
    let selectors = rule["clusterRoleSelectors"].as_array().map(Vec::as_slice).unwrap_or_default();
    if selectors.is_empty() {
        causes.push(Cause::required(
            FIELD,
            "at least one clusterRoleSelector required if aggregationRule is non-nil",
        ));
    }
    for (index, selector) in selectors.iter().enumerate() {
        if LabelSelector::from_object(selector).is_err() {
            causes.push(Cause::invalid(format!("{FIELD}[{index}]"), selector, "invalid label selector."));
        }
    }
}

fn role_ref(role: &Value, namespaced: bool, causes: &mut Vec<Cause>) {
    let [group, kind, name] = ["apiGroup", "kind", "name"].map(|field| object::text(role, field));
    if group != GROUP {
        causes.push(Cause::unsupported("roleRef.apiGroup", group, &[GROUP]));
    }
    let kinds: &[&str] = if namespaced { &["Role", "ClusterRole"] } else { &["ClusterRole"] };
    if !kinds.contains(&kind) {
        causes.push(Cause::unsupported("roleRef.kind", kind, kinds));
    }
    if name.is_empty() {
        causes.push(Cause::required("roleRef.name", ""));
    }
    causes.extend(Names::Path.problem(name).map(|why| Cause::invalid("roleRef.name", &name.into(), why)));
}

fn subject(subject: &Value, namespaced: bool, field: &str, causes: &mut Vec<Cause>) {
    let [group, kind, name, namespace] =
        ["apiGroup", "kind", "name", "namespace"].map(|field| object::text(subject, field));
    let field = |name: &str| format!("{field}.{name}");
    if name.is_empty() {
        causes.push(Cause::required(field("name"), ""));
    }
    let expected_group = match kind {
        "User" | "Group" => GROUP,
        "ServiceAccount" => {
            let problem = Names::Subdomain.problem(name).filter(|_| !name.is_empty());
            causes.extend(problem.map(|why| Cause::invalid(field("name"), &name.into(), why)));
            if !namespaced && namespace.is_empty() {
                causes.push(Cause::required(field("namespace"), ""));
            }
            ""
        }
        _ => {
            return causes.push(Cause::unsupported(
                field("kind"),
                kind,
                &["ServiceAccount", "User", "Group"],
            ));
        }
    };
    if group != expected_group {
        causes.push(Cause::unsupported(field("apiGroup"), group, &[expected_group]));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_binding_that_was_stored_without_an_api_group_can_be_updated() {
        let binding = |group: &str, name: &str| json!({ "roleRef": { "apiGroup": group, "kind": "ClusterRole", "name": name } });
        let stored = binding("", "view");
        assert_eq!(validate(&binding(GROUP, "view"), Some(&stored)), []);
        assert_eq!(validate(&binding(GROUP, "edit"), Some(&stored)).len(), 1);
    }
}
