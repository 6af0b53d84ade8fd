//! Decodes protobuf into the JSON that Go would produce. Upstream: the generated `Unmarshal` methods in
//! `k8s.io/api`.

use super::ProtobufError;
use super::wire::{Reader, Wire, malformed};
use crate::Schemas;
use crate::decode::typed::{is_written_as_is, present, zero};
use crate::scalar::{Precision, Quantity};
use crate::types::{Either, List, Object, Part, Scalar, Type};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Map, Value};
use skiff_apimachinery::json;
use skiff_apimachinery::limits::{self, Meter};

/// What was read of a field until now.
type Slot = Option<Value>;

/// Reads messages; `schemas` knows the kinds that may lie within others.
#[derive(Clone, Copy)]
pub(super) struct Messages<'a> {
    pub(super) schemas: &'a Schemas,
    pub(super) depth: usize,
    /// Counts values as they are made: two bytes can stand for an object with dozens of them.
    pub(super) meter: &'a Meter,
}

impl Messages<'_> {
    fn deeper(self) -> Result<Self, ProtobufError> {
        if self.depth == limits::DEPTH {
            return Err(malformed("messages nest too deeply"));
        }
        Ok(Self { depth: self.depth + 1, ..self })
    }

    pub(super) fn object(self, bytes: &[u8], object: &Object) -> Result<Map<String, Value>, ProtobufError> {
        let mut slots: Vec<Slot> = vec![None; object.fields.len()];
        self.deeper()?.parts(bytes, object, &object.message, &mut slots)?;
        let written = object.fields.iter().zip(&slots).filter(|(field, slot)| {
            field.is_always_written() || slot.as_ref().is_some_and(|value| is_written_as_is(field, value))
        });
        let mut fields = Map::with_capacity(written.count());
        for (field, slot) in object.fields.iter().zip(slots) {
            let is_unset = slot.is_none();
            let Some(value) = present(field, slot) else { continue };
            self.meter.add(if is_unset { limits::steps(&value) } else { 1 }, 0)?;
            fields.insert(field.name.clone(), value);
        }
        Ok(fields)
    }

    fn parts(
        self,
        bytes: &[u8],
        object: &Object,
        parts: &[Part],
        slots: &mut [Slot],
    ) -> Result<(), ProtobufError> {
        let mut reader = Reader(bytes);
        while let Some((tag, wire)) = reader.next()? {
            match parts.binary_search_by_key(&tag, Part::tag).map(|at| &parts[at]) {
                Ok(Part::Field(_, at)) => self.add(wire, &object.fields[*at].ty, &mut slots[*at])?,
                Ok(Part::Embedded(_, parts)) => self.parts(wire.bytes()?, object, parts, slots)?,
                // A newer client's field.
                Err(_) => {}
            }
        }
        Ok(())
    }

    /// Adds what was read: lists and maps come in pieces.
    fn add(self, wire: Wire<'_>, ty: &Type, slot: &mut Slot) -> Result<(), ProtobufError> {
        match ty {
            Type::List(list) if !list.wrapped => self.items(wire, list, slot),
            Type::Map(map) => {
                let (mut key, mut value) = (String::new(), None);
                let mut reader = Reader(wire.bytes()?);
                while let Some((tag, wire)) = reader.next()? {
                    match tag {
                        1 => key = wire.text()?,
                        2 => self.add(wire, &map.values, &mut value)?,
                        _ => {}
                    }
                }
                self.meter.add(1, 0)?;
                let entries = slot.get_or_insert_with(|| Value::Object(Map::new()));
                if let Value::Object(entries) = entries {
                    entries.insert(key, value.unwrap_or_else(|| zero(&map.values)));
                }
                Ok(())
            }
            ty => {
                *slot = Some(self.single(wire, ty)?);
                Ok(())
            }
        }
    }

    fn items(self, wire: Wire<'_>, list: &List, slot: &mut Slot) -> Result<(), ProtobufError> {
        let Value::Array(items) = slot.get_or_insert_with(|| Value::Array(Vec::new())) else { return Ok(()) };
        match (&list.items, wire) {
            // Numbers may come packed.
            (Type::Scalar(scalar @ (Scalar::Bool | Scalar::Int32 | Scalar::Int64)), Wire::Bytes(bytes)) => {
                let mut reader = Reader(bytes);
                while !reader.0.is_empty() {
                    self.meter.add(1, 0)?;
                    items.push(self.scalar(Wire::Varint(reader.varint()?), *scalar)?);
                }
            }
            (ty, wire) => {
                self.meter.add(1, 0)?;
                items.push(self.single(wire, ty)?);
            }
        }
        Ok(())
    }

    fn single(self, wire: Wire<'_>, ty: &Type) -> Result<Value, ProtobufError> {
        match ty {
            Type::Object(object) => self.object(wire.bytes()?, object).map(Value::Object),
            Type::Scalar(scalar) => self.scalar(wire, *scalar),
            Type::List(list) => {
                let mut slot = Some(Value::Array(Vec::new()));
                let mut reader = Reader(wire.bytes()?);
                while let Some((tag, wire)) = reader.next()? {
                    if tag == 1 {
                        self.items(wire, list, &mut slot)?;
                    }
                }
                Ok(slot.unwrap_or_default())
            }
            Type::Either(either) => self.either(wire.bytes()?, either),
            Type::Map(_) => Err(malformed("unexpected map field")),
            Type::Any => self.any(wire.bytes()?),
        }
    }

    /// JSON within a message, or an object in binary form.
    fn any(self, bytes: &[u8]) -> Result<Value, ProtobufError> {
        let mut reader = Reader(bytes);
        let mut value = Value::Null;
        while let Some((tag, wire)) = reader.next()? {
            let bytes = if tag == 1 { wire.bytes()? } else { continue };
            value = match bytes {
                [] => Value::Null,
                bytes if bytes.starts_with(super::PREFIX) => self.deeper()?.enveloped(bytes, None)?,
                bytes => json::parse(bytes, self.meter)
                    .map_err(|error| malformed(&format!("a raw field contains invalid JSON: {error}")))?,
            };
        }
        Ok(value)
    }

    fn either(self, bytes: &[u8], either: &Either) -> Result<Value, ProtobufError> {
        let (mut object, mut other) = (None, None);
        let mut reader = Reader(bytes);
        while let Some((tag, wire)) = reader.next()? {
            if tag == either.tags.0 {
                object = Some(Value::Object(self.object(wire.bytes()?, &either.object)?));
            } else if tag == either.tags.1 {
                self.add(wire, &either.other, &mut other)?;
            }
        }
        Ok(object.or(other).unwrap_or_default())
    }

    fn scalar(self, wire: Wire<'_>, scalar: Scalar) -> Result<Value, ProtobufError> {
        Ok(match scalar {
            Scalar::Bool => (wire.varint()? != 0).into(),
            Scalar::Int32 => (wire.varint()? as i32).into(),
            Scalar::Int64 => (wire.varint()? as i64).into(),
            Scalar::Double => match wire {
                Wire::Fixed64(bits) => f64::from_bits(bits).into(),
                _ => return Err(malformed("expected a double")),
            },
            Scalar::String => wire.text()?.into(),
            Scalar::Bytes => BASE64_STANDARD.encode(wire.bytes()?).into(),
            Scalar::Quantity => quantity(wire.bytes()?)?,
            Scalar::Time => time(wire.bytes()?, Precision::Seconds)?,
            Scalar::MicroTime => time(wire.bytes()?, Precision::Micros)?,
            Scalar::IntOrString => int_or_string(wire.bytes()?)?,
        })
    }
}

