//! The verb `delete`: immediate, graceful, or deferred by finalizers.
//!
//! Upstream: `Store.Delete` and `rest.BeforeDelete`.

use serde_json::{Value, json};
pub use skiff_kubeapis::ownership::{FOREGROUND, ORPHAN, Propagation};
use skiff_store_api::pb::mvccpb::KeyValue;
use skiff_strategy::scheduling::SYSTEM_PRIORITY_CLASSES;

use super::update::has_spec_finalizers;
use super::{
    Engine, MAX_CONFLICT_RETRIES, RequestContext, Target, is_same, metadata, storage_prefix, storage_version,
    subresource,
};
use crate::admission::Operation;
use crate::error::{Error, Result};
use crate::object;
use crate::storage::Outcome;

/// `metav1.DeleteOptions`.
#[derive(Debug, Clone, Default)]
pub struct DeleteOptions {
    /// `gracePeriodSeconds`; `None` for the object's own grace period.
    pub grace: Option<i64>,
    /// `propagationPolicy`.
    pub propagation: Option<Propagation>,
    /// The UID precondition; empty for none.
    pub uid: String,
    /// The resourceVersion precondition; empty for none.
    pub version: String,
}

/// The result of a deletion.
#[derive(Debug, Clone)]
pub struct Deleted {
    /// The object, or a `Status`.
    pub answer: Value,
    /// The object was removed from storage, not only marked for deletion.
    pub gone: bool,
    /// The revision of the write.
    pub revision: i64,
}

impl DeleteOptions {
    /// Whether a `DeleteOptions` object requests a dry run.
    #[must_use]
    pub fn is_dry(options: &Value) -> bool {
        options.get("dryRun").and_then(Value::as_array).is_some_and(|parts| parts.contains(&"All".into()))
    }

    /// Parses a `DeleteOptions` object.
    ///
    /// # Errors
    /// 422 for an unsupported or contradictory propagation policy.
    pub fn from_object(options: &Value) -> Result<DeleteOptions> {
        let invalid = |cause| Error::invalid_kind("meta.k8s.io", "DeleteOptions", "", &[cause]);
        let orphans = options.get("orphanDependents").and_then(Value::as_bool);
        let propagation = match (object::text(options, "propagationPolicy"), orphans) {
            ("", None) => None,
            ("", Some(true)) | ("Orphan", None) => Some(Propagation::Orphan),
            ("", Some(false)) | ("Background", None) => Some(Propagation::Background),
            ("Foreground", None) => Some(Propagation::Foreground),
            (_, Some(_)) => {
                let why = "orphanDependents and deletionPropagation cannot be both set";
                return Err(invalid(crate::error::Cause::invalid(
                    "propagationPolicy",
                    &options["propagationPolicy"],
                    why,
                )));
            }
            (other, None) => {
                let known = ["Foreground", "Background", "Orphan", "nil"];
                return Err(invalid(crate::error::Cause::unsupported("propagationPolicy", other, &known)));
            }
        };
        Ok(DeleteOptions {
            grace: options.get("gracePeriodSeconds").and_then(Value::as_i64),
            propagation,
            uid: object::text(options, "preconditions.uid").to_owned(),
            version: object::text(options, "preconditions.resourceVersion").to_owned(),
        })
    }
}

impl Engine {
    /// Deletes an object, or sets its deletionTimestamp.
    ///
    /// # Errors
    /// 404 if it does not exist; 409 if a precondition fails; admission and storage errors.
    pub async fn delete(
        &self,
        ctx: &RequestContext,
        target: &Target,
        options: &DeleteOptions,
    ) -> Result<Deleted> {
        if target.resource.builtin() == "PriorityClass"
            && SYSTEM_PRIORITY_CLASSES.iter().any(|(name, _)| *name == target.name)
        {
            let why = "this is a system priority class and cannot be deleted";
            return Err(Error::forbidden(&target.resource, &target.name, why));
        }
        let prefix = storage_prefix(&target.resource)?;
        let mut kv = self.storage.get(prefix, &target.key(), false).await?;
        for _ in 0..MAX_CONFLICT_RETRIES {
            let Some(current) = &mut kv else {
                return Err(Error::not_found(&target.resource, &target.name));
            };
            self.caches.to_served_version(&target.resource, [&mut *current]).await?;
            match self.try_delete(ctx, target, options, current).await? {
                Ok(deleted) => return Ok(deleted),
                Err(now) => kv = now,
            }
        }
        Err(Error::modified(&target.resource, &target.name))
    }

