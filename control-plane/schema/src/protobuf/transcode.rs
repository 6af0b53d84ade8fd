//! Encodes the text of a JSON object as protobuf in one pass, without building a tree. The bytes are those of
//! [`write`], which encodes what is unset or rare here too. Upstream stores protobuf, and has no such step.

use std::borrow::Cow;
use std::fmt;
use std::ops::Range;

use serde::de::{
    self, Deserialize, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor,
};
use serde_json::Value;
use serde_json::value::RawValue;

use super::wire::Writer;
use super::write;
use crate::types::{Object, Part, Scalar, Type};

/// Writes the fields of an object's message; `None` if the text does not fit.
pub(super) fn object(out: &mut Writer, json: &str, object: &Object) -> Option<()> {
    let (mut scratch, mut text) = (Scratch::default(), serde_json::Deserializer::from_str(json));
    text.deserialize_map(Message { out, scratch: &mut scratch, object }).ok()?;
    text.end().ok()
}

/// JSON has a message's fields in another order than protobuf. They are written as they come, and then moved.
#[derive(Default)]
struct Scratch {
    /// The position and the bytes of each field that was read, for all messages that are open.
    fields: Vec<(usize, Range<usize>)>,
    moved: Vec<u8>,
}

impl Scratch {
    /// Takes what was written from `start` on.
    fn take(&mut self, out: &mut Writer, start: usize) {
        self.moved.clear();
        self.moved.extend_from_slice(&out.0[start..]);
        out.0.truncate(start);
    }

    /// Writes the fields that were taken, from the `first` on, and the zero values of the others.
    fn put(
        &self,
        out: &mut Writer,
        first: usize,
        object: &Object,
        parts: &[Part],
    ) -> Result<(), write::Unfit> {
        let fields = &self.fields[first..];
        parts.iter().try_for_each(|part| match part {
            Part::Embedded(tag, parts) => out.message(*tag, |out| self.put(out, first, object, parts)),
            Part::Field(tag, at) => match fields.iter().find(|(read, _)| read == at) {
                Some((_, bytes)) => {
                    out.0.extend_from_slice(&self.moved[bytes.clone()]);
                    Ok(())
                }
                None => write::field(out, *tag, &object.fields[*at], None),
            },
        })
    }
}

/// A string, borrowed unless it has escapes.
#[derive(serde::Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

fn repeated<E: de::Error>() -> E {
    E::custom("a key is repeated")
}

struct Message<'a> {
    out: &'a mut Writer,
    scratch: &'a mut Scratch,
    object: &'a Object,
}

impl<'de> Visitor<'de> for Message<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let Message { out, scratch, object } = self;
        let (start, first) = (out.0.len(), scratch.fields.len());
        while let Some(Text(name)) = map.next_key()? {
            let Some((at, tag)) = object.position(&name).and_then(|at| Some((at, object.tags[at]?))) else {
                map.next_value::<IgnoredAny>()?;
                continue;
            };
            if scratch.fields[first..].iter().any(|(read, _)| *read == at) {
                return Err(repeated());
            }
            let (from, field) = (out.0.len() - start, &object.fields[at]);
            if !map.next_value_seed(Tagged { out, scratch, tag, ty: &field.ty })? {
                write::field(out, tag, field, None).map_err(de::Error::custom)?;
            }
            scratch.fields.push((at, from..out.0.len() - start));
        }
        scratch.take(out, start);
        scratch.put(out, first, object, &object.message).map_err(de::Error::custom)?;
        scratch.fields.truncate(first);
        Ok(())
    }
}

/// A value to write under a field number. It yields false for null, and has then written nothing.
struct Tagged<'a> {
    out: &'a mut Writer,
    scratch: &'a mut Scratch,
    tag: u32,
    ty: &'a Type,
}

impl<'de> DeserializeSeed<'de> for Tagged<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<bool, D::Error> {
        json.deserialize_option(self)
    }
}

impl<'de> Visitor<'de> for Tagged<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value of the schema's type")
    }

    fn visit_none<E>(self) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_some<D: Deserializer<'de>>(self, json: D) -> Result<bool, D::Error> {
        let Tagged { out, scratch, tag, ty } = self;
        let tree = |out: &mut Writer, value| write::value(out, tag, ty, &value).map_err(de::Error::custom);
        match ty {
            Type::Scalar(Scalar::String) => out.bytes(tag, Text::deserialize(json)?.0.as_bytes()),
            Type::Object(object) => {
                out.message(tag, |out| json.deserialize_map(Message { out, scratch, object }))?;
            }
            Type::List(list) if !list.wrapped => {
                json.deserialize_seq(Items(Tagged { out, scratch, tag, ty: &list.items }))?;
            }
            Type::Map(map) => json.deserialize_map(Entries(Tagged { out, scratch, tag, ty: &map.values }))?,
            Type::Any => match <&RawValue>::deserialize(json)?.get() {
                text if is_written_alike(text) => out.message(tag, |out| {
                    out.bytes(1, text.as_bytes());
                    Ok(())
                })?,
                text => tree(out, serde_json::from_str(text).map_err(de::Error::custom)?)?,
            },
            _ => tree(out, Value::deserialize(json)?)?,
        }
        Ok(true)
    }
}

