//! SubjectAccessReview and its relatives. Upstream: pkg/registry/authorization, pkg/apis/authorization/validation.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use crate::auth::{AuthorizerAttributes, User};
use crate::error::{Cause, Error, Result};
use crate::labels::LabelSelector;
use crate::object;
use crate::request::Target;
use crate::selector::FieldSelector;
use crate::server::ApiServer;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    resource_attributes: Option<Attributes>,
    non_resource_attributes: Option<Attributes>,
    user: String,
    uid: String,
    groups: Option<Vec<String>>,
    extra: Option<BTreeMap<String, Option<Vec<String>>>>,
}

/// ResourceAttributes, or NonResourceAttributes with `verb` and `path` alone.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Attributes {
    verb: String,
    path: String,
    group: String,
    version: String,
    resource: String,
    subresource: String,
    namespace: String,
    name: String,
    field_selector: Option<SelectorAttributes>,
    label_selector: Option<SelectorAttributes>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct SelectorAttributes {
    raw_selector: String,
    requirements: Option<Vec<Requirement>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Requirement {
    key: String,
    operator: String,
    values: Option<Vec<String>>,
}

impl Requirement {
    fn values(&self) -> &[String] {
        self.values.as_deref().unwrap_or_default()
    }

    /// As a term of a field selector, if it can be one.
    fn field_term(&self) -> Option<String> {
        let (operator, value) = match (self.operator.as_str(), self.values()) {
            _ if self.key.contains(['\\', ',', '=', '!']) => return None,
            ("In", [value]) => ("=", value),
            ("NotIn", [value]) => ("!=", value),
            _ => return None,
        };
        let value = value.replace('\\', "\\\\").replace(',', "\\,").replace('=', "\\=");
        Some(format!("{}{operator}{value}", self.key))
    }
}

impl SelectorAttributes {
    fn requirements(&self) -> &[Requirement] {
        self.requirements.as_deref().unwrap_or_default()
    }

    fn validate(&self, field: &str, causes: &mut Vec<Cause>) {
        match (self.raw_selector.is_empty(), self.requirements().is_empty()) {
            (false, false) => causes.push(Cause::invalid(
                format!("{field}.rawSelector"),
                &self.raw_selector.as_str().into(),
                "may not specified at the same time as requirements",
            )),
            (true, true) => {
                let hint = format!("when {field} is specified, requirements or rawSelector is required");
                causes.push(Cause::required(format!("{field}.requirements"), &hint));
            }
            _ => {}
        }
        for (index, requirement) in self.requirements().iter().enumerate() {
            let field = |name: &str| format!("{field}.requirements[{index}].{name}");
            if requirement.key.is_empty() {
                causes.push(Cause::required(field("key"), "must be specified"));
            }
            match (requirement.operator.as_str(), requirement.values().is_empty()) {
                ("In" | "NotIn", true) => {
                    causes.push(Cause::required(
                        field("values"),
                        "must be specified when `operator` is 'In' or 'NotIn'",
                    ));
                }
                ("Exists" | "DoesNotExist", false) => {
                    let why = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
                    causes.push(Cause::forbidden(field("values"), why));
                }
                _ => {}
            }
        }
    }
}

/// Reports that only `usable` of a selector's terms apply, if not all do. Dropping terms never allows more.
fn ignored(field: &str, usable: usize, all: usize) -> Option<String> {
    let how = if usable > 0 { "partially ignored" } else { "ignored" };
    (usable < all).then(|| format!("spec.resourceAttributes.{field} {how} due to parse error"))
}

impl Attributes {
    /// The field selector in query form, and its ignored terms.
    fn field_selector(&self) -> (String, Option<String>) {
        let Some(selector) = &self.field_selector else { return (String::new(), None) };
        if selector.raw_selector.is_empty() {
            let terms: Vec<String> =
                selector.requirements().iter().filter_map(Requirement::field_term).collect();
            return (terms.join(","), ignored("fieldSelector", terms.len(), selector.requirements().len()));
        }
        match FieldSelector::required_values(&selector.raw_selector, "") {
            Some(_) => (selector.raw_selector.clone(), None),
            None => (String::new(), ignored("fieldSelector", 0, 1)),
        }
    }

    /// The label selector's ignored terms. Neither RBAC nor the Node authorizer reads the rest.
    fn label_selector_error(&self) -> Option<String> {
        let selector = self.label_selector.as_ref()?;
        if selector.raw_selector.parse::<LabelSelector>().is_err() {
            return ignored("labelSelector", 0, 1);
        }
        let is_known = |requirement: &&Requirement| {
            matches!(requirement.operator.as_str(), "In" | "NotIn" | "Exists" | "DoesNotExist")
        };
        ignored(
            "labelSelector",
            selector.requirements().iter().filter(is_known).count(),
            selector.requirements().len(),
        )
    }
}

/// The causes for which a review is invalid.
fn validate(target: &Target, review: &Value, spec: &Spec) -> Vec<Cause> {
    let mut causes = Vec::new();
    let invalid = |field: &str, why: &str| {
        Cause::invalid(field, object::at(review, field).unwrap_or(&Value::Null), why)
    };
    let is_local = target.resource.namespaced;
    match (&spec.resource_attributes, &spec.non_resource_attributes) {
        (Some(_), Some(_)) => {
            causes.push(invalid(
                "spec.nonResourceAttributes",
                "cannot be specified in combination with resourceAttributes",
            ));
        }
        (None, None) => causes.push(invalid(
            "spec.resourceAttributes",
            "exactly one of nonResourceAttributes or resourceAttributes must be specified",
        )),
        (None, Some(_)) if is_local => {
            causes.push(invalid("spec.nonResourceAttributes", "disallowed on this kind of request"));
        }
        (Some(attributes), None) if is_local && attributes.namespace != target.namespace => {
            causes.push(invalid("spec.resourceAttributes.namespace", "must match metadata.namespace"));
        }
        _ => {}
    }
    let has_subject = !spec.user.is_empty() || spec.groups.as_ref().is_some_and(|groups| !groups.is_empty());
    if !has_subject && target.resource.kind != "SelfSubjectAccessReview" {
        causes.push(Cause::invalid(
            "spec.user",
            &"".into(),
            "at least one of user or group must be specified",
        ));
    }
    if let Some(Attributes { field_selector, label_selector, .. }) = &spec.resource_attributes {
        for (name, selector) in [("fieldSelector", field_selector), ("labelSelector", label_selector)] {
            if let Some(selector) = selector {
                selector.validate(&format!("spec.resourceAttributes.{name}"), &mut causes);
            }
        }
    }
    let is_set = |field: &&str| match &review["metadata"][*field] {
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
        _ => false,
    };
    if ["name", "generateName", "labels", "annotations", "finalizers", "ownerReferences"].iter().any(is_set) {
        causes.push(invalid(
            "metadata",
            if is_local { "must be empty except for namespace" } else { "must be empty" },
        ));
    }
    causes
}

impl ApiServer {
    /// The status of a SubjectAccessReview, a LocalSubjectAccessReview or a SelfSubjectAccessReview.
    pub(super) async fn review_access(
        &self,
        target: &Target,
        requester: &User,
        review: &mut Value,
    ) -> Result<Value> {
        let spec = Option::<Spec>::deserialize(&review["spec"])
            .map_err(|error| Error::bad_request(error.to_string()))?;
        let spec = spec.unwrap_or_default();
        let causes = validate(target, review, &spec);
        if !causes.is_empty() {
            return Err(Error::invalid(&target.resource, "", &causes));
        }
        if target.resource.namespaced {
            object::set(review, "namespace", Some(target.namespace.as_str().into()))?;
        }
        let extra = spec.extra.into_iter().flatten().map(|(key, values)| (key, values.unwrap_or_default()));
        let subject = User {
            name: spec.user,
            uid: spec.uid,
            groups: spec.groups.unwrap_or_default(),
            extra: extra.collect(),
        };
        let is_path = spec.non_resource_attributes.is_some();
        let attributes = spec.resource_attributes.or(spec.non_resource_attributes).unwrap_or_default();
        let (selector, field_error) = attributes.field_selector();
        let authz = AuthorizerAttributes {
            user: if target.resource.kind == "SelfSubjectAccessReview" { requester } else { &subject },
            verb: &attributes.verb,
            group: &attributes.group,
            resource: &attributes.resource,
            subresource: &attributes.subresource,
            namespace: &attributes.namespace,
            name: &attributes.name,
            // Only a rule for all paths matches the empty one.
            path: if is_path && attributes.path.is_empty() { "*" } else { &attributes.path },
            selector: &selector,
        };
        let version = if attributes.version.is_empty() { "*" } else { &attributes.version };
        let decision = self.authorizer.decide(&authz, version).await?;
        let mut status = json!({ "allowed": decision.is_allowed() });
        let mut errors: Vec<String> =
            field_error.into_iter().chain(attributes.label_selector_error()).collect();
        if let Some(refusal) = decision.refusal() {
            errors.extend_from_slice(&refusal.errors);
            if refusal.denied {
                status["denied"] = true.into();
            }
        }
        for (field, text) in [("reason", decision.reason()), ("evaluationError", errors.join("; "))] {
            if !text.is_empty() {
                status[field] = text.into();
            }
        }
        Ok(status)
    }

    /// The status of a SelfSubjectRulesReview.
    pub(super) async fn review_rules(&self, user: &User, review: &Value) -> Result<Value> {
        let namespace = object::text(review, "spec.namespace");
        if namespace.is_empty() {
            return Err(Error::bad_request("no namespace on request"));
        }
        let (rules, mut error) = self.authorizer.resolve(user, namespace).await?;
        let (mut resources, mut paths) = (Vec::new(), Vec::new());
        for rule in rules {
            if !rule.resources.is_empty() {
                let mut listed =
                    json!({ "verbs": rule.verbs, "apiGroups": rule.groups, "resources": rule.resources });
                if !rule.names.is_empty() {
                    listed["resourceNames"] = json!(rule.names);
                }
                resources.push(listed);
            }
            if !rule.paths.is_empty() {
                paths.push(json!({ "verbs": rule.verbs, "nonResourceURLs": rule.paths }));
            }
        }
        let is_node = user.node().is_some();
        let incomplete = is_node || self.authorizer.has_webhook();
        if incomplete {
            let authorizer = if is_node { "node" } else { "webhook" };
            error = format!("{authorizer} authorizer does not support user rule resolution");
        }
        let mut status =
            json!({ "resourceRules": resources, "nonResourceRules": paths, "incomplete": incomplete });
        if !error.is_empty() {
            status["evaluationError"] = error.into();
        }
        Ok(status)
    }
}
