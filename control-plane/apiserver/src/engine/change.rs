//! Applies the body of a PUT or PATCH to an object: replacement, JSON patch, merge patch, strategic merge patch,
//! server-side apply.
//!
//! Upstream: `k8s.io/apiserver/pkg/endpoints/handlers/patch.go`.

use std::borrow::Cow;
use std::sync::Arc;

use serde_json::{Map, Value, json};
use skiff_apimachinery::limits;
use skiff_kube::metadata::PartialObjectMetadata;
use skiff_schema::decode::{DecodeError, from_unstructured, normalize};
use skiff_schema::patch::{self, PatchError};
use skiff_schema::{FieldValidation, Schema, apply};
use skiff_store_api::pb::mvccpb::KeyValue;

use super::{Engine, RequestContext, Target, metadata, served, subresource};
use crate::error::{Cause, Error, Result};
use crate::object;
use crate::resource::SubresourceKind;

/// The body of an update: a replacement, a patch or an apply configuration.
#[derive(Debug, Clone)]
pub enum Change {
    /// A full replacement (PUT).
    Replace(Value),
    /// A JSON patch.
    Json(Value),
    /// A JSON merge patch.
    Merge(Value),
    /// A strategic merge patch.
    Strategic(Value),
    /// Server-side apply.
    Apply {
        /// The apply configuration.
        configuration: Value,
        /// Take ownership of conflicting fields.
        force: bool,
    },
    /// An in-process mutation.
    Edit(Edit),
}

/// A function that mutates an object in place.
#[derive(Clone)]
pub struct Edit(Arc<Editor>);

type Editor = dyn Fn(&mut Value) -> Result<()> + Send + Sync;

impl std::fmt::Debug for Edit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Edit")
    }
}

impl Change {
    /// An in-process mutation; `edit` runs again after each write conflict.
    pub fn edit(edit: impl Fn(&mut Value) -> Result<()> + Send + Sync + 'static) -> Change {
        Change::Edit(Edit(Arc::new(edit)))
    }

    /// Fails a change to an outdated resourceVersion as [`Change::of`] would, before the object is decoded.
    pub(super) fn check_current(&self, target: &Target, kv: &KeyValue) -> Result<()> {
        let (Change::Replace(body) | Change::Merge(body)) = self else { return Ok(()) };
        let (expected, current) =
            (object::text(body, "metadata.resourceVersion"), kv.mod_revision.to_string());
        if matches!(expected, "" | "0") || expected == current {
            return Ok(());
        }
        let Ok(stored) = serde_json::from_slice::<PartialObjectMetadata>(&kv.value) else { return Ok(()) };
        let metadata = json!({ "name": target.name, "uid": stored.metadata.uid, "resourceVersion": current });
        check_expected(target, &json!({ "metadata": metadata }), body)
    }

    /// Applies the change to the target's view of `live`.
    pub(super) fn of(
        &self,
        ctx: &RequestContext,
        target: &Target,
        live: &Value,
        schema: &Schema,
    ) -> Result<Value> {
        let view = match self {
            Change::Merge(patch) | Change::Strategic(patch) if is_status_patch(target, patch) => {
                Cow::Owned(status_view(live))
            }
            _ => target.view_for_update(live),
        };
        let mut patched = match self {
            Change::Edit(Edit(edit)) => {
                let mut edited = view.into_owned();
                edit(&mut edited)?;
                return Ok(edited);
            }
            Change::Replace(new) => {
                check_versioned(target, new)?;
                check_expected(target, live, new)?;
                let mut new = new.clone();
                // Leaving out what the URL says is no change.
                for field in ["kind", "apiVersion"] {
                    if let Some(fields) = new.as_object_mut()
                        && !fields.contains_key(field)
                    {
                        fields.insert(field.to_owned(), view[field].clone());
                    }
                }
                return Ok(new);
            }
            Change::Json(patch) => patch::json(&view, patch).map_err(|e| refusal(target, e))?,
            Change::Merge(patch) => patch::merge_owned(view.into_owned(), patch),
            Change::Strategic(patch) => {
                patch::strategic_owned(view.into_owned(), patch, schema).map_err(|e| refusal(target, e))?
            }
            Change::Apply { configuration, force } => {
                return applied(ctx, target, Some(&view), configuration, *force, schema);
            }
        };
        check_patched(target, live, &patched)?;
        let normalize = if matches!(self, Change::Strategic(_)) { from_unstructured } else { normalize };
        if patched["metadata"]["managedFields"].as_array().is_some_and(Vec::is_empty) {
            target.reset_managed_fields(&mut patched)?;
        }
        let normalized = normalize(&mut patched, schema, FieldValidation::Warn);
        let mut unknown = normalized.map_err(|error| self.undecodable(error))?.warnings;
        if target.resource.custom.is_none() {
            // Upstream patches Go maps, which it writes in the order of their keys.
            unknown.sort();
        }
        match ctx.validation {
            FieldValidation::Strict if !unknown.is_empty() => {
                return Err(self.undecodable(DecodeError::Strict(unknown)));
            }
            FieldValidation::Warn => unknown.into_iter().for_each(|warning| ctx.warn(warning)),
            _ => {}
        }
        Ok(patched)
    }

