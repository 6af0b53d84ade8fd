//! Calls the strategy of a resource: the typed one of a built-in kind (`skiff-strategy`), the schema of a custom
//! resource, and the hooks of its [`Strategy`](super::Strategy).

use std::collections::HashSet;

use serde_json::Value;
use skiff_strategy::{Decoded, Kind, Subresource as Typed, meta};

use super::{Resource, SubresourceKind, strategy};
use crate::error::Cause;
use crate::scheme::{normalize, schema};

/// The outcome of validation.
#[derive(Debug, Default)]
pub(crate) struct Validated {
    /// Why the object is invalid.
    pub(crate) causes: Vec<Cause>,
    /// The warnings about a valid object.
    pub(crate) warnings: Vec<String>,
}

impl From<skiff_strategy::Validated> for Validated {
    fn from(validated: skiff_strategy::Validated) -> Validated {
        Validated {
            causes: validated.errors.into_iter().map(Cause::from).collect(),
            warnings: validated.warnings,
        }
    }
}

impl SubresourceKind {
    /// The subresource as strategies know it; `None` for those whose body is another kind.
    fn typed(self) -> Option<Typed> {
        match self {
            SubresourceKind::Status => Some(Typed::Status),
            SubresourceKind::Finalize => Some(Typed::Finalize),
            SubresourceKind::Approval => Some(Typed::Approval),
            SubresourceKind::EphemeralContainers => Some(Typed::EphemeralContainers),
            SubresourceKind::Resize => Some(Typed::Resize),
            SubresourceKind::Scale
            | SubresourceKind::Binding
            | SubresourceKind::Eviction
            | SubresourceKind::Token => None,
        }
    }
}

