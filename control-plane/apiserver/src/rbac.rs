//! A PolicyRule: which requests it matches, and whether other rules cover it.
//! Upstream: pkg/apis/rbac/v1/evaluation_helpers.go, component-helpers/auth/rbac/validation.

use std::fmt;

use serde_json::Value;

/// The wildcard.
pub(crate) const ANY: &str = "*";

/// An RBAC PolicyRule.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PolicyRule {
    /// `verbs`.
    pub verbs: Vec<String>,
    /// `apiGroups`.
    pub groups: Vec<String>,
    /// `resources`: `pods`, `pods/log`, `*/scale`.
    pub resources: Vec<String>,
    /// `resourceNames`; empty for all.
    pub names: Vec<String>,
    /// `nonResourceURLs`.
    pub paths: Vec<String>,
}

impl PolicyRule {
    /// The rules of a role.
    #[must_use]
    pub fn all(role: &Value) -> Vec<PolicyRule> {
        let rules = role.get("rules").and_then(Value::as_array);
        rules.into_iter().flatten().map(PolicyRule::read).collect()
    }

    /// The rules of `cluster-admin`: all verbs on all resources and URLs.
    pub(crate) fn everything() -> [PolicyRule; 2] {
        let any = || vec![ANY.to_owned()];
        let resources = PolicyRule { verbs: any(), groups: any(), resources: any(), ..PolicyRule::default() };
        [resources, PolicyRule { verbs: any(), paths: any(), ..PolicyRule::default() }]
    }

    /// Parses a rule of a role or a FlowSchema.
    pub(crate) fn read(value: &Value) -> PolicyRule {
        let texts = |field: &str| {
            let list = value.get(field).and_then(Value::as_array).into_iter().flatten();
            list.filter_map(Value::as_str).map(str::to_owned).collect()
        };
        PolicyRule {
            verbs: texts("verbs"),
            groups: texts("apiGroups"),
            resources: texts("resources"),
            names: texts("resourceNames"),
            paths: texts("nonResourceURLs"),
        }
    }

    /// Whether others together allow all that this one does.
    #[must_use]
    pub fn is_covered(&self, others: &[PolicyRule]) -> bool {
        Coverage::new(others, usize::MAX).missing(self, 1).is_ok_and(|missing| missing.is_empty())
    }
}

/// The rules have more combinations than the budget allows to compare.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct BudgetExceeded;

/// Finds what a rule grants beyond the rules that are held. A rule grants the product of its lists, which
/// may be vast, so every comparison is paid from a budget.
pub(crate) struct Coverage<'a> {
    held: Vec<&'a PolicyRule>,
    budget: usize,
}

impl<'a> Coverage<'a> {
    pub(crate) fn new(held: &'a [PolicyRule], budget: usize) -> Coverage<'a> {
        Coverage { held: held.iter().collect(), budget }
    }

    /// The grants of `rule` that are not held, one rule for each resource name or URL; at most `limit`.
    pub(crate) fn missing(
        &mut self,
        rule: &PolicyRule,
        limit: usize,
    ) -> Result<Vec<PolicyRule>, BudgetExceeded> {
        let Coverage { held, budget } = self;
        let mut missing = Vec::new();
        for path in &rule.paths {
            let held = narrow(held, budget, |held| &held.paths, |held| matches_path(held, path))?;
            let verbs = missing_verbs(&held, budget, rule)?;
            if !verbs.is_empty() {
                missing.push(PolicyRule { verbs, paths: vec![path.clone()], ..PolicyRule::default() });
            }
            if missing.len() >= limit {
                return Ok(missing);
            }
        }
        let names: Vec<Option<&String>> =
            if rule.names.is_empty() { vec![None] } else { rule.names.iter().map(Some).collect() };
        for group in &rule.groups {
            let held = narrow(held, budget, |held| &held.groups, |held| held == ANY || held == group)?;
            for resource in &rule.resources {
                let held =
                    narrow(&held, budget, |held| &held.resources, |held| covers_resource(held, resource))?;
                let unnamed: Vec<&PolicyRule> =
                    held.iter().copied().filter(|held| held.names.is_empty()).collect();
                if missing_verbs(&unnamed, budget, rule)?.is_empty() {
                    continue;
                }
                for name in &names {
                    let mut held = narrow(&held, budget, |held| &held.names, |held| Some(held) == *name)?;
                    held.extend(&unnamed);
                    let verbs = missing_verbs(&held, budget, rule)?;
                    if !verbs.is_empty() {
                        missing.push(PolicyRule {
                            verbs,
                            groups: vec![group.clone()],
                            resources: vec![resource.clone()],
                            names: name.iter().copied().cloned().collect(),
                            paths: Vec::new(),
                        });
                    }
                    if missing.len() >= limit {
                        return Ok(missing);
                    }
                }
            }
        }
        Ok(missing)
    }
}

/// The rules with a matching entry in one of their lists.
fn narrow<'a>(
    rules: &[&'a PolicyRule],
    budget: &mut usize,
    list: fn(&PolicyRule) -> &Vec<String>,
    matches: impl Fn(&String) -> bool,
) -> Result<Vec<&'a PolicyRule>, BudgetExceeded> {
    let cost = rules.iter().map(|rule| 1 + list(rule).len()).sum::<usize>();
    *budget = budget.checked_sub(1 + cost).ok_or(BudgetExceeded)?;
    Ok(rules.iter().copied().filter(|rule| list(rule).iter().any(&matches)).collect())
}

