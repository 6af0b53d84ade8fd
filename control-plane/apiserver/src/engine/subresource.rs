//! The fields that each subresource (`status`, `scale`, `resize`, ...) reads and writes, and managedFields
//! tracking.
//!
//! Upstream: the `StatusREST`, `ScaleREST` and similar types in `pkg/registry`.

use std::borrow::Cow;
use std::sync::LazyLock;

use serde_json::{Value, json};
use skiff_apimachinery::value::identical;
use skiff_schema::apply::{self, ApplyError, FieldSet};
use skiff_schema::{Gvk, Schema};

use super::{RequestContext, Target, storage_version};
use crate::error::{Error, Result};
use crate::object;
use crate::resource::{Resource, Subresource, SubresourceKind};
use crate::selector::LabelSelector;

/// The kinds whose status subresource ignores metadata. Upstream: `ResetObjectMetaForStatus`.
const STATUS_IGNORES_METADATA: [&str; 7] = [
    "APIService",
    "FlowSchema",
    "PriorityLevelConfiguration",
    "ResourceClaim",
    "ServiceCIDR",
    "ValidatingAdmissionPolicy",
    "VolumeAttachment",
];

impl Target {
    /// The object as this endpoint presents it: a Scale for `scale`, otherwise the object itself.
    #[must_use]
    pub fn view(&self, object: &Value) -> Value {
        if self.is_scale() { scale(&self.resource, object) } else { object.clone() }
    }

    /// The same without a copy.
    pub(crate) fn view_owned(&self, object: Value) -> Value {
        if self.is_scale() { scale(&self.resource, &object) } else { object }
    }

    /// The same with the managedFields that a write through this endpoint starts from.
    pub(super) fn view_for_update<'a>(&self, object: &'a Value) -> Cow<'a, Value> {
        if !self.is_scale() {
            return Cow::Borrowed(object);
        }
        let mut view = scale(&self.resource, object);
        apply::managers_to_scale(object, &replicas_path(&self.resource), &mut view);
        Cow::Owned(view)
    }

    /// For an object that was sent with an empty list of managedFields: asks for their reset in the form that decoding
    /// keeps. Upstream's decoding of custom resources drops the list.
    pub(crate) fn reset_managed_fields(&self, object: &mut Value) -> Result<()> {
        if self.part.is_some() || self.resource.custom.is_some() {
            return Ok(());
        }
        object::set(object, "managedFields", Some(json!([{}])))
    }

    pub(super) fn is_scale(&self) -> bool {
        self.part.as_ref().is_some_and(|part| part.part == SubresourceKind::Scale)
    }

    /// Merges the fields that this endpoint may write from `new` into `live`.
    pub(super) fn merge_into(&self, new: Value, live: &Value) -> Value {
        match self.part.as_ref().map(|part| part.part) {
            None => {
                let mut new = new;
                if self.resource.has_status() {
                    copy(live, &mut new, "/status");
                }
                new
            }
            // The status subresource of a custom resource ignores metadata.
            Some(SubresourceKind::Status) if self.resource.custom.is_some() => take(new, live, &["/status"]),
            Some(SubresourceKind::Status) if STATUS_IGNORES_METADATA.contains(&self.resource.builtin()) => {
                take(new, live, &["/status"])
            }
            Some(SubresourceKind::Status) => take(new, live, &["/status", "/metadata"]),
            Some(SubresourceKind::Approval) => take(new, live, &["/status/conditions", "/metadata"]),
            Some(SubresourceKind::Finalize) => take(new, live, &["/spec/finalizers", "/metadata"]),
            Some(SubresourceKind::EphemeralContainers) => take(new, live, &["/spec/ephemeralContainers"]),
            Some(SubresourceKind::Scale) => {
                let mut whole = live.clone();
                // Zero replicas is omitted when encoded.
                let count = object::at(&new, "spec.replicas").filter(|count| !count.is_null()).cloned();
                set_replicas(&self.resource, &mut whole, count.unwrap_or_else(|| 0.into()));
                apply::managers_from_scale(&new, &replicas_path(&self.resource), &mut whole);
                whole
            }
            Some(SubresourceKind::Resize) => resized(&new, live),
            Some(SubresourceKind::Binding) => {
                take(new, live, &["/spec/nodeName", "/status", "/metadata/annotations", "/metadata/labels"])
            }
            Some(SubresourceKind::Eviction | SubresourceKind::Token) => live.clone(),
        }
    }

    /// [`Target::merge_into`], with the managedFields of `new`.
    pub(super) fn merge_with_managers(&self, mut new: Value, live: &Value) -> Result<Value> {
        let managers = new.pointer_mut("/metadata/managedFields").map(Value::take);
        let mut merged = self.merge_into(new, live);
        object::set(&mut merged, "managedFields", managers)?;
        Ok(merged)
    }
}

