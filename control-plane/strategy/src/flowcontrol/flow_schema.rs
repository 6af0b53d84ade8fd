//! FlowSchemas.

use skiff_kube::api::flowcontrol::v1::{FlowSchema, PolicyRulesWithSubjects, ResourcePolicyRule, Subject};

use super::{EXEMPT, default_if_zero, validate_condition_types};
use crate::prelude::*;

const WILDCARD: &str = "*";
const MAX_PRECEDENCE: i32 = 10_000;
const VERBS: &[&str] =
    &["create", "delete", "deletecollection", "get", "list", "patch", "proxy", "update", "watch"];

impl Strategy for FlowSchema {
    fn set_defaults(&mut self) {
        default_if_zero(&mut self.spec.get_or_insert_default().matching_precedence, 1000);
    }

    fn validate(&self, errors: &mut ErrorList) {
        let Some(spec) = &self.spec else { return errors.required("spec", "") };
        let (path, precedence) = ("spec.matchingPrecedence", spec.matching_precedence.unwrap_or(0));
        match precedence {
            ..=0 => errors.invalid(path, precedence, "must be a positive value"),
            1 if self.metadata.name.text() != EXEMPT => {
                errors.invalid(
                    path,
                    precedence,
                    "only the schema named 'exempt' may have matchingPrecedence 1",
                );
            }
            1..=MAX_PRECEDENCE => {}
            _ => errors.invalid(path, precedence, format!("must not be greater than {MAX_PRECEDENCE}")),
        }
        if let Some(method) = &spec.distinguisher_method {
            errors.one_of("spec.distinguisherMethod.type", &method.type_, &["ByNamespace", "ByUser"]);
        }
        let path = "spec.priorityLevelConfiguration.name";
        match spec.priority_level_configuration.name.as_str() {
            "" => errors.required(path, "must reference a priority level"),
            name => errors.invalid_each(path, name, validation::dns1123_subdomain(name)),
        }
        Path::new("spec")
            .items("rules", &spec.rules)
            .for_each(|(path, rule)| validate_rule(rule, &path, errors));
    }

    fn validate_subresource(&self, _old: &Self, _subresource: Subresource, errors: &mut ErrorList) {
        let conditions = self.status.iter().flat_map(|status| status.conditions.items());
        validate_condition_types(conditions.map(|condition| condition.type_.text()), errors);
    }
}

fn validate_rule(rule: &PolicyRulesWithSubjects, path: &Path, errors: &mut ErrorList) {
    if rule.subjects.is_empty() {
        errors.required(path.child("subjects"), "subjects must contain at least one value");
    }
    path.each("subjects", &rule.subjects)
        .for_each(|(path, subject)| validate_subject(subject, &path, errors));
    if rule.resource_rules.items().is_empty() && rule.non_resource_rules.items().is_empty() {
        errors.required(path, "at least one of resourceRules and nonResourceRules has to be non-empty");
    }
    for (path, rule) in path.items("resourceRules", &rule.resource_rules) {
        validate_resource_rule(rule, &path, errors);
    }
    for (path, rule) in path.items("nonResourceRules", &rule.non_resource_rules) {
        validate_verbs(&rule.verbs, &path, errors);
        let (path, if_empty) =
            (path.child("nonResourceURLs"), "nonResourceURLs must contain at least one value");
        let urls = validate_list(&rule.non_resource_urls, &path, if_empty, "non-resource URLs", errors);
        for (index, url) in urls.iter().enumerate() {
            url_problem(url).into_iter().for_each(|problem| errors.invalid(path.index(index), url, problem));
        }
    }
}

/// Validates a list that is either `*` or not empty; returns its items unless it has `*`.
fn validate_list<'a>(
    list: &'a [String],
    path: &Path,
    if_empty: &str,
    what: &str,
    errors: &mut ErrorList,
) -> &'a [String] {
    if list.is_empty() {
        errors.required(path, if_empty);
    }
    if !list.iter().any(|item| item == WILDCARD) {
        return list;
    }
    if list.len() > 1 {
        errors.invalid(path, list, format!("if '*' is present, must not specify other {what}"));
    }
    &[]
}

fn validate_verbs(verbs: &[String], rule: &Path, errors: &mut ErrorList) {
    let path = rule.child("verbs");
    let named = validate_list(verbs, &path, "verbs must contain at least one value", "verbs", errors);
    if named.iter().any(|verb| !VERBS.contains(&verb.as_str())) {
        errors.not_supported(path, verbs, VERBS);
    }
}

fn validate_resource_rule(rule: &ResourcePolicyRule, path: &Path, errors: &mut ErrorList) {
    validate_verbs(&rule.verbs, path, errors);
    for (field, list, what) in
        [("apiGroups", &rule.api_groups, "api group"), ("resources", &rule.resources, "resource")]
    {
        let if_empty = format!("resource rules must supply at least one {what}");
        validate_list(list, &path.child(field), &if_empty, &format!("{what}s"), errors);
    }
    let (path, namespaces) = (path.child("namespaces"), rule.namespaces.items());
    if namespaces.is_empty() && rule.cluster_scope == Some(true) {
        return;
    }
    let if_empty = "resource rules that are not cluster scoped must supply at least one namespace";
    for (index, name) in validate_list(namespaces, &path, if_empty, "namespaces", errors).iter().enumerate() {
        for problem in validation::dns1123_label(name) {
            let detail = format!("each member of this list must be '*' or a DNS-1123 label; {problem}");
            errors.invalid(path.index(index), name, detail);
        }
    }
}

fn url_problem(url: &str) -> Option<&'static str> {
    match url {
        "" => Some("must not be empty"),
        _ if !url.starts_with('/') => Some("must start with slash"),
        _ if url.contains(' ') => Some("must not contain white-space"),
        _ if url.contains("//") => Some("must not contain double slash"),
        _ if url.strip_suffix("/*").unwrap_or(url).contains('*') => {
            Some("wildcard can only do suffix matching")
        }
        _ => None,
    }
}

fn validate_subject(subject: &Subject, path: &Path, errors: &mut ErrorList) {
    let members = [
        ("Group", "group", subject.group.as_ref().map(|group| &group.name)),
        ("ServiceAccount", "serviceAccount", subject.service_account.as_ref().map(|account| &account.name)),
        ("User", "user", subject.user.as_ref().map(|user| &user.name)),
    ];
    let kinds = members.map(|(kind, ..)| kind);
    if !kinds.contains(&subject.kind.as_str()) {
        return errors.not_supported(path.child("kind"), &subject.kind, &kinds);
    }
    for (kind, field, name) in members {
        let path = path.child(field);
        match (kind == subject.kind, name) {
            (true, None) => {
                errors.required(path, format!("{field} is required when subject kind is '{kind}'"))
            }
            (true, Some(name)) if name.is_empty() => errors.required(path.child("name"), ""),
            (false, Some(_)) => {
                errors.forbidden(path, format!("{field} is forbidden when subject kind is not '{kind}'"))
            }
            _ => {}
        }
    }
    let Some(account) = subject.service_account.as_ref().filter(|_| subject.kind == "ServiceAccount") else {
        return;
    };
    let path = path.child("serviceAccount");
    if !matches!(account.name.as_str(), "" | WILDCARD) {
        errors.invalid_each(path.child("name"), &account.name, validation::dns1123_subdomain(&account.name));
    }
    match account.namespace.as_str() {
        "" => errors.required(path.child("namespace"), "must specify namespace for service account"),
        name => errors.invalid_each(path.child("namespace"), name, validation::dns1123_label(name)),
    }
}
