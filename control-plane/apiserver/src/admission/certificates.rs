//! CertificateSigningRequests: records the requester, and has the plugins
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
use crate::error::{Error, Result};
use crate::lister::Listers;
use crate::object;
use crate::request::{RequestContext, Target};
use crate::resource::SubresourceKind;
use crate::signing::{self, Requested};

/// The admission plugins of CertificateSigningRequests.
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
        if attrs.old.is_none() {
            sign_for(new, writer);
        }
        Ok(())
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
