//! The rules and selectors by which policies and webhooks match a request.
//!
//! Upstream: `k8s.io/apiserver/pkg/admission/plugin/policy/matching`.

use std::sync::Arc;

use serde_json::Value as Json;

use super::request::PendingRequest;
use crate::labels::LabelSelector;
use crate::object;
use crate::resource::Resource;

/// `matchConstraints`, `matchResources`, or a webhook's rules and selectors.
#[derive(Debug)]
pub(super) struct MatchResources {
    namespaces: Option<LabelSelector>,
    objects: Option<LabelSelector>,
    rules: Vec<ResourceRule>,
    excluded: Vec<ResourceRule>,
    /// Without rules, every request matches.
    empty_matches_all: bool,
    /// `matchPolicy: Exact`.
    is_exact: bool,
}

#[derive(Debug)]
struct ResourceRule {
    groups: Vec<String>,
    versions: Vec<String>,
    operations: Vec<String>,
    resources: Vec<String>,
    names: Vec<String>,
    scope: String,
}

/// Whether a list contains a name or `*`.
fn names(list: &[String], name: &str) -> bool {
    list.iter().any(|known| known == "*" || known == name)
}

fn labels_match(selector: &LabelSelector, object: &Json) -> bool {
    let labels = &object["metadata"]["labels"];
    selector.matches(|label| labels.get(label).and_then(Json::as_str))
}

impl ResourceRule {
    fn read(rule: &Json) -> ResourceRule {
        let list = |field: &str| {
            let list = rule[field].as_array().into_iter().flatten().filter_map(Json::as_str);
            list.map(str::to_owned).collect()
        };
        ResourceRule {
            groups: list("apiGroups"),
            versions: list("apiVersions"),
            operations: list("operations"),
            resources: list("resources"),
            names: list("resourceNames"),
            scope: object::text(rule, "scope").to_owned(),
        }
    }

    /// Whether it matches the request, if that were for `resource`.
    fn includes(&self, pending: &PendingRequest<'_>, resource: &Resource) -> bool {
        let is_in_scope = match self.scope.as_str() {
            "Cluster" => !resource.namespaced,
            "Namespaced" => resource.namespaced,
            _ => true,
        };
        let part = pending.subresource();
        let is_meant = |pattern: &String| match pattern.split_once('/') {
            None => part.is_empty() && (pattern == "*" || *pattern == resource.plural),
            Some((of, below)) => (of == "*" || of == resource.plural) && (below == "*" || below == part),
        };
        is_in_scope
            && names(&self.groups, &resource.group)
            && names(&self.versions, &resource.version)
            && names(&self.operations, pending.action.name())
            && self.resources.iter().any(is_meant)
            && (self.names.is_empty() || self.names.contains(&pending.target.name))
    }
}

impl MatchResources {
    /// Parses it; with `empty_matches_all`, having no rules matches every request.
    pub(super) fn read(match_resources: &Json, empty_matches_all: bool) -> MatchResources {
        let selector = |field: &str| {
            LabelSelector::from_object(&match_resources[field])
                .ok()
                .filter(|_| match_resources[field].is_object())
        };
        let rules = |field: &str| {
            match_resources[field].as_array().into_iter().flatten().map(ResourceRule::read).collect()
        };
        MatchResources {
            namespaces: selector("namespaceSelector"),
            objects: selector("objectSelector"),
            // Webhooks call them `rules`, policies `resourceRules`.
            rules: if match_resources["rules"].is_array() { rules("rules") } else { rules("resourceRules") },
            excluded: rules("excludeResourceRules"),
            empty_matches_all,
            is_exact: match_resources["matchPolicy"] == "Exact",
        }
    }

    /// The resource as which a request matches: its own, or with `matchPolicy: Equivalent` another group or version.
    pub(super) fn matched<'p>(
        &self,
        pending: &'p PendingRequest<'_>,
        object: Option<&Json>,
    ) -> Option<&'p Arc<Resource>> {
        let matched = match self.empty_matches_all && self.rules.is_empty() {
            true => &pending.target.resource,
            false => self.find(&self.rules, pending)?,
        };
        (self.find(&self.excluded, pending).is_none() && self.selects(pending, object)).then_some(matched)
    }

    /// The request's own resource if any rule matches it, or else the equivalent that the earliest rule matches.
    fn find<'p>(&self, rules: &[ResourceRule], pending: &'p PendingRequest<'_>) -> Option<&'p Arc<Resource>> {
        let own = &pending.target.resource;
        if rules.iter().any(|rule| rule.includes(pending, own)) {
            return Some(own);
        }
        let equivalents = if self.is_exact { &[][..] } else { &pending.equivalents };
        rules.iter().find_map(|rule| equivalents.iter().find(|resource| rule.includes(pending, resource)))
    }

    fn selects(&self, pending: &PendingRequest<'_>, object: Option<&Json>) -> bool {
        let is_namespace = pending.target.resource.builtin() == "Namespace";
        let namespace = if is_namespace { object.or(pending.old()) } else { pending.namespace.as_ref() };
        let in_namespace = match (&self.namespaces, namespace) {
            (Some(selector), Some(namespace)) => labels_match(selector, namespace),
            // A namespaceSelector does not exclude cluster-scoped objects.
            _ => true,
        };
        let sides = || [object, pending.old()].into_iter().flatten();
        in_namespace
            && self
                .objects
                .as_ref()
                .is_none_or(|selector| sides().any(|object| labels_match(selector, object)))
    }
}
