//! SubjectAccessReview and its relatives. Upstream: pkg/registry/authorization.

use serde_json::{Value, json};

use crate::auth::{Question, User};
use crate::error::{Error, Result};
use crate::object;
use crate::server::ApiServer;

impl ApiServer {
    pub(super) async fn review_access(&self, user: &User, review: &Value) -> Result<Value> {
        let part = |path: &str, field: &str| {
            object::at(review, path).map_or("", |attributes| object::text(attributes, field)).to_owned()
        };
        let (of_resource, of_path) = ("spec.resourceAttributes", "spec.nonResourceAttributes");
        let is_path = object::at(review, of_path).is_some_and(Value::is_object);
        if is_path == object::at(review, of_resource).is_some_and(Value::is_object) {
            let why = "exactly one of nonResourceAttributes or resourceAttributes must be specified";
            return Err(Error::bad_request(why));
        }
        let verb = part(if is_path { of_path } else { of_resource }, "verb");
        let question = Question {
            user,
            verb: &verb,
            group: &part(of_resource, "group"),
            resource: &part(of_resource, "resource"),
            subresource: &part(of_resource, "subresource"),
            namespace: &part(of_resource, "namespace"),
            name: &part(of_resource, "name"),
            path: &part(of_path, "path"),
            selector: "",
        };
        let allowed = self.authorizer.allows(&question).await?;
        Ok(json!({ "allowed": allowed }))
    }

    pub(super) async fn review_rules(&self, user: &User, review: &Value) -> Result<Value> {
        let rules = self.authorizer.rules_of(user, object::text(review, "spec.namespace")).await?;
        let (mut resources, mut paths) = (Vec::new(), Vec::new());
        if user.is_master() {
            resources.push(json!({ "verbs": ["*"], "apiGroups": ["*"], "resources": ["*"] }));
            paths.push(json!({ "verbs": ["*"], "nonResourceURLs": ["*"] }));
        }
        for rule in rules {
            if !rule.resources.is_empty() {
                let mut told =
                    json!({ "verbs": rule.verbs, "apiGroups": rule.groups, "resources": rule.resources });
                if !rule.names.is_empty() {
                    told["resourceNames"] = json!(rule.names);
                }
                resources.push(told);
            }
            if !rule.paths.is_empty() {
                paths.push(json!({ "verbs": rule.verbs, "nonResourceURLs": rule.paths }));
            }
        }
        Ok(json!({ "resourceRules": resources, "nonResourceRules": paths, "incomplete": false }))
    }
}
