//! Runs a typed strategy on JSON objects.

use std::collections::HashMap;
use std::marker::PhantomData;

use serde_json::Value;
use skiff_apimachinery::field::{Error, ErrorList, ErrorType};

use crate::decoded::{Decoded, decode, edit, take_or_decode};
use crate::meta;
use crate::strategy::{Strategy, Subresource, UpdateValidator};

/// The outcome of validation.
#[derive(Debug, Default)]
pub struct Validated {
    /// Why the object is invalid; empty if it is valid.
    pub errors: ErrorList,
    /// The warnings about a valid object.
    pub warnings: Vec<String>,
}

/// The strategy of a built-in kind, on objects that its schema has decoded.
///
/// A method that changes an object returns whether it did; the object must then be decoded by its schema again. It
/// leaves alone an object that does not fit the kind's struct, which validation rejects.
pub trait Kind: Sync {
    /// Its group, version and kind.
    fn gvk(&self) -> (&'static str, &'static str, &'static str);

    /// Sets the defaults of omitted fields.
    fn set_defaults(&self, object: &mut Value) -> bool;

    /// The same for an object whose spec has its defaults already, as in a status update.
    fn set_status_defaults(&self, object: &mut Value) -> bool {
        self.set_defaults(object)
    }

    /// A new object as the field manager is to see it, where that is with more defaults.
    fn as_managed(&self, _object: &Value) -> Option<Value> {
        None
    }

    /// Sets the fields that the server owns in a new object.
    fn prepare_for_create(&self, object: &mut Value, warn: &dyn Fn(String)) -> bool;

    /// Sets the fields that the server owns in an update.
    fn prepare_for_update(&self, object: &mut Value, old: &Value, subresource: Option<Subresource>) -> bool;

    /// Validates a new object.
    fn validate(&self, object: &Value) -> Validated;

    /// Validates an update. Errors that the old object has too are allowed (ratcheting), so what an earlier
    /// release accepted can be changed in other fields, and can lose its finalizers.
    fn validate_update(&self, object: &Value, old: &Value, subresource: Option<Subresource>) -> Validated;

    /// Prepares a new object, or an update if `old` is set. Also returns the structs, for [`Kind::validate_write`].
    fn prepare_write(
        &self,
        object: &mut Value,
        old: Option<&Value>,
        subresource: Option<Subresource>,
        warn: &dyn Fn(String),
    ) -> (bool, Decoded) {
        let has_changed = match old {
            None => self.prepare_for_create(object, warn),
            Some(old) => self.prepare_for_update(object, old, subresource),
        };
        (has_changed, Decoded::default())
    }

    /// Whether setting defaults would leave the object of that write as it is. Admission and preparation come after
    /// defaulting, and may add fields that lack theirs.
    fn is_defaulted(
        &self,
        _object: &Value,
        _subresource: Option<Subresource>,
        _decoded: &mut Decoded,
    ) -> bool {
        false
    }

    /// Validates the same write, without decoding its objects again.
    fn validate_write(
        &self,
        object: &Value,
        old: Option<&Value>,
        subresource: Option<Subresource>,
        _decoded: Decoded,
    ) -> Validated {
        old.map_or_else(|| self.validate(object), |old| self.validate_update(object, old, subresource))
    }
}

/// The kinds of a module.
pub(crate) type Kinds = &'static [&'static dyn Kind];

struct Typed<T>(PhantomData<fn(T)>);

/// The [`Kind`] of a struct.
pub(crate) const fn kind<T: Strategy>() -> &'static dyn Kind {
    &Typed::<T>(PhantomData)
}

impl<T: Strategy> Kind for Typed<T> {
    fn gvk(&self) -> (&'static str, &'static str, &'static str) {
        (T::GROUP, T::VERSION, T::KIND)
    }

    fn set_defaults(&self, object: &mut Value) -> bool {
        edit(object, None, &T::set_defaults).has_changed
    }

    fn set_status_defaults(&self, object: &mut Value) -> bool {
        edit(object, Some(Subresource::Status), &T::set_defaults).has_changed
    }

    fn as_managed(&self, object: &Value) -> Option<Value> {
        let (set_defaults, mut object) = (T::MANAGED_DEFAULTS?, object.clone());
        edit(&mut object, None, &set_defaults).has_changed.then_some(object)
    }