impl Resource {
    fn typed(&self) -> Option<&'static dyn Kind> {
        self.custom.is_none().then(|| skiff_strategy::lookup(&self.group, &self.version, &self.kind))?
    }

    /// Sets the default values of omitted fields.
    pub fn set_defaults(&self, object: &mut Value) {
        match (&self.custom, self.typed()) {
            (Some(custom), _) => custom.schema.fill_defaults(object),
            (None, Some(kind)) => drop(kind.set_defaults(object)),
            (None, None) => strategy::apply_defaults(&self.kind, object),
        }
    }

    /// The same for an object whose spec has its defaults already.
    pub(crate) fn set_status_defaults(&self, object: &mut Value) {
        match self.typed() {
            Some(kind) => drop(kind.set_status_defaults(object)),
            None if self.custom.is_some() => {
                let Some(fields) = object.as_object_mut() else { return };
                let mut only_status: Value = fields.shift_remove_entry("status").into_iter().collect();
                self.set_defaults(&mut only_status);
                fields
                    .extend(only_status.get_mut("status").map(|status| ("status".to_owned(), status.take())));
            }
            None => self.set_defaults(object),
        }
    }

    /// Gives a built-in object in its storage version the defaults that it lacks, as one that an earlier release
    /// or K3s wrote may.
    pub(crate) fn default_stored(&self, object: &mut Value, is_spec_defaulted: bool) {
        let Some(storage) = &self.storage else { return };
        let (group, version) = storage.api_version.split_once('/').unwrap_or(("", &storage.api_version));
        let Ok(schema) = schema(group, version, &self.kind) else { return };
        let has_changed = match skiff_strategy::lookup(group, version, &self.kind) {
            Some(kind) if is_spec_defaulted => kind.set_status_defaults(object),
            Some(kind) => kind.set_defaults(object),
            None => false,
        };
        if has_changed && let Ok(normal) = normalize(object.clone(), schema) {
            *object = normal;
        }
        skiff_schema::protobuf::nullify_empty(object, schema);
    }

    /// A new object as the field manager is to see it, where that is with more defaults.
    pub(crate) fn as_managed(&self, object: &Value) -> Option<Value> {
        self.typed()?.as_managed(object)
    }

    /// Sets the fields that the server owns; `old` is set for an update. Returns whether the object may have changed,
    /// and the structs for [`Resource::validate_write`].
    pub(crate) fn prepare_write(
        &self,
        object: &mut Value,
        old: Option<&Value>,
        part: Option<SubresourceKind>,
        warn: &dyn Fn(String),
    ) -> (bool, Decoded) {
        let subresource = part.and_then(SubresourceKind::typed);
        match (self.typed(), old, part) {
            (_, _, Some(_)) if subresource.is_none() => return (false, Decoded::default()),
            (Some(kind), ..) => return kind.prepare_write(object, old, subresource, warn),
            (None, None, _) => (self.strategy.created)(object),
            (None, Some(old), None) => (self.strategy.updated)(object, old),
            (None, Some(old), Some(SubresourceKind::Status)) => (self.strategy.reported)(object, old),
            (None, Some(_), Some(_)) => return (false, Decoded::default()),
        }
        (true, Decoded::default())
    }

    /// Whether a read from storage would neither convert nor default the object of a prepared write.
    pub(crate) fn is_canonical(
        &self,
        object: &Value,
        part: Option<SubresourceKind>,
        decoded: &mut Decoded,
    ) -> bool {
        let subresource = match part {
            // Its spec has its defaults too, and its validation takes no struct.
            Some(SubresourceKind::Binding) => Some(Typed::Status),
            _ => part.and_then(SubresourceKind::typed),
        };
        // A Service has defaults that only a read sets.
        self.kind != "Service"
            && self.is_plain()
            && self.storage.as_ref().is_some_and(|storage| storage.api_version == self.api_version())
            && self.typed().is_some_and(|kind| kind.is_defaulted(object, subresource, decoded))
    }

    /// Validates an object; `old` is set for an update.
    #[must_use]
    pub fn validate(&self, object: &Value, old: Option<&Value>) -> Vec<Cause> {
        self.validate_write(object, old, None, Decoded::default()).causes
    }

    /// Validates an update through a subresource.
    #[must_use]
    pub fn validate_subresource(&self, part: SubresourceKind, object: &Value, old: &Value) -> Vec<Cause> {
        self.validate_write(object, Some(old), Some(part), Decoded::default()).causes
    }

    /// Validates any write, metadata included.
    pub(crate) fn validate_write(
        &self,
        object: &Value,
        old: Option<&Value>,
        part: Option<SubresourceKind>,
        decoded: Decoded,
    ) -> Validated {
        if let Some(custom) = &self.custom {
            return custom.validate_write(object, old, part).into();
        }
        let mut validated: Validated = match (self.typed(), old) {
            // A Binding changes only what the server sets, and metadata.
            (_, Some(_)) if part == Some(SubresourceKind::Binding) => {
                return self.validate_metadata(object, old);
            }
            // The parent of a Scale is validated as in an update of its own.
            (Some(kind), _) => {
                kind.validate_write(object, old, part.and_then(SubresourceKind::typed), decoded).into()
            }
            (None, _) => {
                let mut validated = self.validate_metadata(object, old);
                validated.causes.extend(self.validate_untyped(object, old));
                validated
            }
        };
        if part.is_none() {
            validated.causes.extend(strategy::validate_mandatory(&self.kind, object));
        }
        validated
    }

    fn validate_metadata(&self, object: &Value, old: Option<&Value>) -> Validated {
        let errors = meta::validate_custom_metadata(object, old, self.strategy.names.format());
        Validated { causes: errors.into_iter().map(Cause::from).collect(), warnings: Vec::new() }
    }

    fn validate_untyped(&self, object: &Value, old: Option<&Value>) -> Vec<Cause> {
        let mut causes = (self.strategy.validate)(object, old);
        if let Some(old) = old.filter(|_| !causes.is_empty()) {
            // Ratcheting, as for typed kinds.
            let existing = (self.strategy.validate)(old, Some(old));
            let existing: HashSet<_> = existing.iter().map(|cause| (&cause.field, &cause.message)).collect();
            causes.retain(|cause| !existing.contains(&(&cause.field, &cause.message)));
        }
        causes
    }
}