/// Whether Go would write this JSON as it is. That is certain without numbers, spaces and characters that one may
/// escape, as in most `fieldsV1`.
fn is_written_alike(json: &str) -> bool {
    let (mut is_string, mut is_escaped) = (false, false);
    json.bytes().all(|byte| match byte {
        _ if std::mem::take(&mut is_escaped) => byte == b'"',
        b'\\' => {
            is_escaped = true;
            true
        }
        b'"' => {
            is_string = !is_string;
            true
        }
        b'{' | b'}' | b'[' | b']' | b',' | b':' => true,
        _ => is_string && byte.is_ascii() && !matches!(byte, b'<' | b'>' | b'&'),
    })
}

/// A list, with the type of its items.
struct Items<'a>(Tagged<'a>);

impl<'de> Visitor<'de> for Items<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let Tagged { out, scratch, tag, ty } = self.0;
        while let Some(is_written) = items.next_element_seed(Tagged { out, scratch, tag, ty })? {
            if !is_written {
                write::value(out, tag, ty, &Value::Null).map_err(de::Error::custom)?;
            }
        }
        Ok(())
    }
}

/// A map, with the type of its values.
struct Entries<'a>(Tagged<'a>);

impl<'de> Visitor<'de> for Entries<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let Tagged { out, scratch, tag, ty } = self.0;
        let (start, mut entries) = (out.0.len(), Vec::new());
        while let Some(Text(key)) = map.next_key()? {
            let from = out.0.len() - start;
            out.message(tag, |out| {
                out.bytes(1, key.as_bytes());
                match map.next_value_seed(Tagged { out, scratch, tag: 2, ty })? {
                    true => Ok(()),
                    false => write::value(out, 2, ty, &Value::Null).map_err(de::Error::custom),
                }
            })?;
            entries.push((key, from..out.0.len() - start));
        }
        let is_sorted = |entries: &[(Cow<'_, str>, _)]| entries.is_sorted_by(|one, next| one.0 < next.0);
        if is_sorted(&entries) {
            return Ok(());
        }
        entries.sort_unstable_by(|one, other| one.0.cmp(&other.0));
        if !is_sorted(&entries) {
            return Err(repeated());
        }
        scratch.take(out, start);
        entries.into_iter().for_each(|(_, bytes)| out.0.extend_from_slice(&scratch.moved[bytes]));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Schemas;

    /// A pod's message from its text, and from its tree.
    fn both(json: &str) -> [Option<Vec<u8>>; 2] {
        let pod = Schemas::builtin().get("", "v1", "Pod").unwrap().object().unwrap();
        let (mut direct, mut by_tree) = (Writer::default(), Writer::default());
        [
            object(&mut direct, json, pod).map(|()| direct.0),
            write::object(&mut by_tree, &serde_json::from_str(json).unwrap(), pod).ok().map(|()| by_tree.0),
        ]
    }

    #[test]
    fn any_order_nulls_escapes_and_unknown_fields_give_the_trees_bytes() {
        let managed = |fields| format!(r#"{{"metadata":{{"managedFields":[{{"fieldsV1":{fields}}}]}}}}"#);
        for json in [
            r#"{"spec":{"volumes":[{"secret":{"optional":false},"name":"a"},null]},"kind":"Pod","metadata":null}"#,
            r#"{ "metadata": {"labels": {"b": "\n\u00e9", "\u0061": null, "": "<"}, "n\u0061me": "a", "x": [{}]} }"#,
            r#"{"spec":{"containers":[{"args":[null,""],"resources":{"limits":{"memory":"1Mi","cpu":null}}}]}}"#,
            r#"{"status":{"startTime":"2026-01-02T03:04:05Z","conditions":[],"observedGeneration":-1}}"#,
            &managed(r#"{"k:{\"name\":\"a b\"}":{".":{}}}"#),
            &managed(r#"{"f:a&b":{}}"#),
            &managed(r#"{"f:\u0061\\":{}}"#),
            &managed(r#"{"f:a": {}}"#),
            &managed(r#"{"f:a":1e3}"#),
            &managed("null"),
        ] {
            let [direct, by_tree] = both(json);
            assert!(direct.is_some() && direct == by_tree, "{json}");
        }
    }

    #[test]
    fn repeated_keys_and_wrong_types_are_left_to_the_tree() {
        for json in [
            r#"{"metadata":{"name":"a","name":"b"}}"#,
            r#"{"metadata":{"labels":{"a":"","b":"","a":""}}}"#,
            r#"{"metadata":{"name":1}}"#,
            r#"{"metadata":{"generation":"1"}}"#,
            r#"{"spec":{"containers":{}}}"#,
            r#"{"spec":[]}"#,
        ] {
            assert_eq!(both(json)[0], None, "{json}");
        }
    }
}
