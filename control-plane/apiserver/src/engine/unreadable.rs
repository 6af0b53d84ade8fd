//! Stored objects that cannot be read: corrupt, nested too deeply, or encrypted with a key that is not here.
//!
//! Lists and watches omit them. They can be deleted. An unreadable policy fails closed.
//!
//! Upstream: `AllowUnsafeMalformedObjectDeletion` and `registry/generic/registry/corrupt_obj_deleter.go`.

use serde_json::json;

use super::{DeleteOptions, Deleted, Engine, RequestContext, Target, metadata, storage_prefix};
use crate::admission::Operation;
use crate::error::{Error, Result};
use crate::object;
use crate::request::User;
use crate::resource::{Resource, SubresourceKind};
use crate::storage::{Outcome, Stored};

const ADMISSION_GROUP: &str = "admissionregistration.k8s.io";

impl Engine {
    /// Deletes an object as [`Engine::delete`] does, and also one that cannot be read.
    ///
    /// # Errors
    /// As [`Engine::delete`].
    pub(crate) async fn delete_any(
        &self,
        ctx: &RequestContext,
        target: &Target,
        options: &DeleteOptions,
    ) -> Result<Deleted> {
        let error = match self.delete(ctx, target, options).await {
            Err(error) if error.is_unreadable() => error,
            done => return done,
        };
        let (resource, key) = (&target.resource, target.key());
        let kv = self.storage.get(storage_prefix(resource)?, &key, false).await?;
        let kv = kv.ok_or_else(|| Error::not_found(resource, &target.name))?;
        // The error may be about an object that admission needs; and a UID cannot be compared.
        if Stored::read(resource, &kv).is_ok() || !options.uid.is_empty() {
            return Err(error);
        }
        // Admission gets a stub with the known metadata.
        let mut known = json!({ "name": target.name, "resourceVersion": kv.mod_revision.to_string() });
        if resource.namespaced {
            known["namespace"] = target.namespace.as_str().into();
        }
        let known = object::ordered(json!({ "metadata": known }), &resource.api_version(), &resource.kind);
        metadata::check_expected(resource, &known, "", &options.version)?;
        self.admit(ctx, target, Operation::Delete, None, Some(&known)).await?;
        self.admit_validating(ctx, target, Operation::Delete, None, Some(&known)).await?;
        let mut revision = kv.mod_revision;
        if !ctx.dry_run {
            match self.storage.delete(storage_prefix(resource)?, &key, revision).await? {
                Outcome::Done(deleted) => revision = deleted,
                Outcome::Changed(_) => return Err(Error::modified(resource, &target.name)),
            }
            tracing::warn!(resource = resource.qualified(), key, "deleted an unreadable object");
        }
        ctx.warn(format!("deleted without regard to its finalizers: {error}"));
        Ok(Deleted { answer: metadata::success(resource, &known), gone: true, revision })
    }

    /// Rejects a write that an unreadable policy might forbid. Admission has already synced the policy caches.
    ///
    /// # Errors
    /// 500, which names the policy.
    pub(super) fn check_policies_readable(
        &self,
        ctx: &RequestContext,
        target: &Target,
        operation: Operation,
    ) -> Result<()> {
        // The policy must be removable, the server able to start, and nodes and leaders to stay alive.
        let resource = &target.resource;
        if !self.caches.has_unreadable()
            || resource.group == ADMISSION_GROUP
            || resource.builtin() == "Lease"
            || ctx.user.name == User::server().name
        {
            return Ok(());
        }
        let is_status = target.part.as_ref().is_some_and(|part| part.part == SubresourceKind::Status);
        let may_use_more = resource.namespaced && operation != Operation::Delete && !is_status;
        let key_prefix = format!("{}/", target.namespace);
        self.refuse_unreadable(|policy, key| match policy.builtin() {
            "ResourceQuota" | "LimitRange" => may_use_more && key.starts_with(&key_prefix),
            _ => policy.group == ADMISSION_GROUP,
        })
    }

    /// The same for a CONNECT request, which webhooks and admission policies may forbid.
    pub(super) fn check_connect_policies_readable(&self) -> Result<()> {
        if !self.caches.has_unreadable() {
            return Ok(());
        }
        self.refuse_unreadable(|policy, _| policy.group == ADMISSION_GROUP)
    }

    fn refuse_unreadable(&self, applies: impl Fn(&Resource, &str) -> bool) -> Result<()> {
        self.caches.find_unreadable(applies).map_or(Ok(()), |(policy, key)| {
            Err(Error::internal(format!(
                "{policy} {key:?} cannot be read and may apply to this request; delete it"
            )))
        })
    }
}
