//! TokenRequest and TokenReview. Upstream: pkg/registry/core/serviceaccount/storage, pkg/registry/authentication.

use serde_json::{Value, json};

use crate::auth::{Bound, TokenRequest};
use crate::engine::{Target, Writer};
use crate::error::{Cause, Error, Result};
use crate::object;
use crate::server::ApiServer;

/// The lifetime of a token whose request names none.
const TOKEN_SECONDS: i64 = 60 * 60;

impl ApiServer {
    pub(super) async fn review_token(&self, review: &Value) -> Result<Value> {
        let audiences = object::at(review, "spec.audiences").and_then(Value::as_array).into_iter().flatten();
        let audiences: Vec<String> = audiences.filter_map(Value::as_str).map(str::to_owned).collect();
        let token = object::text(review, "spec.token");
        match self.authenticator.by_token(&self.engine, token, &audiences).await? {
            Some(user) => {
                let audiences =
                    if audiences.is_empty() { vec![self.tokens.issuer().to_owned()] } else { audiences };
                Ok(json!({ "authenticated": true, "user": user.info(), "audiences": audiences }))
            }
            None => Ok(json!({ "user": {}, "error": "the token does not count" })),
        }
    }

    /// A token for a service account.
    pub(super) async fn token(&self, target: &Target, writer: &Writer, mut request: Value) -> Result<Value> {
        let whole = Target { part: None, ..target.clone() };
        let account = self.engine.get(&whole, false).await?.value()?;
        let uid = |object: &Value| object::text(object, "metadata.uid").to_owned();
        let seconds =
            object::at(&request, "spec.expirationSeconds").and_then(Value::as_i64).unwrap_or(TOKEN_SECONDS);
        if seconds < crate::auth::MIN_SECONDS {
            let cause = Cause::invalid(
                "spec.expirationSeconds",
                &seconds.into(),
                "may not specify a duration less than 10 minutes",
            );
            return Err(Error::invalid_kind("authentication.k8s.io", "TokenRequest", &target.name, &[cause]));
        }
        let audiences =
            object::at(&request, "spec.audiences").and_then(Value::as_array).into_iter().flatten();
        let mut wanted = TokenRequest {
            namespace: target.namespace.clone(),
            account: Bound { name: target.name.clone(), uid: uid(&account) },
            pod: None,
            node: None,
            secret: None,
            audiences: audiences.filter_map(Value::as_str).map(str::to_owned).collect(),
            seconds,
        };
        // The node of the pod that it is bound to.
        let mut on = String::new();
        if let Some(bound) = object::at(&request, "spec.boundObjectRef").filter(|bound| bound.is_object()) {
            let (plural, name) = match object::text(bound, "kind") {
                "Pod" => ("pods", object::text(bound, "name")),
                "Secret" => ("secrets", object::text(bound, "name")),
                other => {
                    return Err(Error::bad_request(format!("cannot bind token to object of type {other}")));
                }
            };
            let resource = self.registry.get("", "v1", plural).ok_or_else(Error::unknown_resource)?;
            let of =
                Target { resource: resource.clone(), name: name.to_owned(), part: None, ..target.clone() };
            let found = self.engine.get(&of, false).await?.value()?;
            let given = object::text(bound, "uid");
            if !given.is_empty() && given != uid(&found) {
                let why = format!(
                    "the UID in the bound object reference ({given}) does not match the UID in record ({})",
                    uid(&found)
                );
                return Err(Error::conflict(resource, name, why));
            }
            let own = object::text(&found, "spec.serviceAccountName");
            if plural == "pods" && own != target.name {
                return Err(Error::bad_request(format!(
                    "cannot bind token for serviceaccount {:?} to pod running with different serviceaccount name.",
                    target.name
                )));
            }
            let bound = Some(Bound { name: name.to_owned(), uid: uid(&found) });
            if plural == "pods" {
                wanted.pod = bound
            } else {
                wanted.secret = bound
            }
            on = object::text(&found, "spec.nodeName").to_owned();
        }
        if writer.user.node().is_some_and(|node| node != on) {
            let why = "a node gets tokens that are bound to its own pods alone";
            return Err(Error::forbidden(&target.resource, &target.name, why));
        }
        if !on.is_empty() {
            let nodes = self.registry.get("", "v1", "nodes").ok_or_else(Error::unknown_resource)?;
            // A pod may name a node that is not registered; its token then has the name alone.
            let uid = match self.engine.get(&Target::new(nodes, "", &on), true).await {
                Err(error) if error.code() == 404 => String::new(),
                node => uid(&node?.value()?),
            };
            wanted.node = Some(Bound { name: on, uid });
        }
        let (token, end) = self.tokens.make(&wanted).map_err(Error::internal)?;
        request["metadata"]["name"] = target.name.clone().into();
        request["metadata"]["namespace"] = target.namespace.clone().into();
        request["spec"]["expirationSeconds"] = seconds.into();
        if wanted.audiences.is_empty() {
            request["spec"]["audiences"] = json!([self.tokens.issuer()]);
        }
        request["status"] = json!({ "token": token, "expirationTimestamp": object::timestamp(end) });
        Ok(request)
    }
}
