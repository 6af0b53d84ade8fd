//! Requests for certificates: those of kubelets are approved where roles allow it, approved ones
//! are signed, and old ones go.

mod signers;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use skiff_apiserver::Client;
use skiff_apiserver::auth::{Question, User};
use skiff_apiserver::cache::Change;
use skiff_apiserver::error::{Error, Result};
use skiff_apiserver::object;
use skiff_apiserver::signing::{self, KUBELET_CLIENT, Requested};

use crate::controller::{Controller, itself};
use crate::key::Key;
use crate::lister::Lister;
use crate::work::{Work, exactly, uid};

/// How long a request is kept that nobody has decided about, and one that is done with.
const PENDING: i64 = 24 * 3600;
const DONE: i64 = 3600;

/// Who certifies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Authority {
    /// The one that clients of the API are certified by.
    Clients,
    /// The one that servers are certified by.
    Servers,
}

/// Makes certificates: whoever has the authorities.
pub trait Signer: Send + Sync {
    /// Certifies a request, in PEM, as it is, for these usages and at most so long; answers the
    /// certificate, in PEM. May take its time.
    ///
    /// # Errors
    /// A sentence: the request or a usage cannot be used.
    fn sign(
        &self,
        authority: Authority,
        request: &[u8],
        usages: &[String],
        lifetime: Option<Duration>,
    ) -> std::result::Result<String, String>;
}

/// Looks after requests.
pub(super) struct Certificates {
    requests: Lister,
    signer: Option<Arc<dyn Signer>>,
}

impl Certificates {
    pub(super) fn new(client: &Client, signer: Option<Arc<dyn Signer>>) -> Result<Certificates> {
        let requests = Lister::new(client, "certificates.k8s.io", "certificatesigningrequests")?;
        Ok(Certificates { requests, signer })
    }

    /// Approves what a kubelet asks for as a client, where it may ask for that.
    async fn approve(&self, work: &Work, key: &Key, request: &Value) -> Result<()> {
        let signer = object::text(request, "spec.signerName");
        let Ok(requested) = Requested::of(request) else { return Ok(()) };
        if signer != KUBELET_CLIENT || signers::check(signer, &requested, &usages(request)) != Some(Ok(())) {
            return Ok(());
        }
        let user = requester(request);
        // A kubelet for itself, or somebody for a new one.
        let own = (user.name == requested.name).then_some("selfnodeclient");
        for subresource in own.into_iter().chain(["nodeclient"]) {
            let question = Question {
                user: &user,
                verb: "create",
                group: &self.requests.resource.group,
                resource: &self.requests.resource.plural,
                subresource,
                namespace: "",
                name: "",
                path: "",
                selector: "",
            };
            if work.client.allows(&question).await? {
                let approved =
                    condition("Approved", "AutoApproved", "A kubelet may ask for this by its roles.");
                let add = move |request: &mut Value| add_condition(request, &approved);
                return work.change(&self.requests, key, uid(request), "approval", add).await.map(drop);
            }
        }
        Ok(())
    }

    /// Signs an approved request, or says why not.
    async fn sign(&self, work: &Work, key: &Key, request: &Value) -> Result<()> {
        let name = object::text(request, "spec.signerName").to_owned();
        let (Some(signer), Some(authority)) = (self.signer.clone(), signers::authority(&name)) else {
            return Ok(());
        };
        let (pem, usages) = (signing::pem(request), usages(request));
        let checked = Requested::of(request)
            .and_then(|requested| signers::check(&name, &requested, &usages).unwrap_or(Ok(())));
        let seconds = request["spec"]["expirationSeconds"].as_u64();
        let made = tokio::task::spawn_blocking(move || {
            checked.and_then(|()| signer.sign(authority, &pem?, &usages, seconds.map(Duration::from_secs)))
        });
        let mut after = request.clone();
        match made.await.map_err(Error::internal)? {
            Ok(certificate) => after["status"]["certificate"] = STANDARD.encode(certificate).into(),
            Err(problem) => {
                add_condition(&mut after, &condition("Failed", "SignerValidationFailure", &problem))?
            }
        }
        work.report(&self.requests, key, request, after["status"].take()).await
    }
}

