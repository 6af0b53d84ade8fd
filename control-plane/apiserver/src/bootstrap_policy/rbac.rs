//! Reads the default roles and bindings. Upstream: plugin/pkg/auth/authorizer/rbac/bootstrappolicy.

use serde_json::{Value, json};

use crate::rbac::PolicyRule;

/// The default policy, in a compact text format.
const TEXT: &str = include_str!("roles.txt");
pub(crate) const GROUP: &str = "rbac.authorization.k8s.io";
/// `"false"` keeps a default role or binding from being reconciled.
pub(crate) const AUTOUPDATE: &str = "rbac.authorization.kubernetes.io/autoupdate";
/// The aggregated ClusterRoles, and the roles that each includes.
const AGGREGATED_ROLES: [(&str, &[&str]); 3] =
    [("admin", &["admin", "edit", "view"]), ("edit", &["edit", "view"]), ("view", &["view"])];

/// A default object with its resource and namespace.
pub(crate) type Default = (&'static str, &'static str, Value);

/// The rules of a default role.
pub(crate) fn default_rules(name: &str) -> Vec<PolicyRule> {
    let mut roles = all().into_iter().filter(|(resource, ..)| *resource == "clusterroles");
    let role = roles.find(|(_, _, role)| role["metadata"]["name"] == name);
    role.map(|(_, _, role)| PolicyRule::all(&role)).unwrap_or_default()
}

/// All default roles and bindings, roles first.
pub(crate) fn all() -> Vec<Default> {
    let (mut roles, mut bindings) = (Vec::<Default>::new(), Vec::<Default>::new());
    let mut namespace = "";
    for line in TEXT.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words.as_slice() {
            ["namespaced", "-"] => namespace = "",
            ["namespaced", name] => namespace = *name,
            ["role", name, of @ ..] if !line.starts_with(' ') => {
                let mut role = object(if namespace.is_empty() { "ClusterRole" } else { "Role" }, name);
                for of in of {
                    role["metadata"]["labels"][format!("{GROUP}/aggregate-to-{of}")] = "true".into();
                }
                role["rules"] = json!([]);
                roles.push((if namespace.is_empty() { "clusterroles" } else { "roles" }, namespace, role));
            }
            ["bind", role, subjects, name @ ..] if !line.starts_with(' ') => {
                bindings.push(binding(namespace, name.first().unwrap_or(role), role, subjects))
            }
            rule => {
                if let Some((_, _, role)) = roles.last_mut()
                    && let Some(rules) = role["rules"].as_array_mut()
                {
                    rules.push(read_rule(rule));
                }
            }
        }
    }
    let sums: Vec<Default> =
        AGGREGATED_ROLES.iter().map(|(name, of)| ("clusterroles", "", sum(name, of, &roles))).collect();
    roles.into_iter().chain(sums).chain(bindings).collect()
}

fn object(kind: &str, name: &str) -> Value {
    json!({
        "kind": kind,
        "apiVersion": format!("{GROUP}/v1"),
        "metadata": {
            "name": name,
            "labels": { "kubernetes.io/bootstrapping": "rbac-defaults" },
            "annotations": { AUTOUPDATE: "true" },
        },
    })
}

/// Splits a comma-separated list.
pub(crate) fn list(text: &str) -> Vec<&str> {
    text.split(',').map(|word| if word == "core" { "" } else { word }).collect()
}

fn read_rule(words: &[&str]) -> Value {
    match words {
        ["path", verbs, paths] => json!({ "verbs": list(verbs), "nonResourceURLs": list(paths) }),
        [verbs, groups, resources] => {
            json!({ "verbs": list(verbs), "apiGroups": list(groups), "resources": list(resources) })
        }
        [verbs, groups, resources, names, ..] => {
            let names = list(names);
            json!({ "verbs": list(verbs), "apiGroups": list(groups), "resources": list(resources), "resourceNames": names })
        }
        _ => Value::Null,
    }
}

fn binding(namespace: &'static str, name: &str, role: &str, subjects: &str) -> Default {
    let (resource, kind, of) = match namespace {
        "" => ("clusterrolebindings", "ClusterRoleBinding", "ClusterRole"),
        _ => ("rolebindings", "RoleBinding", "Role"),
    };
    let mut binding = object(kind, name);
    let subjects =
        subjects.split(',').filter(|subject| *subject != "-").map(|subject| match subject.split_once(':') {
            Some(("account", account)) => {
                let (namespace, name) = account.split_once('/').unwrap_or(("kube-system", account));
                json!({ "kind": "ServiceAccount", "name": name, "namespace": namespace })
            }
            Some(("user", name)) => json!({ "kind": "User", "apiGroup": GROUP, "name": name }),
            Some((_, name)) => json!({ "kind": "Group", "apiGroup": GROUP, "name": name }),
            None => Value::Null,
        });
    binding["subjects"] = subjects.collect();
    binding["roleRef"] = json!({ "apiGroup": GROUP, "kind": of, "name": role });
    (resource, namespace, binding)
}

/// An aggregated ClusterRole, whose rules a controller maintains.
fn sum(name: &str, of: &[&str], roles: &[Default]) -> Value {
    let mut role = object("ClusterRole", name);
    let label = |of: &str| format!("{GROUP}/aggregate-to-{of}");
    if name != "admin" {
        role["metadata"]["labels"][label(if name == "edit" { "admin" } else { "edit" })] = "true".into();
    }
    role["aggregationRule"] = json!({ "clusterRoleSelectors": [{ "matchLabels": { label(name): "true" } }] });
    let parts = roles
        .iter()
        .filter(|(_, _, role)| of.iter().any(|of| role["metadata"]["labels"].get(label(of)).is_some()));
    role["rules"] =
        parts.flat_map(|(_, _, role)| role["rules"].as_array().into_iter().flatten().cloned()).collect();
    role
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_rule_says_what_may_be_done_with_what() {
        let all = all();
        let named =
            |name: &str| &all.iter().find(|(_, _, object)| object["metadata"]["name"] == name).unwrap().2;
        for (resource, _, object) in &all {
            assert!(!object.to_string().contains("null"), "{object}");
            if resource.ends_with("roles") {
                let rules = PolicyRule::all(object);
                assert!(!rules.is_empty(), "{object}");
                for rule in rules {
                    assert!(
                        !rule.verbs.is_empty() && rule.resources.is_empty() != rule.paths.is_empty(),
                        "{rule}"
                    );
                }
            } else {
                named(object["roleRef"]["name"].as_str().unwrap());
            }
        }
        let (admin, edit, view) =
            (PolicyRule::all(named("admin")), PolicyRule::all(named("edit")), PolicyRule::all(named("view")));
        assert!(
            edit.iter().all(|rule| rule.is_covered(&admin)) && view.iter().all(|rule| rule.is_covered(&edit))
        );
        let secret = |rule: &PolicyRule| rule.resources.iter().any(|resource| resource == "secrets");
        assert!(
            !view.iter().any(secret) && edit.iter().any(secret),
            "who may only look must not see secrets"
        );
    }
}