/// `live` with what `new` has at these JSON pointers. No more than two copies of any part exist at a time.
fn take(mut new: Value, live: &Value, paths: &[&str]) -> Value {
    let parts: Vec<_> = paths.iter().map(|path| new.pointer_mut(path).map(Value::take)).collect();
    let kept = live.as_object().into_iter().flatten().map(|(name, value)| {
        if paths.iter().any(|path| path.strip_prefix('/') == Some(name.as_str())) {
            return (name.clone(), Value::Null);
        }
        let unchanged = new.get_mut(name).map(Value::take).filter(|own| identical(own, value));
        (name.clone(), unchanged.unwrap_or_else(|| value.clone()))
    });
    let mut whole = Value::Object(kept.collect());
    for (path, part) in paths.iter().zip(parts) {
        put(part, &mut whole, path);
    }
    whole
}

/// Copies the value at a JSON pointer; removes it from `to` if `from` lacks it.
fn copy(from: &Value, to: &mut Value, path: &str) {
    let value = from.pointer(path);
    if !value.zip(to.pointer(path)).is_some_and(|(value, own)| identical(value, own)) {
        put(value.cloned(), to, path);
    }
}

fn put(value: Option<Value>, to: &mut Value, path: &str) {
    let (parent, field) = path.rsplit_once('/').unwrap_or(("", path));
    let Some(to) = to.pointer_mut(parent) else { return };
    match (value, to.as_object_mut()) {
        (Some(value), Some(to)) => drop(to.insert(field.to_owned(), value)),
        (None, Some(to)) => drop(to.shift_remove(field)),
        _ => {}
    }
}

fn resized(new: &Value, live: &Value) -> Value {
    fn containers<'a>(pod: &'a Value, list: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
        pod.pointer(list).and_then(Value::as_array).into_iter().flatten()
    }
    let mut whole = live.clone();
    for list in ["/spec/initContainers", "/spec/containers"] {
        let names = |pod| containers(pod, list).map(|container| &container["name"]);
        if !names(new).eq(names(live)) {
            // For validation to refuse.
            copy(new, &mut whole, list);
            continue;
        }
        let merged = whole.pointer_mut(list).and_then(Value::as_array_mut).into_iter().flatten();
        for (wanted, container) in containers(new, list).zip(merged) {
            copy(wanted, container, "/resources");
            copy(wanted, container, "/resizePolicy");
        }
    }
    copy(new, &mut whole, "/spec/resources");
    whole
}

/// The scale paths of a custom resource.
fn scale_of(resource: &Resource) -> Option<&crate::resource::Scale> {
    resource.custom.as_ref()?.scale.as_ref()
}

/// The path of the desired replicas.
fn replicas_path(resource: &Resource) -> Vec<&str> {
    scale_of(resource).map_or("spec.replicas", |scale| &scale.wanted).split('.').collect()
}

/// Sets the desired replicas.
fn set_replicas(resource: &Resource, object: &mut Value, count: Value) {
    let mut current = object;
    for field in replicas_path(resource) {
        if !current.is_object() {
            *current = json!({});
        }
        current = &mut current[field];
    }
    *current = count;
}

/// The `autoscaling/v1` Scale of an object.
fn scale(resource: &Resource, object: &Value) -> Value {
    let mut metadata = json!({});
    for field in ["name", "namespace", "uid", "resourceVersion", "creationTimestamp"] {
        if let Some(value) = object["metadata"].get(field) {
            metadata[field] = value.clone();
        }
    }
    let selector = match (resource.builtin(), scale_of(resource)) {
        ("ReplicationController", _) => {
            LabelSelector::text_of(&json!({ "matchLabels": object["spec"]["selector"] }))
        }
        // A custom resource holds its selector as a string.
        (_, Some(scale)) => object::text(object, &scale.selector).to_owned(),
        _ => LabelSelector::text_of(&object["spec"]["selector"]),
    };
    let (wanted, has) = match scale_of(resource) {
        Some(scale) => (scale.wanted.as_str(), scale.has.as_str()),
        None => ("spec.replicas", "status.replicas"),
    };
    let count = |path| object::at(object, path).cloned().unwrap_or_else(|| 0.into());
    let mut scale = json!({
        "kind": "Scale",
        "apiVersion": "autoscaling/v1",
        "metadata": metadata,
        "spec": { "replicas": count(wanted) },
        "status": { "replicas": count(has), "selector": selector },
    });
    if scale["spec"]["replicas"] == 0 {
        scale["spec"] = json!({});
    }
    if selector.is_empty() {
        scale = object::without(scale, "status", &["selector"]);
    }
    scale
}