#[async_trait]
impl Controller for Certificates {
    fn name(&self) -> &'static str {
        "certificate-controller"
    }

    fn follows(&self) -> Vec<&Lister> {
        vec![&self.requests]
    }

    fn due(&self, _kind: &str, change: &Change) -> Vec<Key> {
        itself(change)
    }

    async fn reconcile(&self, work: &Work, key: &Key) -> Result<Option<Duration>> {
        let Some(stored) = self.requests.get(key) else { return Ok(None) };
        let request = stored.value()?;
        let left = end(&request).map(|end| end - object::now());
        if left.is_some_and(|left| left <= 0) {
            work.delete(&self.requests, key, exactly(uid(&request))).await?;
            return Ok(None);
        }
        let is = |condition| signing::is(&request, condition);
        let is_signed = !object::text(&request, "status.certificate").is_empty();
        if is("Approved") && !is("Denied") && !is("Failed") && !is_signed {
            self.sign(work, key, &request).await?;
        } else if !is("Approved") && !is("Denied") {
            self.approve(work, key, &request).await?;
        }
        Ok(left.and_then(|left| u64::try_from(left).ok()).map(Duration::from_secs))
    }
}

/// When a request is old; never where somebody else is still to sign it.
fn end(request: &Value) -> Option<i64> {
    let conditions = request["status"]["conditions"].as_array().into_iter().flatten();
    let decided = conditions.filter_map(|condition| object::time(condition, "lastUpdateTime")).max();
    let is_done = ["Denied", "Failed"].iter().any(|condition| signing::is(request, condition))
        || !object::text(request, "status.certificate").is_empty();
    match decided {
        None => object::time(request, "metadata.creationTimestamp").map(|made| made + PENDING),
        Some(decided) => is_done.then_some(decided + DONE),
    }
}

fn usages(request: &Value) -> Vec<String> {
    let usages = request["spec"]["usages"].as_array().into_iter().flatten();
    usages.filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Who has asked, as the server wrote it down.
fn requester(request: &Value) -> User {
    let groups = request["spec"]["groups"].as_array().into_iter().flatten();
    User {
        name: object::text(request, "spec.username").to_owned(),
        groups: groups.filter_map(Value::as_str).map(str::to_owned).collect(),
        ..User::default()
    }
}

fn condition(kind: &str, reason: &str, message: &str) -> Value {
    let now = object::timestamp(object::now());
    json!({
        "type": kind, "status": "True", "reason": reason, "message": message,
        "lastUpdateTime": now, "lastTransitionTime": now,
    })
}

fn add_condition(request: &mut Value, condition: &Value) -> Result<()> {
    let conditions = &mut request["status"]["conditions"];
    match conditions.as_array_mut() {
        Some(conditions) => conditions.push(condition.clone()),
        None => *conditions = json!([condition]),
    }
    Ok(())
}

pub(crate) fn start(
    context: &mut crate::manager::ControllerContext,
) -> std::result::Result<(), skiff_kube::Error> {
    context.spawn_legacy(Certificates::new(&context.legacy.client, context.options.signer.clone())?);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_decided_goes_after_an_hour() {
        let request = |status: Value| {
            let mut request =
                json!({ "metadata": { "creationTimestamp": object::timestamp(0) }, "status": status });
            for condition in request["status"]["conditions"].as_array_mut().into_iter().flatten() {
                condition["status"] = "True".into();
                condition["lastUpdateTime"] = object::timestamp(100).into();
            }
            request
        };
        let approved = json!([{ "type": "Approved" }]);
        assert_eq!(end(&request(json!({}))), Some(PENDING));
        assert_eq!(end(&request(json!({ "conditions": [{ "type": "Denied" }] }))), Some(100 + DONE));
        assert_eq!(end(&request(json!({ "conditions": approved }))), None, "its signer may take his time");
        assert_eq!(end(&request(json!({ "conditions": approved, "certificate": "eA==" }))), Some(100 + DONE));
    }
}
