//! The verbs `update` and `patch`.
//!
//! Upstream: `Store.Update` and `rest.BeforeUpdate`.

use std::time::{Duration, Instant};

use serde_json::Value;
use skiff_apimachinery::value::equal;
use skiff_schema::Schema;
use skiff_store_api::pb::mvccpb::KeyValue;
use skiff_strategy::Decoded;

use super::persist::{Attempt, PersistOptions, Persisted, ResponseForm};
use super::{
    Change, Engine, RequestContext, Target, change, is_same, metadata, prepare, storage_prefix,
    storage_version, struct_size, subresource, validate,
};
use crate::admission::Operation;
use crate::error::{Cause, Error, Result};
use crate::object;
use crate::resource::SubresourceKind;
use crate::scheme::normalize;
use crate::storage::Outcome;

/// Attempts of an update. It conflicts only where another has succeeded, so this is more than a crowd of writers needs.
const MAX_ATTEMPTS: usize = 256;
/// After so many, each attempt waits for a random part of the time spent so far, up to the maximum.
const IMMEDIATE_ATTEMPTS: usize = 3;
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// The kinds that an update creates if they are absent. Upstream: `AllowCreateOnUpdate`.
const CREATED_ON_UPDATE: [&str; 10] = [
    "ClusterRole",
    "ClusterRoleBinding",
    "Endpoints",
    "Event",
    "Lease",
    "LimitRange",
    "Role",
    "RoleBinding",
    "RuntimeClass",
    "Service",
];

impl Engine {
    /// Updates an object or a subresource; returns the result and whether it was created.
    ///
    /// # Errors
    /// 404 if it does not exist; 409 on a conflict; 422 if invalid; admission and storage errors.
    pub async fn update(
        &self,
        ctx: &RequestContext,
        target: &Target,
        change: &Change,
    ) -> Result<(Value, bool)> {
        let (updated, is_new) = self.update_persisted(ctx, target, change, ResponseForm::Object).await?;
        Ok((updated.object, is_new))
    }

    /// The same, with the response's JSON.
    pub(crate) async fn update_persisted(
        &self,
        ctx: &RequestContext,
        target: &Target,
        change: &Change,
        form: ResponseForm,
    ) -> Result<(Persisted, bool)> {
        let prefix = storage_prefix(&target.resource)?;
        let mut kv = self.storage.get(prefix, &target.key(), false).await?;
        let began = Instant::now();
        for attempt in 1..=MAX_ATTEMPTS {
            let Some(current) = &mut kv else {
                return self.create_on_update(ctx, target, change, form).await;
            };
            self.caches.to_served_version(&target.resource, [&mut *current]).await?;
            match self.try_update(ctx, target, change, current, form).await? {
                Attempt::Done(object) => return Ok((object, false)),
                Attempt::Conflict(now) if attempt < IMMEDIATE_ATTEMPTS => kv = now,
                Attempt::Conflict(_) => {
                    tokio::time::sleep(began.elapsed().min(MAX_BACKOFF).mul_f64(rand::random())).await;
                    kv = self.storage.get(prefix, &target.key(), false).await?;
                }
            }
        }
        Err(Error::modified(&target.resource, &target.name))
    }

    /// An apply creates an object that is absent, and so does an update of some kinds.
    async fn create_on_update(
        &self,
        ctx: &RequestContext,
        target: &Target,
        change: &Change,
        form: ResponseForm,
    ) -> Result<(Persisted, bool)> {
        let resource = &target.resource;
        // A request with a UID or resourceVersion precondition gets 404 instead.
        let is_unconditional = |new: &Value| {
            ["metadata.uid", "metadata.resourceVersion"].iter().all(|path| object::text(new, path).is_empty())
        };
        let (new, applied) = match change {
            _ if target.part.is_some() => return Err(Error::not_found(resource, &target.name)),
            Change::Apply { configuration, force } => {
                if !object::text(configuration, "metadata.uid").is_empty() {
                    let why =
                        "uid mismatch: the provided object specified uid, and no existing object was found";
                    return Err(Error::conflict(resource, &target.name, why));
                }
                (change::applied(ctx, target, None, configuration, *force, &*target.schema()?)?, true)
            }
            Change::Replace(new)
                if CREATED_ON_UPDATE.contains(&resource.builtin()) && is_unconditional(new) =>
            {
                (new.clone(), false)
            }
            _ => return Err(Error::not_found(resource, &target.name)),
        };
        // The name on the URL is the one that was authorized.
        check_name(target, &new)?;
        self.admission.authorize_create(ctx, target).await?;
        let made = self.create_named(ctx, resource, &target.namespace, new, applied, form).await?;
        Ok((made, true))
    }