    fn undecodable(&self, error: DecodeError) -> Error {
        Error::invalid_kind("", "", "", &[Cause::invalid("patch", &self.text(), error)])
    }

    /// The patch as quoted in error messages.
    fn text(&self) -> Value {
        match self {
            Change::Json(patch) | Change::Merge(patch) | Change::Strategic(patch) => {
                limits::quoted(patch).into()
            }
            _ => Value::Null,
        }
    }
}

impl Engine {
    /// The refusal of a patch whose own text has these problems. It also names the unknown fields of the result.
    pub(crate) async fn strict_refusal(
        &self,
        ctx: &RequestContext,
        target: &Target,
        patch: &Change,
        mut problems: Vec<String>,
    ) -> Result<Error> {
        let live = served(&target.resource, self.get_shared(target, false).await?.value()?);
        let lenient = RequestContext { validation: FieldValidation::Warn, ..ctx.dry() };
        patch.of(&lenient, target, &live, &*target.schema()?)?;
        problems.extend(lenient.warnings.into_inner());
        Ok(patch.undecodable(DecodeError::Strict(problems)))
    }
}

/// Whether a patch is for the `status` subresource, and names nothing outside the [`status_view`].
fn is_status_patch(target: &Target, patch: &Value) -> bool {
    target.part.as_ref().is_some_and(|part| part.part == SubresourceKind::Status)
        && patch.get("spec").is_none()
        && patch["metadata"].get("managedFields").is_none()
}

/// A copy without the spec and the managedFields, both of which a status update takes from the live object.
fn status_view(live: &Value) -> Value {
    fn without(object: &Value, omitted: &[&str]) -> Map<String, Value> {
        let kept =
            object.as_object().into_iter().flatten().filter(|(name, _)| !omitted.contains(&name.as_str()));
        kept.map(|(name, value)| (name.clone(), value.clone())).collect()
    }
    let mut view = without(live, &["metadata", "spec"]);
    view.insert("metadata".to_owned(), Value::Object(without(&live["metadata"], &["managedFields"])));
    Value::Object(view)
}

/// Server-side applies a configuration to `live`, or creates the object from it.
pub(super) fn applied(
    ctx: &RequestContext,
    target: &Target,
    live: Option<&Value>,
    configuration: &Value,
    force: bool,
    schema: &Schema,
) -> Result<Value> {
    if let Some(live) = live {
        check_expected(target, live, configuration)?;
    }
    let reset = subresource::reset(&target.resource, target.part.as_ref().map(|part| part.part))?;
    let time = object::timestamp(object::now());
    let who = apply::Writer {
        manager: &ctx.manager,
        subresource: target.part.as_ref().map_or("", |part| part.name),
        time: &time,
        reset: &reset,
    };
    Ok(apply::apply(live, configuration, schema, &who, force)?)
}

/// The built-in kinds whose PUT must carry a resourceVersion. Upstream: those without `AllowUnconditionalUpdate`.
const VERSIONED: [&str; 15] = [
    "APIService",
    "CSIDriver",
    "CSINode",
    "CSIStorageCapacity",
    "CustomResourceDefinition",
    "Lease",
    "MutatingAdmissionPolicy",
    "MutatingAdmissionPolicyBinding",
    "MutatingWebhookConfiguration",
    "PodDisruptionBudget",
    "RuntimeClass",
    "ValidatingAdmissionPolicy",
    "ValidatingAdmissionPolicyBinding",
    "ValidatingWebhookConfiguration",
    "VolumeAttachment",
];

