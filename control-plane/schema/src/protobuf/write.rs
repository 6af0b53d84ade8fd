//! Encodes JSON as protobuf, in field number order and with zero values for non-pointer Go fields.
//! Upstream: the generated `Marshal` methods in `k8s.io/api`.

use super::wire::Writer;
use crate::scalar::Precision;
use crate::types::{Either, Field, List, Object, Part, Presence, Scalar, Type};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Map, Value};
use skiff_apimachinery::value::get;

/// A value that does not fit its schema; where, and what it should be.
pub(super) type Unfit = String;

pub(super) fn object(out: &mut Writer, value: &Value, object: &Object) -> Result<(), Unfit> {
    match value {
        Value::Object(fields) => parts(out, fields, object, &object.message),
        Value::Null => parts(out, &Map::new(), object, &object.message),
        _ => Err("must be an object".into()),
    }
}

fn parts(
    out: &mut Writer,
    fields: &Map<String, Value>,
    object: &Object,
    parts: &[Part],
) -> Result<(), Unfit> {
    // Most fields of a struct are unset, and most of those have a name whose length no key has.
    let length_bit = |name: &str| 1_u64 << (name.len() % 64);
    let lengths = fields.keys().fold(0_u64, |lengths, name| lengths | length_bit(name));
    for part in parts {
        match part {
            Part::Embedded(tag, parts) => out.message(*tag, |out| self::parts(out, fields, object, parts))?,
            Part::Field(tag, at) => {
                let field = &object.fields[*at];
                let value =
                    if lengths & length_bit(&field.name) == 0 { None } else { get(fields, &field.name) };
                self::field(out, *tag, field, value).map_err(|unfit| below(&field.name, unfit))?;
            }
        }
    }
    Ok(())
}

/// Puts a name before the path of an error.
fn below(name: &str, unfit: Unfit) -> Unfit {
    format!("{name}{}{unfit}", if unfit.starts_with("must") { " " } else { "." })
}

pub(super) fn field(out: &mut Writer, tag: u32, field: &Field, value: Option<&Value>) -> Result<(), Unfit> {
    let pointer = matches!(field.presence, Presence::Set | Presence::Nullable);
    match (&field.ty, value.filter(|value| !value.is_null())) {
        (_, None) if pointer => Ok(()),
        (Type::List(_) | Type::Map(_) | Type::Scalar(Scalar::Bytes), None) => Ok(()),
        (ty, value) => self::value(out, tag, ty, value.unwrap_or(&Value::Null)),
    }
}

pub(super) fn value(out: &mut Writer, tag: u32, ty: &Type, value: &Value) -> Result<(), Unfit> {
    match ty {
        Type::Object(object) => out.message(tag, |out| self::object(out, value, object)),
        Type::Scalar(scalar) => self::scalar(out, tag, *scalar, value),
        Type::List(list) if list.wrapped => out.message(tag, |out| items(out, 1, list, value)),
        Type::List(list) => items(out, tag, list, value),
        Type::Map(map) => entries(out, tag, &map.values, value),
        Type::Either(either) => out.message(tag, |out| self::either(out, either, value)),
        Type::Any => out.message(tag, |out| {
            if !value.is_null() {
                out.bytes(1, raw_json(value).as_bytes());
            }
            Ok(())
        }),
    }
}

/// JSON as Go writes it, with HTML's special characters escaped. Upstream's controllers compare the data of
/// ControllerRevisions with their own encoding byte by byte.
fn raw_json(value: &Value) -> String {
    // `Display` gives the same more slowly, and a `Value` always serializes.
    let text = serde_json::to_string(value).unwrap_or_default();
    if text.bytes().all(|byte| byte.is_ascii() && !matches!(byte, b'<' | b'>' | b'&')) {
        return text;
    }
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => {
                escaped.push_str(&format!("\\u{:04x}", u32::from(c)))
            }
            _ => escaped.push(c),
        }
    }
    escaped
}