    async fn try_update(
        &self,
        ctx: &RequestContext,
        target: &Target,
        change: &Change,
        kv: &KeyValue,
        form: ResponseForm,
    ) -> Result<Attempt> {
        let resource = &target.resource;
        change.check_current(target, kv)?;
        self.wait_for_decoded(resource, std::slice::from_ref(kv)).await;
        let mut live = self.live(target, kv)?;
        let subresource = target.part.as_ref().map(|part| part.part);
        let mut new = match subresource {
            Some(SubresourceKind::Scale) => self.scaled(ctx, target, change, &live).await?,
            _ => self.admitted(ctx, target, change, &live).await?,
        };
        let mut decoded = prepare(ctx, target, &mut new, Some(&live))?;
        let allocated = self.allocate(ctx, target, &mut new, Some(&live)).await?;
        let is_canonical = resource.is_canonical(&new, subresource, &mut decoded);
        if let Err(error) = self.validate_update(ctx, target, &new, &live, decoded).await {
            self.roll_back(&allocated).await;
            return Err(error);
        }
        let is_unchanged = is_same(&new, &live)
            && !self.needs_migration(target).await?
            && !self.storage.is_stale(storage_prefix(&target.resource)?, &target.key()).await?;
        let tried = match is_unchanged {
            true => {
                drop(new);
                Ok(Attempt::Done(target.view(&live).into()))
            }
            false => {
                // The watch cache may decode the result meanwhile, and only a Service has allocations to release.
                let form = if resource.builtin() == "Service" {
                    ResponseForm::Object
                } else {
                    live = Value::Null;
                    form
                };
                let is_applied = matches!(change, Change::Apply { .. });
                self.write(ctx, target, new, kv, PersistOptions { is_canonical, is_applied, form }).await
            }
        };
        match &tried {
            // After a timeout the update may have been committed and use its allocations.
            Ok(Attempt::Conflict(_)) => self.roll_back(&allocated).await,
            Err(error) if error.code() < 500 => self.roll_back(&allocated).await,
            Ok(Attempt::Done(now)) if !ctx.dry_run => self.release(target, &live, Some(&now.object)).await,
            _ => {}
        }
        tried
    }

    /// The object after the change, defaulting, field management and mutating admission.
    async fn admitted(
        &self,
        ctx: &RequestContext,
        target: &Target,
        change: &Change,
        live: &Value,
    ) -> Result<Value> {
        let (resource, part) = (&target.resource, target.part.as_ref());
        let changed = change.of(ctx, target, live, &*target.schema()?)?;
        if part.is_none() {
            check_name(target, &changed)?;
        }
        let is_applied = matches!(change, Change::Apply { .. });
        let mut new = if is_applied {
            target.merge_with_managers(changed, live)?
        } else {
            target.merge_into(changed, live)
        };
        metadata::preserve_immutable(&mut new, live)?;
        let schema = &resource.schema()?;
        struct_size::check(resource, schema, &new, live)?;
        let is_spec_final = match part {
            Some(part) => part.part == SubresourceKind::Status && resource.custom.is_none(),
            // The result of a patch is normalized, and no default of a pod's spec depends on its metadata.
            None => {
                matches!(change, Change::Json(_) | Change::Merge(_) | Change::Strategic(_))
                    && resource.builtin() == "Pod"
                    && equal(&new["spec"], &live["spec"])
            }
        };
        let mut new = defaulted(target, new, schema, is_spec_final)?;
        // A Binding was admitted as such, and has no field manager.
        if part.is_some_and(|part| part.part == SubresourceKind::Binding) {
            return Ok(new);
        }
        match change {
            Change::Replace(_) => metadata::dedup_owner_references(ctx, &mut new),
            // Upstream looks at the result of a patch only after admission, and words its warning so.
            _ => metadata::dedup_admitted_owner_references(ctx, &mut new),
        }
        if !is_applied {
            subresource::track(ctx, resource, part, Some(live), &mut new, schema)?;
        }
        self.admit(ctx, target, Operation::Update, Some(&mut new), Some(live)).await?;
        // Admission may change only what the request may.
        let mut new = target.merge_with_managers(new, live)?;
        metadata::preserve_immutable(&mut new, live)?;
        metadata::dedup_admitted_owner_references(ctx, &mut new);
        Ok(new)
    }

    /// The same for the `scale` subresource, where these steps work on the Scale.
    async fn scaled(
        &self,
        ctx: &RequestContext,
        target: &Target,
        change: &Change,
        live: &Value,
    ) -> Result<Value> {
        let (resource, schema) = (&target.resource, &target.schema()?);
        let (old, mut scale) = (target.view_for_update(live), change.of(ctx, target, live, schema)?);
        if !matches!(change, Change::Apply { .. }) {
            subresource::track(ctx, resource, target.part.as_ref(), Some(&old), &mut scale, schema)?;
        }
        self.admit(ctx, target, Operation::Update, Some(&mut scale), Some(&old)).await?;
        let replicas = &scale["spec"]["replicas"];
        if resource.custom.is_none() && replicas.as_i64().is_some_and(i64::is_negative) {
            let cause = Cause::invalid("spec.replicas", replicas, "must be greater than or equal to 0");
            return Err(Error::invalid_kind("autoscaling", "Scale", &target.name, &[cause]));
        }
        normalize(target.merge_into(scale, live), &*resource.schema()?)
    }