/// A PUT of a custom resource, or of one of the [`VERSIONED`] kinds, must carry a resourceVersion.
fn check_versioned(target: &Target, new: &Value) -> Result<()> {
    let is_whole = target.part.as_ref().is_none_or(|part| part.part == SubresourceKind::Status);
    let is_versioned = !matches!(object::text(new, "metadata.resourceVersion"), "" | "0");
    let resource = &target.resource;
    if is_versioned || !is_whole || resource.custom.is_none() && !VERSIONED.contains(&resource.builtin()) {
        return Ok(());
    }
    let cause = Cause::invalid("metadata.resourceVersion", &0.into(), "must be specified for an update");
    Err(Error::invalid_kind(&resource.group, &resource.plural, &target.name, &[cause]))
}

/// Checks the body's UID and resourceVersion against the live object.
fn check_expected(target: &Target, live: &Value, body: &Value) -> Result<()> {
    let text = |field: &str| object::text(body, field);
    metadata::check_expected(&target.resource, live, text("metadata.uid"), text("metadata.resourceVersion"))
}

/// The same for the result of a patch, where another UID is an invalid change. On a subresource it stays a conflict,
/// which is how Skiff's kubelets and controllers learn that an object was recreated.
fn check_patched(target: &Target, live: &Value, patched: &Value) -> Result<()> {
    let uid = object::text(patched, "metadata.uid");
    if target.part.is_some() || uid.is_empty() || uid == object::text(live, "metadata.uid") {
        return check_expected(target, live, patched);
    }
    metadata::check_expected(&target.resource, live, "", object::text(patched, "metadata.resourceVersion"))?;
    Err(Error::invalid(
        &target.resource,
        &target.name,
        &[Cause::invalid("metadata.uid", &uid.into(), "field is immutable")],
    ))
}

fn refusal(target: &Target, error: PatchError) -> Error {
    match error {
        PatchError::Malformed(message) => Error::bad_request(message),
        PatchError::TooLong(_) => Error::new(413, "RequestEntityTooLarge", error.to_string()),
        PatchError::Unfit(message) => {
            let what = target.resource.qualified();
            Error::new(
                422,
                "Invalid",
                format!("the patch cannot be applied to {what} {:?}: {message}", target.name),
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resource::Registry;

    fn pod_status() -> (Target, Value) {
        let target = Target::builtin(&Registry::builtin(), "", "pods", "a", "p").unwrap();
        let pod = json!({
            "metadata": {"name": "p", "uid": "u", "resourceVersion": "7", "managedFields": [{"manager": "m"}]},
            "spec": {"containers": [{"name": "c"}]},
            "status": {"phase": "Pending", "reason": "r"},
        });
        (target.with_subresource("status"), pod)
    }

    #[test]
    fn a_status_patch_copies_neither_the_spec_nor_the_managed_fields() {
        let ((target, live), patch) = (pod_status(), json!({"status": {"phase": "Running"}}));
        for change in [Change::Merge(patch.clone()), Change::Strategic(patch)] {
            let changed =
                change.of(&RequestContext::server(), &target, &live, &target.schema().unwrap()).unwrap();
            assert!(
                changed["spec"]["containers"].is_null() && changed["metadata"]["managedFields"].is_null()
            );
            let merged = target.merge_into(changed, &live);
            assert_eq!(merged["spec"], live["spec"]);
            assert_eq!(merged["status"], json!({"phase": "Running", "reason": "r"}));
        }
    }

    #[test]
    fn an_outdated_change_gets_the_same_conflict_before_the_object_is_decoded() {
        let (target, live) = pod_status();
        let kv = KeyValue { value: live.to_string().into(), mod_revision: 7, ..KeyValue::default() };
        for (uid, version) in [("u", "7"), ("", ""), ("", "0"), ("u", "6"), ("", "6"), ("other", "6")] {
            let body = json!({"metadata": {"uid": uid, "resourceVersion": version}});
            for change in [Change::Merge(body.clone()), Change::Replace(body)] {
                let early = change.check_current(&target, &kv).err().map(|error| error.to_string());
                let late = change.of(&RequestContext::server(), &target, &live, &target.schema().unwrap());
                assert_eq!(early.is_some(), version == "6");
                assert_eq!(early, late.err().map(|error| error.to_string()));
            }
        }
    }
}
