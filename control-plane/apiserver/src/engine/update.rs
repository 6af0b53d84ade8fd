//! Changes of objects that are there.

use std::collections::HashSet;

use serde_json::Value;
use skiff_store::pb::mvccpb::KeyValue;

use super::{
    Change, Engine, MAX_TRIES, Target, Writer, change, is_same, metadata, place, storage_version, subresource,
};
use crate::admission::Operation;
use crate::error::{Error, Result};
use crate::object;
use crate::resource::Part;
use crate::scheme::normal;
use crate::storage::Outcome;

/// The kinds that an update creates if they are absent. Upstream: `AllowCreateOnUpdate`.
const CREATED_ON_UPDATE: [&str; 9] = [
    "ClusterRole",
    "ClusterRoleBinding",
    "Endpoints",
    "Event",
    "Lease",
    "LimitRange",
    "Role",
    "RoleBinding",
    "Service",
];

/// What came of one try.
enum Tried {
    /// The object as the client gets it.
    Done(Value),
    /// Somebody else was faster: the object as it is now.
    Again(Option<KeyValue>),
}

impl Engine {
    /// Changes an object, or what is below it; answers it as it is now, and whether it is new.
    ///
    /// # Errors
    /// 404: it is not there. 409: it is not as the change expects it. 422: the result breaks
    /// rules. What admission says. The store's.
    pub async fn update(&self, writer: &Writer, target: &Target, change: &Change) -> Result<(Value, bool)> {
        let place = place(&target.resource)?;
        let mut pair = self.storage.get(place, &target.key(), false).await?;
        for _ in 0..MAX_TRIES {
            let Some(current) = &mut pair else { return self.update_nothing(writer, target, change).await };
            self.caches.to_served(&target.resource, [&mut *current]).await?;
            match self.try_update(writer, target, change, current).await? {
                Tried::Done(object) => return Ok((object, false)),
                Tried::Again(now) => pair = now,
            }
        }
        Err(Error::modified(&target.resource, &target.name))
    }

    /// An apply creates an object that is absent, and so does an update of some kinds.
    async fn update_nothing(
        &self,
        writer: &Writer,
        target: &Target,
        change: &Change,
    ) -> Result<(Value, bool)> {
        let resource = &target.resource;
        // Whoever names the object that they have read learns that it is gone.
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
                (change::applied(writer, target, None, configuration, *force, &*target.schema()?)?, true)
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
        self.admission.authorize_create(writer, target).await?;
        let made = self.create_named(writer, resource, &target.namespace, new, applied).await?;
        Ok((made, true))
    }

    async fn try_update(
        &self,
        writer: &Writer,
        target: &Target,
        change: &Change,
        pair: &KeyValue,
    ) -> Result<Tried> {
        let resource = &target.resource;
        let live = storage_version::read(resource, pair)?;
        let schema = &target.schema()?;
        let changed = change.of(writer, target, &live, schema)?;
        if target.part.is_none() {
            check_name(target, &changed)?;
        }
        let applied = matches!(change, Change::Apply { .. });
        let managed = object::at(&changed, "metadata.managedFields").cloned();
        let mut new = target.put_back(changed, &live);
        let subresource = target.part.as_ref().map(|part| part.part);
        if subresource == Some(Part::Scale) {
            let mut scale = target.view(&new);
            self.admit(writer, target, Operation::Update, Some(&mut scale), Some(&target.view(&live)))
                .await?;
            new = target.put_back(scale, &live);
        }
        metadata::carry_on(&mut new, &live, resource)?;
        match subresource {
            None => {
                resource.complete(&mut new);
                (resource.strategy.updated)(&mut new, &live);
            }
            Some(Part::EphemeralContainers | Part::Resize) => resource.complete(&mut new),
            // Scheduling is not a change of the spec that `observedGeneration` follows.
            Some(Part::Binding) => {
                object::set(&mut new, "generation", object::at(&live, "metadata.generation").cloned())?;
            }
            // Its schema is held against the status too.
            Some(_) if resource.custom.is_some() => resource.complete(&mut new),
            Some(Part::Status) => (resource.strategy.reported)(&mut new, &live),
            Some(_) => {}
        }
        let whole = &resource.schema()?;
        let mut new = normal(new, whole)?;
        if applied {
            object::set(&mut new, "managedFields", managed)?;
        } else {
            subresource::track(writer, resource, target.part.as_ref(), Some(&live), &mut new, whole)?;
        }
        // A scale was admitted above, a binding before it came here.
        if !matches!(subresource, Some(Part::Scale | Part::Binding)) {
            self.admit(writer, target, Operation::Update, Some(&mut new), Some(&live)).await?;
        }
        if subresource.is_none() {
            // The generation counts what is stored: admission may have made a change, or undone one.
            metadata::carry_on(&mut new, &live, resource)?;
        }
        let taken = self.provide(writer, target, &mut new, Some(&live)).await?;
        if let Err(error) = self.validate_update(writer, target, &new, &live).await {
            self.give_back(&taken).await;
            return Err(error);
        }
        let is_unchanged =
            is_same(&new, &live) && !self.storage.is_stale(place(&target.resource)?, &target.key()).await?;
        let tried = match is_unchanged {
            true => Ok(Tried::Done(target.view(&live))),
            false => self.write(writer, target, new, pair).await,
        };
        match &tried {
            // After a time-out the change may be there, and need what was taken for it.
            Ok(Tried::Again(_)) => self.give_back(&taken).await,
            Err(error) if error.code() < 500 => self.give_back(&taken).await,
            Ok(Tried::Done(now)) if !writer.dry_run => self.release(target, &live, Some(now)).await,
            _ => {}
        }
        tried
    }