    /// Validation, and then the validating phase of admission.
    async fn validate_update(
        &self,
        ctx: &RequestContext,
        target: &Target,
        new: &Value,
        live: &Value,
        decoded: Decoded,
    ) -> Result<()> {
        validate(ctx, target, new, Some(live), decoded)?;
        match target.part.as_ref().map(|part| part.part) {
            Some(SubresourceKind::Binding) => Ok(()),
            Some(SubresourceKind::Scale) => {
                let (scale, old) = (target.view(new), target.view(live));
                self.admit_validating(ctx, target, Operation::Update, Some(&scale), Some(&old)).await
            }
            _ => self.admit_validating(ctx, target, Operation::Update, Some(new), Some(live)).await,
        }
    }

    /// Stores the new object, or deletes it if the update removed its last finalizer.
    async fn write(
        &self,
        ctx: &RequestContext,
        target: &Target,
        new: Value,
        kv: &KeyValue,
        options: PersistOptions,
    ) -> Result<Attempt> {
        let resource = &target.resource;
        let goes = should_delete_during_update(&new, target);
        let stored = storage_version::stored(resource, new);
        if ctx.dry_run {
            return self.dry_run(target, stored, Some(kv.mod_revision)).await.map(Attempt::Done);
        }
        if !goes {
            return self.persist(target, stored, Some(kv), options).await;
        }
        Ok(match self.storage.delete(storage_prefix(resource)?, &target.key(), kv.mod_revision).await? {
            Outcome::Done(revision) => Attempt::Done(Persisted::new(target, stored, Some(revision))?),
            Outcome::Changed(now) => Attempt::Conflict(now),
        })
    }
}

/// Sets defaults and normalizes. A final spec needs neither, and that of a Binding has its defaults.
fn defaulted(target: &Target, mut new: Value, schema: &Schema, is_spec_final: bool) -> Result<Value> {
    let mut stored_spec = None;
    match target.part.as_ref().map(|part| part.part) {
        _ if is_spec_final => {
            target.resource.set_status_defaults(&mut new);
            stored_spec = new.get_mut("spec").and_then(Value::as_object_mut).map(std::mem::take);
        }
        Some(SubresourceKind::Binding | SubresourceKind::Status) => {
            target.resource.set_status_defaults(&mut new)
        }
        _ => target.resource.set_defaults(&mut new),
    }
    let mut new = normalize(new, schema)?;
    if let Some(spec) = stored_spec {
        new["spec"] = Value::Object(spec);
    }
    Ok(new)
}

/// Whether a terminating object has no finalizers and no grace period left.
pub(super) fn should_delete_during_update(object: &Value, target: &Target) -> bool {
    let grace = object::at(object, "metadata.deletionGracePeriodSeconds").and_then(Value::as_i64);
    object::at(object, "metadata.deletionTimestamp").is_some()
        && grace.unwrap_or(0) == 0
        && object::finalizers(object).is_empty()
        && !has_spec_finalizers(object, target)
}

/// Whether a Namespace still has `spec.finalizers`, and so may have content.
pub(super) fn has_spec_finalizers(object: &Value, target: &Target) -> bool {
    let finalizes = target.resource.subresources.iter().any(|below| below.part == SubresourceKind::Finalize);
    let finalizers = object::at(object, "spec.finalizers").and_then(Value::as_array);
    finalizes && finalizers.is_some_and(|finalizers| !finalizers.is_empty())
}

/// Checks the body's name and namespace against the URL.
fn check_name(target: &Target, new: &Value) -> Result<()> {
    let name = object::text(new, "metadata.name");
    if !name.is_empty() && name != target.name {
        let message =
            format!("the name of the object ({name}) does not match the name on the URL ({})", target.name);
        return Err(Error::bad_request(message));
    }
    check_namespace(target, new)
}

/// Checks the body's namespace against the URL. That of a cluster-scoped object is ignored, and never stored.
pub(crate) fn check_namespace(target: &Target, new: &Value) -> Result<()> {
    let said = object::text(new, "metadata.namespace");
    if target.resource.namespaced && !said.is_empty() && said != target.namespace {
        return Err(Error::bad_request(
            "the namespace of the provided object does not match the namespace sent on the request",
        ));
    }
    Ok(())
}