fn quantity(bytes: &[u8]) -> Result<Value, ProtobufError> {
    let (mut text, mut reader) = (String::new(), Reader(bytes));
    while let Some((tag, wire)) = reader.next()? {
        if tag == 1 {
            text = wire.text()?;
        }
    }
    if text.is_empty() {
        return Ok("0".into());
    }
    Quantity::canonical(&text).map(Value::String).map_err(|error| ProtobufError::Malformed(error.to_string()))
}

fn time(bytes: &[u8], precision: Precision) -> Result<Value, ProtobufError> {
    if bytes.is_empty() {
        return Ok(Value::Null);
    }
    let (mut seconds, mut nanos, mut reader) = (0, 0, Reader(bytes));
    while let Some((tag, wire)) = reader.next()? {
        match tag {
            1 => seconds = wire.varint()? as i64,
            2 => nanos = wire.varint()? as u32,
            _ => {}
        }
    }
    precision.write(seconds, nanos).map(Value::String).ok_or_else(|| malformed("a time is out of range"))
}

fn int_or_string(bytes: &[u8]) -> Result<Value, ProtobufError> {
    let (mut kind, mut number, mut text, mut reader) = (0, 0, String::new(), Reader(bytes));
    while let Some((tag, wire)) = reader.next()? {
        match tag {
            1 => kind = wire.varint()?,
            2 => number = wire.varint()? as i32,
            3 => text = wire.text()?,
            _ => {}
        }
    }
    Ok(if kind == 0 { number.into() } else { text.into() })
}
