//! Encodes the OpenAPI v2 document as protobuf, the only encoding that client-go requests. Keys without a
//! dedicated field become vendor extensions with string values. Upstream: gnostic's `openapi.v2` messages.

use crate::protobuf::Writer;
use serde_json::{Map, Value};
use std::convert::Infallible;

type Fields = Map<String, Value>;

/// The fields of a schema that hold a text, a whole number or a flag.
const PLAIN: [(&str, u32); 14] = [
    ("$ref", 1),
    ("format", 2),
    ("title", 3),
    ("description", 4),
    ("exclusiveMaximum", 8),
    ("exclusiveMinimum", 10),
    ("maxLength", 11),
    ("minLength", 12),
    ("pattern", 13),
    ("maxItems", 14),
    ("minItems", 15),
    ("uniqueItems", 16),
    ("maxProperties", 17),
    ("minProperties", 18),
];
/// Those that hold any number.
const NUMBERS: [(&str, u32); 3] = [("multipleOf", 6), ("maximum", 7), ("minimum", 9)];

/// Encodes what [`v2`](super::v2) returned.
pub fn binary(document: &Value) -> Vec<u8> {
    let mut out = Writer::default();
    for (name, value) in fields(document) {
        match name.as_str() {
            "swagger" => text(&mut out, 1, value),
            "info" => within(&mut out, 2, |out| {
                text(out, 1, &value["title"]);
                text(out, 2, &value["version"]);
            }),
            "paths" => within(&mut out, 8, |out| named(out, 2, value, path)),
            "definitions" => within(&mut out, 9, |out| named(out, 1, value, schema)),
            _ => extension(&mut out, 16, name, value),
        }
    }
    out.0
}

fn path(out: &mut Writer, path: &Value) {
    for (name, value) in fields(path) {
        match name.as_str() {
            "get" => within(out, 2, |out| operation(out, value)),
            "put" => within(out, 3, |out| operation(out, value)),
            "post" => within(out, 4, |out| operation(out, value)),
            "delete" => within(out, 5, |out| operation(out, value)),
            "patch" => within(out, 8, |out| operation(out, value)),
            "parameters" => parameters(out, 9, value),
            _ => extension(out, 10, name, value),
        }
    }
}

fn operation(out: &mut Writer, operation: &Value) {
    for (name, value) in fields(operation) {
        match name.as_str() {
            "operationId" => text(out, 5, value),
            "produces" => texts(out, 6, value),
            "consumes" => texts(out, 7, value),
            "parameters" => parameters(out, 8, value),
            "responses" => within(out, 9, |out| {
                named(out, 1, value, |out, response| {
                    within(out, 1, |out| {
                        text(out, 1, &response["description"]);
                        within(out, 2, |out| within(out, 1, |out| schema(out, &response["schema"])));
                    });
                });
            }),
            _ => extension(out, 13, name, value),
        }
    }
}

/// Each kind of parameter has a message of its own, in which the same fields have other numbers.
fn parameters(out: &mut Writer, tag: u32, list: &Value) {
    for parameter in list.as_array().into_iter().flatten() {
        let place = parameter["in"].as_str().unwrap_or_default();
        let [kind, name, ty] = match place {
            "path" => [4, 4, 5],
            _ => [3, 4, 6],
        };
        within(out, tag, |out| {
            within(out, 1, |out| {
                if place == "body" {
                    return within(out, 1, |out| {
                        text(out, 2, &parameter["name"]);
                        text(out, 3, &parameter["in"]);
                        within(out, 5, |out| schema(out, &parameter["schema"]));
                    });
                }
                within(out, 2, |out| {
                    within(out, kind, |out| {
                        plain(out, 1, &parameter["required"]);
                        text(out, 2, &parameter["in"]);
                        text(out, name, &parameter["name"]);
                        text(out, ty, &parameter["type"]);
                    });
                });
            });
        });
    }
}

fn schema(out: &mut Writer, ty: &Value) {
    for (name, value) in fields(ty) {
        let among =
            |known: &[(&str, u32)]| known.iter().find(|(known, _)| known == name).map(|(_, tag)| *tag);
        if let Some(tag) = among(&PLAIN) {
            plain(out, tag, value);
            continue;
        }
        if let Some((tag, number)) = among(&NUMBERS).zip(value.as_f64()) {
            out.double(tag, number);
            continue;
        }
        match name.as_str() {
            "default" => within(out, 5, |out| any(out, value)),
            "required" => texts(out, 19, value),
            "enum" => {
                let values = value.as_array().into_iter().flatten();
                values.for_each(|value| within(out, 20, |out| any(out, value)));
            }
            "additionalProperties" if value.is_boolean() => within(out, 21, |out| plain(out, 2, value)),
            "additionalProperties" => within(out, 21, |out| within(out, 1, |out| schema(out, value))),
            "type" => within(out, 22, |out| text(out, 1, value)),
            "items" => within(out, 23, |out| within(out, 1, |out| schema(out, value))),
            "properties" => within(out, 25, |out| named(out, 1, value, schema)),
            _ => extension(out, 31, name, value),
        }
    }
}

fn fields(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flat_map(Fields::iter)
}

/// The fields of an object as a list of names and messages.
fn named(out: &mut Writer, tag: u32, object: &Value, write: impl Fn(&mut Writer, &Value)) {
    for (name, value) in fields(object) {
        within(out, tag, |out| {
            out.bytes(1, name.as_bytes());
            within(out, 2, |out| write(out, value));
        });
    }
}

fn extension(out: &mut Writer, tag: u32, name: &str, value: &Value) {
    within(out, tag, |out| {
        out.bytes(1, name.as_bytes());
        within(out, 2, |out| any(out, value));
    });
}

/// Any value, as YAML.
fn any(out: &mut Writer, value: &Value) {
    out.bytes(2, crate::yaml::encode(value).as_bytes());
}

fn text(out: &mut Writer, tag: u32, value: &Value) {
    if let Some(text) = value.as_str() {
        out.bytes(tag, text.as_bytes());
    }
}

fn texts(out: &mut Writer, tag: u32, values: &Value) {
    values.as_array().into_iter().flatten().for_each(|value| text(out, tag, value));
}

/// A value by itself. Zero and false are not written.
fn plain(out: &mut Writer, tag: u32, value: &Value) {
    let number = value.as_u64().unwrap_or_else(|| u64::from(value == &Value::Bool(true)));
    match value {
        Value::String(text) => out.bytes(tag, text.as_bytes()),
        _ if number > 0 => out.varint(tag, number),
        _ => {}
    }
}

fn within(out: &mut Writer, tag: u32, write: impl FnOnce(&mut Writer)) {
    let Ok(()) = out.message::<Infallible>(tag, |out| {
        write(out);
        Ok(())
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Whether client-go can read all of it is seen by `tests/clients/kubernetes/go`.
    #[test]
    fn definitions_have_names_types_and_extensions() {
        let document = json!({ "definitions": { "a": { "type": "object", "minItems": 2, "x-b": [1] } } });
        let kind = [&[0xb2, 1, 8, 10, 6], &b"object"[..], &[120, 2]].concat();
        let extension = [&[0xfa, 1, 13, 10, 3], &b"x-b"[..], &[18, 6, 18, 4], b"- 1\n"].concat();
        let schema = [kind, extension].concat();
        let length = |more: usize| u8::try_from(schema.len() + more).unwrap();
        let expected = [&[74, length(7), 10, length(5), 10, 1, b'a', 18, length(0)], &schema[..]].concat();
        assert_eq!(binary(&document), expected);
    }
}