/// The first verbs of `rule` that none of `held` has.
fn missing_verbs(
    held: &[&PolicyRule],
    budget: &mut usize,
    rule: &PolicyRule,
) -> Result<Vec<String>, BudgetExceeded> {
    const MAX_REPORTED: usize = 16;
    let mut missing = Vec::new();
    for verb in &rule.verbs {
        if narrow(held, budget, |held| &held.verbs, |held| held == ANY || held == verb)?.is_empty() {
            missing.push(verb.clone());
        }
        if missing.len() == MAX_REPORTED {
            break;
        }
    }
    Ok(missing)
}

/// A list as Go's `%q` prints it.
pub(crate) fn quoted(list: &[String]) -> String {
    let items: Vec<String> = list.iter().map(|item| format!("{item:?}")).collect();
    format!("[{}]", items.join(" "))
}

impl fmt::Display for PolicyRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lists = [
            ("APIGroups", &self.groups),
            ("Resources", &self.resources),
            ("NonResourceURLs", &self.paths),
            ("ResourceNames", &self.names),
            ("Verbs", &self.verbs),
        ];
        let lists = lists.into_iter().filter(|(_, list)| !list.is_empty());
        let lists: Vec<String> = lists.map(|(field, list)| format!("{field}:{}", quoted(list))).collect();
        write!(f, "{{{}}}", lists.join(", "))
    }
}

/// `*` is for all, `*/scale` for that subresource of all.
pub(crate) fn matches_resource(allowed: &str, resource: &str, subresource: &str) -> bool {
    if subresource.is_empty() {
        return allowed == ANY || allowed == resource;
    }
    let parent = allowed.strip_suffix(subresource).and_then(|rest| rest.strip_suffix('/'));
    allowed == ANY || parent.is_some_and(|parent| parent == ANY || parent == resource)
}

/// The same for the entry of another rule.
fn covers_resource(allowed: &str, entry: &str) -> bool {
    allowed == entry || {
        let (resource, subresource) = entry.split_once('/').unwrap_or((entry, ""));
        matches_resource(allowed, resource, subresource)
    }
}

pub(crate) fn matches_path(allowed: &str, path: &str) -> bool {
    allowed == path || allowed.ends_with(ANY) && path.starts_with(allowed.trim_end_matches(ANY))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::auth::AuthorizerAttributes;

    fn words(text: &str) -> Vec<&str> {
        text.split_whitespace().collect()
    }

    fn rule(verbs: &str, groups: &str, resources: &str, names: &str) -> PolicyRule {
        // The core group has no name: no split by spaces alone would keep it.
        let groups: Vec<&str> = groups.split(' ').collect();
        let rules = json!({"rules": [{
            "verbs": words(verbs),
            "apiGroups": groups,
            "resources": words(resources),
            "resourceNames": words(names),
        }]});
        PolicyRule::all(&rules).remove(0)
    }

    #[test]
    fn a_subresource_needs_a_right_of_its_own() {
        let user = crate::auth::User::anonymous();
        let metric_labels = |resource, subresource, name| AuthorizerAttributes {
            user: &user,
            verb: "get",
            group: "",
            resource,
            subresource,
            namespace: "",
            name,
            path: "",
            selector: "",
        };
        let pods = rule("get", "", "pods", "");
        assert!(
            pods.allows(&metric_labels("pods", "", "a")) && !pods.allows(&metric_labels("pods", "log", "a"))
        );
        let one = rule("get", "", "pods/log", "a");
        assert!(
            one.allows(&metric_labels("pods", "log", "a")) && !one.allows(&metric_labels("pods", "log", "b"))
        );
        assert!(!one.allows(&metric_labels("pods", "log", "")), "a list has no name");
        assert!(rule("*", "*", "*/scale", "").allows(&metric_labels("pods", "scale", "")));
    }

    #[test]
    fn rights_are_covered_by_several_rules_together() {
        let own = [rule("get list", "", "pods pods/log", ""), rule("get", "apps", "deployments", "a")];
        assert!(rule("get", "", "pods", "x").is_covered(&own));
        assert!(rule("get list", "", "pods", "").is_covered(&own));
        assert!(rule("get", "apps", "deployments", "a").is_covered(&own));
        for more in [
            rule("get", "apps", "deployments", ""),
            rule("get", "apps", "deployments", "a b"),
            rule("*", "", "pods", ""),
            rule("get", "", "*", ""),
            rule("get", "", "secrets", ""),
        ] {
            assert!(!more.is_covered(&own), "{more}");
        }
    }

    #[test]
    fn a_vast_product_ends_at_the_budget() {
        let held = [rule("get", "", "pods", "")];
        let repeat = |word: &str| vec![word.to_owned(); 1000];
        let vast = PolicyRule {
            verbs: repeat("get"),
            groups: repeat(""),
            resources: repeat("pods"),
            ..PolicyRule::default()
        };
        assert_eq!(Coverage::new(&held, 100_000).missing(&vast, 1), Err(BudgetExceeded));
        let named = PolicyRule { names: repeat("a"), ..rule("get", "", "pods", "") };
        assert_eq!(Coverage::new(&held, 100).missing(&named, 1), Ok(Vec::new()));
    }
}
