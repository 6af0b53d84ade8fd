//! Decodes a value again after a patch, defaults or admission changed a part of it. Only the objects that gain, lose
//! or reorder a field are rebuilt, and only on their own level.
//!
//! Upstream has no counterpart: a Go struct is always in this form.

use std::mem;

use serde_json::{Map, Value};
use skiff_apimachinery::document::Node;
use skiff_apimachinery::limits::Meter;

use super::typed::{Decoder, FieldProblem, Step, is_written_as_is, member_buffer};
use super::{DecodeError, Document, FieldValidation, outcome};
use crate::Schema;
use crate::scalar::Precision;
use crate::types::{Object, Scalar, Type};

/// The outcome of [`normalize`].
#[derive(Debug)]
#[non_exhaustive]
pub struct Normalized {
    /// The warnings about unknown fields.
    pub warnings: Vec<String>,
    /// False if at most the order of fields has changed.
    pub has_changed: bool,
}

/// [`Document::decode`] in place, with the same result, warnings and errors. After an error the object is unusable.
pub fn normalize(
    object: &mut Value,
    schema: &Schema,
    mode: FieldValidation,
) -> Result<Normalized, DecodeError> {
    normalize_as(object, schema, mode, false)
}

/// [`normalize`] with the errors of upstream's `FromUnstructured`, which reads the result of a strategic merge patch.
pub fn from_unstructured(
    object: &mut Value,
    schema: &Schema,
    mode: FieldValidation,
) -> Result<Normalized, DecodeError> {
    normalize_as(object, schema, mode, true)
}

fn normalize_as(
    object: &mut Value,
    schema: &Schema,
    mode: FieldValidation,
    is_converter: bool,
) -> Result<Normalized, DecodeError> {
    if !object.is_object() {
        let (decoded, warnings) = Document::of(object.take()).decode(schema, mode)?;
        *object = decoded;
        return Ok(Normalized { warnings, has_changed: true });
    }
    let input = Meter::object();
    let _ = input.value(object, 0);
    let mut decoder = Decoder::new(&input);
    decoder.is_converter = is_converter;
    decoder.normalize(object, &schema.root);
    let has_changed = decoder.has_changed;
    Ok(Normalized { warnings: outcome(decoder, None, schema, mode)?, has_changed })
}

/// Whether a value is known to decode to itself.
fn is_verbatim(value: &Value, ty: &Type) -> bool {
    match (ty, value) {
        (Type::Any, _)
        | (Type::Scalar(Scalar::String | Scalar::IntOrString), Value::String(_))
        | (Type::Scalar(Scalar::Bool), Value::Bool(_)) => true,
        (Type::Scalar(Scalar::Int32 | Scalar::Int64 | Scalar::IntOrString), Value::Number(number)) => {
            number.as_i64().is_some_and(|number| i32::try_from(number).is_ok())
        }
        (Type::Scalar(Scalar::Time), Value::String(text)) => {
            Precision::Seconds.parse_canonical(text).is_some()
        }
        _ => false,
    }
}

impl<'s> Decoder<'s> {
    fn normalize(&mut self, value: &mut Value, ty: &'s Type) {
        if self.error.is_some() || is_verbatim(value, ty) {
            return;
        }
        match (ty, value) {
            (Type::Object(object), Value::Object(fields)) => self.normalize_object(fields, object),
            (Type::Map(map), Value::Object(entries)) => {
                for (name, item) in entries.iter_mut().filter(|(_, item)| !is_verbatim(item, &map.values)) {
                    self.at(Step::Key(name.clone()), |at| at.normalize_item(item, &map.values));
                }
            }
            (Type::List(list), Value::Array(items)) => {
                for (index, item) in items.iter_mut().enumerate() {
                    self.at(Step::Index(index), |at| at.normalize_item(item, &list.items));
                }
            }
            (Type::Either(either), Value::Object(fields)) => {
                let reported = self.problems.len();
                self.normalize_object(fields, &either.object);
                self.problems.truncate(reported);
            }
            (Type::Either(either), value) => self.normalize(value, &either.other),
            (_, value) => {
                let decoded = self.value(Node::from(value.clone()), ty);
                self.has_changed |= decoded != *value;
                *value = decoded;
            }
        }
    }

    fn normalize_item(&mut self, item: &mut Value, ty: &'s Type) {
        if item.is_null() {
            *item = self.item(Node::Null, ty);
            self.has_changed |= !item.is_null();
        } else {
            self.normalize(item, ty);
        }
    }

    fn normalize_object(&mut self, fields: &mut Map<String, Value>, object: &'s Object) {
        if !object.typed {
            return self.normalize_untyped(fields, object);
        }
        let (mut next, mut always_written, mut is_normal) = (0, 0, true);
        for (name, value) in fields.iter_mut() {
            let Some(at) = object.position(name) else {
                self.drop_unknown(name);
                is_normal = false;
                continue;
            };
            let field = &object.fields[at];
            if !value.is_null() && !is_verbatim(value, &field.ty) {
                self.at(Step::Field(object, field), |at| at.normalize(value, &field.ty));
            }
            is_normal &= at >= next && is_written_as_is(field, value);
            always_written += usize::from(field.is_always_written());
            next = at + 1;
        }
        if is_normal && always_written == object.always_written.len() {
            // `assemble` counts these as filled in.
            for _ in fields.values().filter(|value| value.is_null()) {
                self.filled(Value::Null);
            }
            return;
        }
        let mut members = member_buffer(fields.len(), object);
        for (name, value) in mem::take(fields) {
            if let Some(at) = object.position(&name) {
                members.push((at, name, value));
            }
        }
        *fields = self.assemble(members, object);
    }

    fn normalize_untyped(&mut self, fields: &mut Map<String, Value>, object: &'s Object) {
        let mut has_unknown = false;
        for (name, value) in fields.iter_mut() {
            match object.field(name) {
                Some(field) => self.at(Step::Field(object, field), |at| at.normalize(value, &field.ty)),
                None if object.open => {}
                None => {
                    self.drop_unknown(name);
                    has_unknown = true;
                }
            }
        }
        if has_unknown {
            fields.retain(|name, _| object.field(name).is_some());
        }
    }

    /// Records that the caller drops an unknown field.
    fn drop_unknown(&mut self, name: &str) {
        self.problem(FieldProblem::Unknown, name);
        self.has_changed = true;
    }
}
