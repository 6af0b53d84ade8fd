//! Merge strategies: atomic, granular or associative. Upstream: structured-merge-diff's
//! `schema.ElementRelationship`.

use super::element::{Element, Single};
use crate::decode::typed::zero;
use crate::types::{Either, List, ListKind, Object, ObjectRef, Presence, Type};
use serde_json::Value;
use std::sync::{Arc, LazyLock};

/// Any JSON in a built-in kind, which is merged as a whole, unlike that in a custom resource.
static RAW_EXTENSION: LazyLock<Type> = LazyLock::new(|| {
    Type::Either(Arc::new(Either { object: ObjectRef::named(), other: Type::Any, tags: (0, 0) }))
});

/// How a value is merged.
pub(super) enum Shape<'a> {
    /// As a whole.
    Leaf,
    /// Field by field.
    Fields(Fields<'a>),
    /// Item by item.
    Items(&'a List),
}

/// What is known of an object's fields.
#[derive(Clone, Copy)]
pub(super) enum Fields<'a> {
    Object(&'a Object),
    Map(&'a Type),
    Any,
}

impl<'a> Fields<'a> {
    /// The type of a field; `None` where the object has no such field.
    pub(super) fn child(self, name: &str) -> Option<&'a Type> {
        match self {
            Fields::Object(object) => match object.field(name) {
                Some(field) if object.typed && matches!(field.ty, Type::Any) => Some(&RAW_EXTENSION),
                Some(field) => Some(&field.ty),
                None => object.open.then_some(&Type::Any),
            },
            Fields::Map(values) => Some(values),
            Fields::Any => Some(&Type::Any),
        }
    }

    /// Whether the schema names the field.
    pub(super) fn names(self, name: &str) -> bool {
        matches!(self, Fields::Object(object) if object.field(name).is_some())
    }
}

/// The shape of a type, and of a value where the type leaves it open.
pub(super) fn shape<'a>(ty: &'a Type, value: Option<&Value>) -> Shape<'a> {
    match ty {
        Type::Object(object) if !object.atomic => Shape::Fields(Fields::Object(object)),
        Type::Map(map) if !map.atomic => Shape::Fields(Fields::Map(&map.values)),
        Type::List(list) if list.kind != ListKind::Atomic => Shape::Items(list),
        Type::Any if value.is_none_or(Value::is_object) => Shape::Fields(Fields::Any),
        _ => Shape::Leaf,
    }
}

/// What tells an item of a list apart.
pub(super) fn item_key(list: &List, item: &Value) -> Result<Element, String> {
    let ListKind::Map(keys) = &list.kind else {
        return match item {
            Value::Object(_) => Err("associative list without keys has an element that's a map type".into()),
            Value::Array(_) => Err("not supported: associative list with lists as elements".into()),
            Value::Null => Err("associative list without keys has an element that's an explicit null".into()),
            item => Ok(Element::Value(Single(item.clone()))),
        };
    };
    let Value::Object(item) = item else {
        let what = if item.is_null() { "a null element" } else { "non-map elements" };
        return Err(format!("associative list with keys may not have {what}"));
    };
    let values = keys.iter().filter_map(|key| {
        let value = item.get(key).cloned().or_else(|| default(list, key))?;
        Some((key.clone(), value))
    });
    match Element::key(values) {
        Element::Key(found) if found.is_empty() => Err(format!(
            "associative list with keys has an element that omits all key fields {keys:?} (and doesn't have default values for any key fields)"
        )),
        key => Ok(key),
    }
}

/// What a key is that an item leaves out.
fn default(list: &List, key: &str) -> Option<Value> {
    let Type::Object(object) = &list.items else { return None };
    let field = object.field(key)?;
    field.default.clone().or_else(|| (field.presence == Presence::Always).then(|| zero(&field.ty)))
}