/// The reset fields of an endpoint: it neither writes them nor records a manager for them.
pub(super) fn reset(resource: &Resource, part: Option<SubresourceKind>) -> Result<FieldSet> {
    /// A field set that is parsed once.
    macro_rules! set {
        ($fields:tt) => {{
            static SET: LazyLock<Result<FieldSet, ApplyError>> =
                LazyLock::new(|| FieldSet::from_fields_v1(&json!($fields)));
            &*SET
        }};
    }
    let fields = match (part, resource.builtin()) {
        (None, "CertificateSigningRequest") => set!({ "f:spec": {}, "f:status": {} }),
        (None, _) if resource.has_status() => set!({ "f:status": {} }),
        (Some(SubresourceKind::Status), "CertificateSigningRequest") => {
            set!({ "f:spec": {}, "f:status": { "f:conditions": {} } })
        }
        (Some(SubresourceKind::Status), "Deployment") => {
            set!({ "f:spec": {}, "f:metadata": { "f:labels": {} } })
        }
        (Some(SubresourceKind::Status), "Pod") => {
            set!({ "f:spec": {}, "f:metadata": { "f:ownerReferences": {} } })
        }
        (Some(SubresourceKind::Status), kind)
            if kind.is_empty() || STATUS_IGNORES_METADATA.contains(&kind) =>
        {
            set!({ "f:spec": {}, "f:metadata": {} })
        }
        (Some(SubresourceKind::Status), _) => set!({ "f:spec": {} }),
        (Some(SubresourceKind::Approval), _) => set!({ "f:spec": {}, "f:status": { "f:certificate": {} } }),
        (Some(SubresourceKind::Finalize), _) => set!({ "f:status": {} }),
        _ => set!({}),
    };
    Ok(fields.clone()?)
}

/// Updates managedFields after a write other than an apply.
pub(super) fn track(
    ctx: &RequestContext,
    resource: &Resource,
    part: Option<&Subresource>,
    live: Option<&Value>,
    new: &mut Value,
    schema: &Schema,
) -> Result<()> {
    let reset = reset(resource, part.map(|part| part.part))?;
    let time = object::timestamp(object::now());
    let who = apply::Writer {
        manager: &ctx.manager,
        subresource: part.map_or("", |part| part.name),
        time: &time,
        reset: &reset,
    };
    Ok(apply::track(live, new, schema, &who)?)
}

/// A written object in the served version. `revision` is `None` for a dry run.
pub(super) fn to_response(resource: &Resource, stored: Value, revision: Option<i64>) -> Result<Value> {
    let mut object = storage_version::served(resource, stored);
    if let Some(revision) = revision {
        object::set(&mut object, "resourceVersion", Some(revision.to_string().into()))?;
    }
    Ok(object)
}

/// Checks that a body's kind and apiVersion match the URL; 400 otherwise.
pub(crate) fn check_kind(said: &Gvk, expected: &Gvk) -> Result<()> {
    if !said.kind.is_empty() && said.kind != expected.kind {
        let message = format!(
            "{} in version {:?} cannot be handled as a {}: converting {} to {} is not possible",
            said.kind,
            said.api_version(),
            expected.kind,
            said,
            expected
        );
        return Err(Error::bad_request(message));
    }
    // Upstream: `EvictionREST.AcceptsGroupVersion`.
    let is_beta_eviction =
        expected.group == "policy" && expected.kind == "Eviction" && said.api_version() == "policy/v1beta1";
    if !said.version.is_empty() && said.api_version() != expected.api_version() && !is_beta_eviction {
        let message = format!(
            "the API version in the data ({}) does not match the expected API version ({})",
            said.api_version(),
            expected.api_version()
        );
        return Err(Error::bad_request(message));
    }
    Ok(())
}