    /// One attempt. On a write conflict the inner error holds the current key-value.
    async fn try_delete(
        &self,
        ctx: &RequestContext,
        target: &Target,
        options: &DeleteOptions,
        kv: &KeyValue,
    ) -> Result<Result<Deleted, Option<KeyValue>>> {
        let resource = &target.resource;
        self.wait_for_decoded(resource, std::slice::from_ref(kv)).await;
        let live = self.live(target, kv)?;
        metadata::check_expected(resource, &live, &options.uid, &options.version)?;
        // An eviction has been admitted as such.
        if target.part.is_none() {
            self.admit(ctx, target, Operation::Delete, None, Some(&live)).await?;
            self.admit_validating(ctx, target, Operation::Delete, None, Some(&live)).await?;
        }
        let grace = grace(&live, target, options);
        let finalizers = finalizers(&live, target, options);
        let (prefix, key, at) = (storage_prefix(resource)?, target.key(), kv.mod_revision);
        let terminating = resource.terminating_crd(&live)?;
        if terminating.is_none() && grace == 0 && finalizers.is_empty() && !has_spec_finalizers(&live, target)
        {
            let mut revision = at;
            if !ctx.dry_run {
                match self.storage.delete(prefix, &key, at).await? {
                    Outcome::Done(deleted) => revision = deleted,
                    Outcome::Changed(now) => return Ok(Err(now)),
                }
                self.release(target, &live, None).await;
            }
            let answer = match resource.strategy.returned {
                true => live,
                false => metadata::success(resource, &live),
            };
            return Ok(Ok(Deleted { answer, gone: true, revision }));
        }
        let waiting = terminating.map_or_else(|| marked(&live, grace, &finalizers, target), Ok)?;
        if is_same(&waiting, &live) {
            return Ok(Ok(Deleted { answer: live, gone: false, revision: at }));
        }
        // The watch cache decodes the result meanwhile.
        drop(live);
        let stored =
            self.caches.to_storage_version(resource, storage_version::stored(resource, waiting)).await?;
        let mut revision = at;
        if !ctx.dry_run {
            let text = object::to_json(&stored)?;
            match self.storage.put(prefix, &key, at, text, 0).await? {
                Outcome::Done(written) => revision = written,
                Outcome::Changed(now) => return Ok(Err(now)),
            }
        }
        Ok(Ok(Deleted {
            answer: subresource::to_response(
                resource,
                self.caches.read_back(resource, stored).await?,
                Some(revision),
            )?,
            gone: false,
            revision,
        }))
    }
}

/// The grace period in seconds. Only scheduled pods have one: their containers must terminate.
fn grace(live: &Value, target: &Target, options: &DeleteOptions) -> i64 {
    let is_over = matches!(object::text(live, "status.phase"), "Succeeded" | "Failed");
    if target.resource.builtin() != "Pod" || object::text(live, "spec.nodeName").is_empty() || is_over {
        return 0;
    }
    let own = object::at(live, "spec.terminationGracePeriodSeconds").and_then(Value::as_i64).unwrap_or(30);
    let wanted = options.grace.unwrap_or(own).max(0);
    // A running grace period can be shortened, never extended.
    let begun = object::at(live, "metadata.deletionGracePeriodSeconds").and_then(Value::as_i64);
    begun.map_or(wanted, |begun| if options.grace.is_some() { wanted.min(begun) } else { begun })
}

/// The object's finalizers after applying the propagation policy.
fn finalizers(live: &Value, target: &Target, options: &DeleteOptions) -> Vec<String> {
    let mut finalizers = object::finalizers(live);
    let has = |name: &str| finalizers.iter().any(|finalizer| finalizer == name);
    // Without an explicit policy, an existing finalizer decides, then the resource's default.
    let before = [(FOREGROUND, Propagation::Foreground), (ORPHAN, Propagation::Orphan)];
    let before = before.into_iter().find(|(name, _)| has(name)).map(|(_, propagation)| propagation);
    let custom = if target.resource.strategy.orphans { Propagation::Orphan } else { Propagation::Background };
    let propagation = options.propagation.or(before).unwrap_or(custom);
    finalizers.retain(|name| name != ORPHAN && name != FOREGROUND);
    match propagation {
        Propagation::Orphan => finalizers.push(ORPHAN.to_owned()),
        Propagation::Foreground => finalizers.push(FOREGROUND.to_owned()),
        Propagation::Background => {}
    }
    finalizers
}

/// The last second that RFC 3339 can express, and so that clients can read.
const END_OF_YEAR_9999: i64 = 253_402_300_799;

/// The object with its deletionTimestamp, grace period and finalizers set.
fn marked(live: &Value, grace: i64, finalizers: &[String], target: &Target) -> Result<Value> {
    let mut object = live.clone();
    let begun = object::at(live, "metadata.deletionGracePeriodSeconds").and_then(Value::as_i64);
    if begun != Some(grace) {
        let end = object::timestamp(object::now().saturating_add(grace).min(END_OF_YEAR_9999));
        object::set(&mut object, "deletionTimestamp", Some(end.into()))?;
        object::set(&mut object, "deletionGracePeriodSeconds", Some(grace.into()))?;
        if object::at(live, "metadata.generation").is_some() {
            metadata::increment_generation(&mut object)?;
        }
    }
    let finalizers = (!finalizers.is_empty()).then(|| json!(finalizers));
    object::set(&mut object, "finalizers", finalizers)?;
    if has_spec_finalizers(live, target) {
        object["status"]["phase"] = "Terminating".into();
    }
    Ok(object)
}