    /// Validation, and then the validating phase of admission.
    async fn validate_update(
        &self,
        writer: &Writer,
        target: &Target,
        new: &Value,
        live: &Value,
    ) -> Result<()> {
        let resource = &target.resource;
        let mut causes = metadata::check(new, Some(live), resource);
        // The schema of what users define holds for all of it, whichever part is written; and what cannot be
        // converted cannot be kept.
        if target.part.is_none() || resource.custom.is_some() || resource.strategy.conversion.is_some() {
            let mut found = resource.check(new, Some(live));
            // What an earlier release accepted stays writable in its other fields, and so can lose its finalizers.
            if !found.is_empty() && resource.custom.is_none() {
                let stored: HashSet<_> = resource
                    .check(live, Some(live))
                    .into_iter()
                    .map(|old| (old.field, old.message))
                    .collect();
                found.retain(|cause| !stored.contains(&(cause.field.clone(), cause.message.clone())));
            }
            causes.extend(found);
        }
        if let Some(part) = &target.part {
            causes.extend(resource.check_below(part.part, new, live));
        }
        if !causes.is_empty() {
            return Err(Error::invalid(resource, &target.name, &causes));
        }
        match target.part.as_ref().map(|part| part.part) {
            Some(Part::Binding) => Ok(()),
            Some(Part::Scale) => {
                let (scale, old) = (target.view(new), target.view(live));
                self.admit_validating(writer, target, Operation::Update, Some(&scale), Some(&old)).await
            }
            _ => self.admit_validating(writer, target, Operation::Update, Some(new), Some(live)).await,
        }
    }

    /// Writes what was decided on; an object that only waited for its last finalizer goes.
    async fn write(&self, writer: &Writer, target: &Target, new: Value, pair: &KeyValue) -> Result<Tried> {
        let resource = &target.resource;
        let goes = is_released(&new, target);
        let kept = storage_version::stored(resource, new);
        if writer.dry_run {
            return Ok(Tried::Done(target.view(&subresource::answer(
                resource,
                kept,
                Some(pair.mod_revision),
            )?)));
        }
        let (place, key, at) = (place(resource)?, target.key(), pair.mod_revision);
        let outcome = match goes {
            true => self.storage.delete(place, &key, at).await?,
            false => {
                let lease = self.lease(resource).await?;
                let text = self.caches.to_kept(resource, &kept).await?.to_string();
                self.storage.put(place, &key, at, text.into_bytes(), lease).await?
            }
        };
        Ok(match outcome {
            Outcome::Done(revision) => {
                Tried::Done(target.view(&subresource::answer(resource, kept, Some(revision))?))
            }
            Outcome::Changed(now) => Tried::Again(now),
        })
    }
}

/// Whether an object that is to be deleted waits for nothing any more.
pub(super) fn is_released(object: &Value, target: &Target) -> bool {
    let grace = object::at(object, "metadata.deletionGracePeriodSeconds").and_then(Value::as_i64);
    object::at(object, "metadata.deletionTimestamp").is_some()
        && grace.unwrap_or(0) == 0
        && object::finalizers(object).is_empty()
        && !has_content(object, target)
}

/// Whether a namespace may still have something in it.
pub(super) fn has_content(object: &Value, target: &Target) -> bool {
    let finalizes = target.resource.subresources.iter().any(|below| below.part == Part::Finalize);
    let finalizers = object::at(object, "spec.finalizers").and_then(Value::as_array);
    finalizes && finalizers.is_some_and(|finalizers| !finalizers.is_empty())
}

/// A body must be of the object that its path names.
fn check_name(target: &Target, new: &Value) -> Result<()> {
    let name = object::text(new, "metadata.name");
    if !name.is_empty() && name != target.name {
        let message =
            format!("the name of the object ({name}) does not match the name on the URL ({})", target.name);
        return Err(Error::bad_request(message));
    }
    check_namespace(&target.namespace, new)
}

/// The same for its namespace.
pub(crate) fn check_namespace(namespace: &str, new: &Value) -> Result<()> {
    let said = object::text(new, "metadata.namespace");
    if !said.is_empty() && said != namespace {
        return Err(Error::bad_request(
            "the namespace of the provided object does not match the namespace sent on the request",
        ));
    }
    Ok(())
}
