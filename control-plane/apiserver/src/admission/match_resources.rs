//! The AdmissionRequest, and the rules and selectors by which policies and webhooks match it.
//!
//! Upstream: `k8s.io/apiserver/pkg/admission/plugin/policy/matching`.

use std::sync::Arc;

use serde_json::{Value as Json, json};

use crate::admission::Operation;
use crate::error::Result;
use crate::labels::LabelSelector;
use crate::lister::Listers;
use crate::object;
use crate::request::{RequestContext, Target};
use crate::resource::{Connector, Resource};
use crate::scheme::normalize;

/// The operation.
#[derive(Clone, Copy)]
pub(super) enum Action {
    Write(Operation),
    Connect(Connector),
}

/// A request as policies and webhooks see it.
pub(super) struct AdmissionRequest<'a> {
    pub(super) writer: &'a RequestContext,
    pub(super) target: &'a Target,
    pub(super) action: Action,
    pub(super) object: Option<&'a Json>,
    pub(super) old: Option<&'a Json>,
    /// Its Namespace object.
    pub(super) namespace: Option<Json>,
    /// The `AdmissionRequest` without its objects, which is the CEL variable `request`.
    pub(super) request: Json,
}

impl<'a> AdmissionRequest<'a> {
    pub(super) fn new(
        writer: &'a RequestContext,
        target: &'a Target,
        action: Action,
        object: Option<&'a Json>,
        old: Option<&'a Json>,
        namespace: Option<Json>,
    ) -> AdmissionRequest<'a> {
        let mut subject =
            AdmissionRequest { writer, target, action, object, old, namespace, request: Json::Null };
        subject.request = subject.request();
        subject
    }

    /// The subresource; empty for the object itself.
    pub(super) fn subresource(&self) -> &'static str {
        match self.action {
            Action::Write(_) => self.target.part.as_ref().map_or("", |part| part.name),
            Action::Connect(connector) => connector.name(),
        }
    }

    /// The request, without its objects.
    fn request(&self) -> Json {
        let resource = &self.target.resource;
        let (operation, kind) = match self.action {
            Action::Write(Operation::Create) => ("CREATE", resource.kind.as_str()),
            Action::Write(Operation::Update) => ("UPDATE", resource.kind.as_str()),
            Action::Write(Operation::Delete) => ("DELETE", resource.kind.as_str()),
            Action::Connect(connector) => ("CONNECT", connector.kind()),
        };
        let own = (resource.group.as_str(), resource.version.as_str(), kind);
        let (group, version, kind) = body_kind(self.target).unwrap_or(own);
        let kind = json!({ "group": group, "version": version, "kind": kind });
        let plural =
            json!({ "group": resource.group, "version": resource.version, "resource": resource.plural });
        let part = self.subresource();
        json!({
            "kind": kind, "resource": plural, "subResource": part,
            "requestKind": kind, "requestResource": plural, "requestSubResource": part,
            "name": self.target.name, "namespace": self.target.namespace, "operation": operation,
            "userInfo": self.writer.user.info(), "dryRun": self.writer.dry_run,
        })
    }
}

/// The group, version and kind of a subresource whose body is not its object: `scale`, `eviction`, ...
fn body_kind(target: &Target) -> Option<(&str, &str, &str)> {
    target.part.as_ref()?.part.kind()
}

/// A request whose object may still be mutated.
pub(super) struct PendingRequest<'a> {
    pub(super) writer: &'a RequestContext,
    pub(super) target: &'a Target,
    pub(super) action: Action,
    pub(super) old: Option<&'a Json>,
    pub(super) namespace: Option<Json>,
}

impl PendingRequest<'_> {
    /// The request, with its object as it is now.
    pub(super) fn subject<'s>(&'s self, object: Option<&'s Json>) -> AdmissionRequest<'s> {
        AdmissionRequest::new(self.writer, self.target, self.action, object, self.old, self.namespace.clone())
    }

    /// Defaults and normalizes a mutated object; the inner error says why the mutation is not allowed.
    ///
    /// # Errors
    /// 400 if it does not fit the schema.
    pub(super) fn accept(&self, object: &Json, mut changed: Json) -> Result<Result<Json, &'static str>> {
        // The handler decodes the options.
        if matches!(self.action, Action::Connect(_)) {
            return Ok(Ok(changed));
        }
        if body_kind(self.target).is_none() {
            self.target.resource.set_defaults(&mut changed);
        }
        let changed = normalize(changed, &*self.target.schema()?)?;
        // These determine the object's key and identity.
        let own = |object: &Json| ["name", "namespace", "uid"].map(|field| object["metadata"][field].clone());
        Ok(if own(&changed) == own(object) {
            Ok(changed)
        } else {
            Err("may not change the object's name, namespace or UID")
        })
    }
}

/// The Namespace object of a request; `None` if it is cluster-scoped.
pub(super) async fn namespace_of(
    listers: &dyn Listers,
    namespaces: &Arc<Resource>,
    target: &Target,
) -> Result<Option<Json>> {
    if target.namespace.is_empty() {
        return Ok(None);
    }
    let found = listers.caches().of(namespaces)?.get(&namespaces.key("", &target.namespace)).await?;
    found.map(|namespace| namespace.value()).transpose()
}

/// `matchConstraints`, `matchResources`, or a webhook's rules and selectors.
#[derive(Debug)]
pub(super) struct MatchResources {
    namespaces: Option<LabelSelector>,
    objects: Option<LabelSelector>,
    rules: Vec<ResourceRule>,
    excluded: Vec<ResourceRule>,
    /// Without rules, every request matches.
    empty_matches_all: bool,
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

    fn includes(&self, subject: &AdmissionRequest<'_>) -> bool {
        let Target { resource, name, .. } = subject.target;
        let operation = subject.request["operation"].as_str().unwrap_or_default();
        let is_in_scope = match self.scope.as_str() {
            "Cluster" => !resource.namespaced,
            "Namespaced" => resource.namespaced,
            _ => true,
        };
        let part = subject.subresource();
        let is_meant = |pattern: &String| match pattern.split_once('/') {
            None => part.is_empty() && (pattern == "*" || *pattern == resource.plural),
            Some((of, below)) => (of == "*" || of == resource.plural) && (below == "*" || below == part),
        };
        // A rule for one version matches all versions, as with `matchPolicy: Equivalent`.
        is_in_scope
            && names(&self.groups, &resource.group)
            && !self.versions.is_empty()
            && names(&self.operations, operation)
            && self.resources.iter().any(is_meant)
            && (self.names.is_empty() || self.names.contains(name))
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
        }
    }

    pub(super) fn include(&self, subject: &AdmissionRequest<'_>) -> bool {
        let any = |rules: &[ResourceRule]| rules.iter().any(|rule| rule.includes(subject));
        if !(any(&self.rules) || self.empty_matches_all && self.rules.is_empty()) || any(&self.excluded) {
            return false;
        }
        let is_namespace = subject.target.resource.builtin() == "Namespace";
        let namespace =
            if is_namespace { subject.object.or(subject.old) } else { subject.namespace.as_ref() };
        let in_namespace = match (&self.namespaces, namespace) {
            (Some(selector), Some(namespace)) => labels_match(selector, namespace),
            // A namespaceSelector does not exclude cluster-scoped objects.
            _ => true,
        };
        let sides = || [subject.object, subject.old].into_iter().flatten();
        in_namespace
            && self
                .objects
                .as_ref()
                .is_none_or(|selector| sides().any(|object| labels_match(selector, object)))
    }
}