    fn prepare_for_create(&self, object: &mut Value, warn: &dyn Fn(String)) -> bool {
        self.prepare_write(object, None, None, warn).0
    }

    fn prepare_for_update(&self, object: &mut Value, old: &Value, subresource: Option<Subresource>) -> bool {
        self.prepare_write(object, Some(old), subresource, &drop).0
    }

    fn validate(&self, object: &Value) -> Validated {
        self.validate_write(object, None, None, Decoded::default())
    }

    fn validate_update(&self, object: &Value, old: &Value, subresource: Option<Subresource>) -> Validated {
        self.validate_write(object, Some(old), subresource, Decoded::default())
    }

    fn prepare_write(
        &self,
        object: &mut Value,
        old: Option<&Value>,
        subresource: Option<Subresource>,
        warn: &dyn Fn(String),
    ) -> (bool, Decoded) {
        if let (Some(old), None) = (old, subresource)
            && let Some(decoded) = Decoded::of_metadata_update::<T>(object, old)
        {
            return (false, decoded);
        }
        let Ok(old) = old.map(|old| decode::<T>(old, subresource)).transpose() else {
            return (false, Decoded::default());
        };
        let edited = edit::<T>(object, subresource, &|new: &mut T| match (&old, subresource) {
            (None, _) => {
                new.prepare_warnings().into_iter().for_each(warn);
                new.prepare_for_create();
            }
            (Some(old), None) => new.prepare_for_update(old),
            (Some(old), Some(subresource)) => new.prepare_for_subresource(old, subresource),
        });
        (edited.has_changed, Decoded::of(edited.decoded, old))
    }

    fn is_defaulted(&self, object: &Value, subresource: Option<Subresource>, decoded: &mut Decoded) -> bool {
        let Ok(new) = take_or_decode::<T>(decoded.new.take(), object, subresource) else { return false };
        let mut defaulted = new.clone();
        T::set_defaults(&mut defaulted);
        let is_same = defaulted == new;
        decoded.new = Some(Box::new(new));
        is_same
    }

    fn validate_write(
        &self,
        object: &Value,
        old: Option<&Value>,
        subresource: Option<Subresource>,
        decoded: Decoded,
    ) -> Validated {
        let rules: UpdateValidator<T> = match T::VALIDATE_METADATA_UPDATE {
            Some(rules) if decoded.is_metadata_update => rules,
            _ => T::validate_update,
        };
        let new = take_or_decode::<T>(decoded.new, object, subresource);
        let old = old.map(|old| take_or_decode::<T>(decoded.old, old, subresource));
        match (&new, &old) {
            (Ok(new), None) => validate_create(new),
            (Ok(new), Some(Ok(old))) => validate_update(new, old, subresource, rules),
            (Err(error), _) | (_, Some(Err(error))) => undecodable(error),
        }
    }
}

fn validate_create<T: Strategy>(new: &T) -> Validated {
    let mut errors = ErrorList::default();
    meta::validate_name(new.metadata(), T::NAME, &mut errors);
    meta::validate_object_meta(new.metadata(), T::STANDARD_FINALIZERS, &mut errors);
    new.validate(&mut errors);
    let warnings = if errors.is_empty() { new.warnings(None) } else { Vec::new() };
    Validated { errors, warnings }
}

/// `rules` are those for an update of the object itself.
fn validate_update<T: Strategy>(
    new: &T,
    old: &T,
    subresource: Option<Subresource>,
    rules: UpdateValidator<T>,
) -> Validated {
    let validate = |new: &T, errors: &mut ErrorList| {
        meta::validate_object_meta_update(new.metadata(), old.metadata(), T::STANDARD_FINALIZERS, errors);
        match subresource {
            None => rules(new, old, errors),
            Some(subresource) => new.validate_subresource(old, subresource, errors),
        }
    };
    let is_only_metadata = || {
        let mut rest = new.clone();
        rest.metadata_mut().clone_from(old.metadata());
        rest == *old
    };
    let errors = ratcheted_if(new, old, validate, is_only_metadata);
    let warnings = match subresource {
        _ if !errors.is_empty() => Vec::new(),
        None => new.warnings(Some(old)),
        Some(subresource) => new.subresource_warnings(old, subresource),
    };
    Validated { errors, warnings }
}