fn items(out: &mut Writer, tag: u32, list: &List, value: &Value) -> Result<(), Unfit> {
    if value.is_null() {
        return Ok(());
    }
    let items = value.as_array().ok_or("must be a list")?;
    items.iter().try_for_each(|item| self::value(out, tag, &list.items, item))
}

fn entries(out: &mut Writer, tag: u32, ty: &Type, value: &Value) -> Result<(), Unfit> {
    let fields = value.as_object().ok_or("must be an object")?;
    let mut fields: Vec<_> = fields.iter().collect();
    fields.sort_by_key(|(name, _)| *name);
    fields.into_iter().try_for_each(|(name, value)| {
        out.message(tag, |out| {
            out.bytes(1, name.as_bytes());
            self::value(out, 2, ty, value)
        })
    })
}

fn either(out: &mut Writer, either: &Either, value: &Value) -> Result<(), Unfit> {
    let (object, other) = either.tags;
    match value {
        Value::Object(_) => {
            // A schema for what is more is also leave for more.
            if let Type::Scalar(Scalar::Bool) = either.other {
                out.varint(other, 1);
            }
            out.message(object, |out| self::object(out, value, &either.object))
        }
        Value::Null => Ok(()),
        _ => self::value(out, other, &either.other, value),
    }
}

fn scalar(out: &mut Writer, tag: u32, scalar: Scalar, value: &Value) -> Result<(), Unfit> {
    let null = value.is_null();
    match scalar {
        Scalar::Bool => {
            out.varint(tag, (null.then_some(false).or(value.as_bool()).ok_or("must be a bool")?).into())
        }
        Scalar::Int32 | Scalar::Int64 => {
            out.varint(tag, null.then_some(0).or(value.as_i64()).ok_or("must be an integer")? as u64)
        }
        Scalar::Double => out.double(tag, null.then_some(0.0).or(value.as_f64()).ok_or("must be a number")?),
        Scalar::String => out.bytes(tag, text(value)?.as_bytes()),
        Scalar::Bytes => {
            out.bytes(tag, &BASE64_STANDARD.decode(text(value)?).map_err(|_| "must be bytes in base64")?)
        }
        Scalar::Quantity => {
            let amount = if null { "0" } else { text(value)? };
            return out.message(tag, |out| {
                out.bytes(1, amount.as_bytes());
                Ok(())
            });
        }
        Scalar::Time => return time(out, tag, Precision::Seconds, text(value)?),
        Scalar::MicroTime => return time(out, tag, Precision::Micros, text(value)?),
        Scalar::IntOrString => return int_or_string(out, tag, value),
    }
    Ok(())
}

fn text(value: &Value) -> Result<&str, Unfit> {
    match value {
        Value::Null => Ok(""),
        Value::String(text) => Ok(text),
        _ => Err("must be a string".into()),
    }
}

fn time(out: &mut Writer, tag: u32, precision: Precision, text: &str) -> Result<(), Unfit> {
    let time = if text.is_empty() {
        None
    } else {
        precision.parse(text).map_err(|error| format!("must be a time: {error}"))?
    };
    out.message(tag, |out| {
        if let Some((seconds, nanos)) = time {
            out.varint(1, seconds as u64);
            out.varint(2, nanos.into());
        }
        Ok(())
    })
}

fn int_or_string(out: &mut Writer, tag: u32, value: &Value) -> Result<(), Unfit> {
    let (kind, number, text) = match value {
        Value::Null => (0, 0, ""),
        Value::String(text) => (1, 0, text.as_str()),
        value => (0, value.as_i64().ok_or("must be an integer or a string")?, ""),
    };
    out.message(tag, |out| {
        out.varint(1, kind);
        out.varint(2, number as u64);
        out.bytes(3, text.as_bytes());
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn raw_json_is_escaped_as_by_go() {
        let value = serde_json::json!({ "b": "x && y > é", "a": 1 });
        assert_eq!(super::raw_json(&value), r#"{"b":"x \u0026\u0026 y \u003e é","a":1}"#);
    }
}
