//! CertificateSigningRequests: what their strategy does with the requester and the conditions, and the plugins
//! `CertificateApproval`, `CertificateSigning` and `CertificateSubjectRestriction`.
//!
//! Upstream: `pkg/registry/certificates/certificates` and `plugin/pkg/admission/certificates`.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use serde_json::{Value, json};

use super::config::{AdmissionConfig, Plugin};
use super::{AdmissionPlugin, Attributes, MutableAttributes, Operation};
use crate::auth::{Authorizer, AuthorizerAttributes};
use crate::error::{Cause, Error, Result};
use crate::lister::Listers;
use crate::object;
use crate::request::{RequestContext, Target};
use crate::resource::SubresourceKind;
use crate::signing::{self, Requested};

/// The conditions that cannot be removed.
const DECISIONS: [&str; 2] = ["Approved", "Denied"];

/// The admission plugins and the strategy of CertificateSigningRequests.
pub struct SigningRequests {
    authorizer: Arc<Authorizer>,
    enabled: BTreeSet<Plugin>,
}

impl SigningRequests {
    /// Checks signers with this authorizer.
    #[must_use]
    pub fn new(authorizer: Arc<Authorizer>) -> SigningRequests {
        SigningRequests { authorizer, enabled: AdmissionConfig::default().enabled }
    }

    /// Without those of the three plugins that are disabled.
    pub(super) fn with(self, config: &AdmissionConfig) -> SigningRequests {
        SigningRequests { enabled: config.enabled.clone(), ..self }
    }

    /// Authorizes a verb on the request's signer.
    async fn check_signer(
        &self,
        writer: &RequestContext,
        target: &Target,
        verb: &str,
        signer: &str,
    ) -> Result<()> {
        let all = format!("{}/*", signer.split('/').next().unwrap_or_default());
        for name in [signer, &all] {
            let authz = AuthorizerAttributes {
                user: &writer.user,
                verb,
                group: &target.resource.group,
                resource: "signers",
                subresource: "",
                namespace: "",
                name,
                path: "",
                selector: "",
            };
            if self.authorizer.allows(&authz).await? {
                return Ok(());
            }
        }
        let why = format!("user not permitted to {verb} requests with signerName {signer:?}");
        Err(Error::forbidden(&target.resource, &target.name, why))
    }
}

#[async_trait]
impl AdmissionPlugin for SigningRequests {
    async fn admit(&self, _listers: &dyn Listers, attrs: MutableAttributes<'_>) -> Result<()> {
        let (target, writer) = (attrs.target, attrs.writer);
        let Some(new) = attrs.object else { return Ok(()) };
        if target.resource.builtin() != "CertificateSigningRequest" || attrs.operation == Operation::Delete {
            return Ok(());
        }
        match (attrs.old, target.part.as_ref().map(|part| part.part)) {
            (None, _) => {
                sign_for(new, writer);
                Ok(())
            }
            (Some(old), Some(SubresourceKind::Approval)) if new["status"] != old["status"] => {
                date(new);
                check_decisions(target, new, old)
            }
            (Some(old), Some(SubresourceKind::Status)) if new["status"] != old["status"] => {
                keep_decisions(new, old);
                date(new);
                check_certificate(target, new, old)
            }
            _ => Ok(()),
        }
    }

    async fn validate(&self, _listers: &dyn Listers, attributes: Attributes<'_>) -> Result<()> {
        let Attributes { writer, target, object, old, .. } = attributes;
        let ("CertificateSigningRequest", Some(new)) = (target.resource.builtin(), object) else {
            return Ok(());
        };
        let signer = object::text(old.unwrap_or(new), "spec.signerName");
        let is_on = |plugin| self.enabled.contains(&plugin);
        match (old, attributes.part()) {
            (None, _) if is_on(Plugin::CertificateSubjectRestriction) => check_groups(target, new, signer),
            (Some(_), Some(SubresourceKind::Approval)) if is_on(Plugin::CertificateApproval) => {
                self.check_signer(writer, target, "approve", signer).await
            }
            (Some(old), Some(SubresourceKind::Status))
                if is_on(Plugin::CertificateSigning) && new["status"] != old["status"] =>
            {
                self.check_signer(writer, target, "sign", signer).await
            }
            _ => Ok(()),
        }
    }
}

/// Sets the requester's identity in the spec, overwriting what the client sent.
fn sign_for(request: &mut Value, writer: &RequestContext) {
    let user = &writer.user;
    let Some(spec) = request["spec"].as_object_mut() else { return };
    for field in ["username", "uid", "groups", "extra"] {
        spec.shift_remove(field);
    }
    spec.insert("username".to_owned(), user.name.clone().into());
    if !user.uid.is_empty() {
        spec.insert("uid".to_owned(), user.uid.clone().into());
    }
    spec.insert("groups".to_owned(), json!(user.groups));
    if !user.extra.is_empty() {
        spec.insert("extra".to_owned(), json!(user.extra));
    }
}

fn check_groups(target: &Target, request: &Value, signer: &str) -> Result<()> {
    // A malformed request is rejected by validation.
    let groups = Requested::of(request).map(|requested| requested.groups).unwrap_or_default();
    match groups.iter().any(|group| group == "system:masters") && signer == signing::CLIENT {
        false => Ok(()),
        true => {
            let why = format!("use of {signer} signer with system:masters group is not allowed");
            Err(Error::forbidden(&target.resource, &target.name, why))
        }
    }
}

fn conditions(request: &Value) -> impl Iterator<Item = &Value> {
    request["status"]["conditions"].as_array().into_iter().flatten()
}

/// Defaults the timestamps of conditions to now.
fn date(request: &mut Value) {
    let now = object::timestamp(object::now());
    for condition in request["status"]["conditions"].as_array_mut().into_iter().flatten() {
        for field in ["lastUpdateTime", "lastTransitionTime"] {
            if condition[field].is_null() {
                condition[field] = now.clone().into();
            }
        }
    }
}

/// Approved and Denied are permanent and mutually exclusive.
fn check_decisions(target: &Target, new: &Value, old: &Value) -> Result<()> {
    let field = "status.conditions";
    let refuse = |why: String| {
        let cause = Cause::invalid(field, &new["status"]["conditions"], why);
        Err(Error::invalid(&target.resource, &target.name, &[cause]))
    };
    if DECISIONS.iter().all(|decision| signing::is(new, decision)) {
        return refuse("Approved and Denied conditions are mutually exclusive".to_owned());
    }
    match conditions(old).find(|condition| !conditions(new).any(|known| known["type"] == condition["type"])) {
        Some(gone) => refuse(format!("updates may not remove a condition of type {}", gone["type"])),
        None => Ok(()),
    }
}

/// A status update cannot approve or deny.
fn keep_decisions(new: &mut Value, old: &Value) {
    let is_decision = |condition: &Value| DECISIONS.iter().any(|decision| condition["type"] == *decision);
    let others = conditions(new).filter(|condition| !is_decision(condition)).cloned();
    let all: Vec<Value> =
        conditions(old).filter(|condition| is_decision(condition)).cloned().chain(others).collect();
    if !all.is_empty() {
        new["status"]["conditions"] = all.into();
    }
}

/// An issued certificate is immutable.
fn check_certificate(target: &Target, new: &Value, old: &Value) -> Result<()> {
    let before = object::text(old, "status.certificate");
    if before.is_empty() || before == object::text(new, "status.certificate") {
        return Ok(());
    }
    let why = "updates may not modify existing certificate content";
    Err(Error::invalid(&target.resource, &target.name, &[Cause::forbidden("status.certificate", why)]))
}