/// The errors that `validate` finds in `new` and not in `old`.
pub(crate) fn ratcheted<T>(new: &T, old: &T, validate: impl Fn(&T, &mut ErrorList)) -> ErrorList {
    ratcheted_if(new, old, validate, || true)
}

/// The same for rules about the change, which a full list of old errors must not hide: then all errors stay, unless
/// the change `is_harmless`.
fn ratcheted_if<T>(
    new: &T,
    old: &T,
    validate: impl Fn(&T, &mut ErrorList),
    is_harmless: impl Fn() -> bool,
) -> ErrorList {
    let mut errors = ErrorList::default();
    validate(new, &mut errors);
    if !errors.is_empty() && (!errors.is_full() || is_harmless()) {
        let mut existing = ErrorList::default();
        validate(old, &mut existing);
        let mut allowed: HashMap<Error, usize> = HashMap::new();
        existing.iter().for_each(|error| *allowed.entry(without_indices(error)).or_default() += 1);
        errors.retain(|error| match allowed.get_mut(&without_indices(error)) {
            Some(left @ 1..) => {
                *left -= 1;
                false
            }
            _ => true,
        });
    }
    errors
}

/// An error that stays the same when its item moves in a list, as when an earlier finalizer is removed.
fn without_indices(error: &Error) -> Error {
    let is_index = |step: &str| step.bytes().all(|byte| byte.is_ascii_digit());
    let steps = error.field.split(['[', ']']).filter(|step| !is_index(step));
    Error { field: steps.collect::<Vec<_>>().join("/"), ..error.clone() }
}

fn undecodable(error: &serde_json::Error) -> Validated {
    let mut validated = Validated::default();
    validated.errors.add(ErrorType::Internal, "<nil>", error);
    validated
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use skiff_apimachinery::limits;

    use crate::testing::{create, update};

    #[test]
    fn what_the_struct_cannot_hold_survives_an_edit() {
        let never = "9999-12-31T23:59:59Z";
        let mut pod = json!({
            "metadata": {"managedFields": [{"manager": "m"}]},
            "spec": {"containers": [{"name": "c"}]},
            "status": {"startTime": never},
        });
        assert!(crate::lookup("", "v1", "Pod").unwrap().set_defaults(&mut pod));
        assert_eq!(pod["spec"]["restartPolicy"], "Always");
        assert_eq!(pod["status"]["startTime"], never);
        assert_eq!(pod["metadata"]["managedFields"], json!([{"manager": "m"}]));
    }

    #[test]
    fn old_errors_hide_no_new_ones() {
        let keys: Vec<String> = (0..limits::FIELD_ERRORS).map(|number| format!("a/{number}: x")).collect();
        let stored = format!(
            "{{apiVersion: v1, kind: ConfigMap, metadata: {{name: a}}, data: {{{}}}}}",
            keys.join(", ")
        );
        assert_eq!(update(&stored, "{metadata: {labels: {a: b}}}").errors, [""; 0]);
        assert_ne!(update(&stored, "{data: {z/z: x}}").errors, [""; 0]);
    }

    #[test]
    fn an_invalid_item_may_move_in_its_list() {
        let stored = "{apiVersion: v1, kind: ConfigMap, metadata: {name: a, finalizers: [one, two]}}";
        assert_eq!(
            update(stored, "{metadata: {$deleteFromPrimitiveList/finalizers: [one]}}").errors,
            [""; 0]
        );
        assert_eq!(update(stored, "{metadata: {finalizers: [three]}}").errors.len(), 1);
    }

    #[test]
    fn an_invalid_stored_object_can_change_but_not_get_worse() {
        let stored = "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}, data: {a/b: x}}";
        assert_eq!(create(stored).errors, ["data[a/b]: FieldValueInvalid"]);
        assert_eq!(update(stored, "{data: {c: x}}").errors, [""; 0]);
        assert_eq!(update(stored, "{data: {c/d: x}}").errors, ["data[c/d]: FieldValueInvalid"]);
    }
}
