//! TokenRequest and TokenReview. Upstream: pkg/registry/core/serviceaccount/storage, pkg/registry/authentication.

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::auth::{Bound, MAX_SECONDS, MIN_SECONDS, Review, TokenRequest};
use crate::error::{Cause, Error, Result};
use crate::object;
use crate::request::{RequestContext, Target};
use crate::server::ApiServer;

const GROUP: &str = "authentication.k8s.io";
/// The lifetime of a token whose request names none.
const TOKEN_SECONDS: i64 = 60 * 60;

#[derive(Default, Deserialize)]
#[serde(default)]
struct TokenReviewSpec {
    token: String,
    audiences: Option<Vec<String>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct TokenRequestSpec {
    audiences: Option<Vec<String>>,
    expiration_seconds: Option<i64>,
    bound_object_ref: Option<BoundObjectReference>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct BoundObjectReference {
    api_version: String,
    kind: String,
    name: String,
    uid: String,
}

/// What a token needs of the object that it is bound to. The rest, which may be large, is skipped.
#[derive(Default, Deserialize)]
#[serde(default)]
struct BoundObject {
    metadata: BoundMetadata,
    spec: BoundSpec,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct BoundMetadata {
    uid: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct BoundSpec {
    service_account_name: String,
    node_name: String,
}

fn spec<T: DeserializeOwned + Default>(body: &Value) -> Result<T> {
    let spec =
        Option::<T>::deserialize(&body["spec"]).map_err(|_| Error::bad_request("spec is malformed"))?;
    Ok(spec.unwrap_or_default())
}

fn uid(object: &Value) -> String {
    object::text(object, "metadata.uid").to_owned()
}

fn conflict(resource: &str, name: &str, why: &str) -> Error {
    Error::new(409, "Conflict", format!("Operation cannot be fulfilled on {resource} {name:?}: {why}"))
}

impl ApiServer {
    pub(super) async fn review_token(&self, review: &Value) -> Result<Value> {
        let TokenReviewSpec { token, audiences } = spec(review)?;
        if token.is_empty() {
            return Err(Error::bad_request("token is required for TokenReview in authentication"));
        }
        Ok(match self.authenticator.review(&self.engine, &token, &audiences.unwrap_or_default()).await? {
            Review::Accepted(token) => {
                json!({ "authenticated": true, "user": token.user.info(), "audiences": token.audiences })
            }
            Review::Rejected(error) => json!({ "user": {}, "error": error }),
        })
    }

    /// Serves a TokenRequest.
    pub(super) async fn token(
        &self,
        target: &Target,
        ctx: &RequestContext,
        mut request: Value,
    ) -> Result<Value> {
        let invalid = |name: &str, field: &str, value: Value, why: &str| {
            Error::invalid_kind(GROUP, "TokenRequest", name, &[Cause::invalid(field, &value, why)])
        };
        for (field, expected) in [("name", &target.name), ("namespace", &target.namespace)] {
            let path = format!("metadata.{field}");
            let given = object::text(&request, &path);
            if !given.is_empty() && given != expected {
                let why = format!("must match the service account {field} if specified");
                return Err(invalid(&target.name, &path, given.into(), &why));
            }
        }
        let whole = Target { part: None, ..target.clone() };
        let account = uid(&self.engine.get(&whole, false).await?.value()?);
        let given = uid(&request);
        if !given.is_empty() && given != account {
            let why = format!(
                "the UID in the token request ({given}) does not match the UID of the service account ({account})"
            );
            return Err(conflict("TokenRequest.authentication.k8s.io", &target.name, &why));
        }
        let spec: TokenRequestSpec = spec(&request)?;
        let seconds = spec.expiration_seconds.unwrap_or(TOKEN_SECONDS);
        if !(MIN_SECONDS..=MAX_SECONDS).contains(&seconds) {
            let bound =
                if seconds < MIN_SECONDS { "less than 10 minutes" } else { "larger than 2^32 seconds" };
            let why = format!("may not specify a duration {bound}");
            return Err(invalid("", "spec.expirationSeconds", seconds.into(), &why));
        }
        let audiences = spec.audiences.filter(|audiences| !audiences.is_empty());
        let mut wanted = TokenRequest {
            namespace: target.namespace.clone(),
            account: Bound { name: target.name.clone(), uid: account },
            pod: None,
            node: None,
            secret: None,
            audiences: audiences.unwrap_or_else(|| self.tokens.api_audiences().to_vec()),
            seconds: seconds.min(self.tokens.max_seconds()),
        };
        if let Some(reference) = &spec.bound_object_ref {
            self.bind_token(reference, &mut wanted).await?;
        }
        let pods_node = wanted.pod.as_ref().and(wanted.node.as_ref()).map(|node| node.name.as_str());
        if ctx.user.node().is_some_and(|node| Some(node) != pods_node) {
            let why = "a node may only request tokens bound to its own pods";
            return Err(Error::forbidden(&target.resource, &target.name, why));
        }
        if wanted.seconds < seconds {
            ctx.warn(format!(
                "requested expiration of {seconds} seconds shortened to {} seconds",
                wanted.seconds
            ));
        }
        let (token, end) = Box::pin(self.tokens.issue(&wanted)).await?;
        request["metadata"]["name"] = target.name.clone().into();
        request["metadata"]["namespace"] = target.namespace.clone().into();
        request["metadata"]["uid"] = wanted.account.uid.into();
        request["metadata"]["creationTimestamp"] = object::timestamp(object::now()).into();
        request["spec"]["expirationSeconds"] = wanted.seconds.into();
        request["spec"]["audiences"] = wanted.audiences.into();
        request["status"] = json!({ "token": token, "expirationTimestamp": object::timestamp(end) });
        Ok(request)
    }

    /// Binds a token to the pod, Secret or node of `boundObjectRef`.
    async fn bind_token(&self, reference: &BoundObjectReference, token: &mut TokenRequest) -> Result<()> {
        let BoundObjectReference { api_version, kind, name, uid: given } = reference;
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version.as_str()));
        let (plural, namespace) = match (group, kind.as_str()) {
            ("", "Pod") => ("pods", token.namespace.as_str()),
            ("", "Secret") => ("secrets", token.namespace.as_str()),
            ("", "Node") => ("nodes", ""),
            _ => {
                let why = format!("cannot bind token to object of type {group}/{version}, Kind={kind}");
                return Err(Error::bad_request(why));
            }
        };
        if name.is_empty() || name.contains('/') {
            return Err(Error::bad_request("spec.boundObjectRef.name must be the name of an object"));
        }
        let found = self.engine.get(&self.target("", plural, namespace, name)?, false).await?;
        let found: BoundObject = serde_json::from_slice(found.json()).map_err(Error::internal)?;
        if plural == "pods" && found.spec.service_account_name != token.account.name {
            return Err(Error::bad_request(format!(
                "cannot bind token for serviceaccount {:?} to pod running with different serviceaccount name.",
                token.account.name
            )));
        }
        if !given.is_empty() && *given != found.metadata.uid {
            let why = format!(
                "the UID in the bound object reference ({given}) does not match the UID in record. The object might \
                 have been deleted and then recreated"
            );
            return Err(conflict(kind, name, &why));
        }
        let bound = Some(Bound { name: name.clone(), uid: found.metadata.uid });
        match plural {
            "nodes" => token.node = bound,
            "secrets" => token.secret = bound,
            _ => token.pod = bound,
        }
        let node = found.spec.node_name.as_str();
        if token.pod.is_some() && !node.is_empty() {
            // A pod may name a node that is not registered; its token then has the name alone.
            let uid = match self.engine.get(&self.target("", "nodes", "", node)?, true).await {
                Err(error) if error.is_not_found() => String::new(),
                node => uid(&node?.value()?),
            };
            token.node = Some(Bound { name: node.to_owned(), uid });
        }
        Ok(())
    }
}
