//! Validates and canonicalizes scalar values. Upstream: `sigs.k8s.io/json` and the `UnmarshalJSON` methods
//! of apimachinery's scalar types.

use super::typed::kind;
use crate::scalar::{Precision, Quantity};
use crate::types::Scalar;
use base64::Engine;
use base64::engine::general_purpose::{GeneralPurpose, PAD};
use serde_json::{Number, Value};
use skiff_apimachinery::document::Node;

/// As in Go, the unused bits of the last character need not be zero.
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&base64::alphabet::STANDARD, PAD.with_decode_allow_trailing_bits(true));

/// Why a value does not fit.
pub(super) enum Unfit {
    /// It is something else: `number 1.5`, `string`.
    Kind(String),
    /// As `Kind`, where the type that errors name is not the field's.
    As(String, &'static str),
    /// Its text is wrong; this is the whole error.
    Text(String),
}

pub(super) fn read(node: Node, scalar: Scalar) -> Result<Value, Unfit> {
    match (scalar, node) {
        (Scalar::Bool, Node::Bool(value)) => Ok(value.into()),
        (Scalar::Int32, Node::Number(number)) => integer(number, i32::MIN.into(), i32::MAX.into()),
        (Scalar::Int64, Node::Number(number)) => integer(number, i64::MIN, i64::MAX),
        (Scalar::Double, Node::Number(number)) => Ok(number.into()),
        (Scalar::String, Node::String(text)) => Ok(text.into()),
        (Scalar::Bytes, Node::String(text)) => bytes(&text),
        (Scalar::Quantity, node) => quantity(node),
        (Scalar::Time, node) => time(node, Precision::Seconds),
        (Scalar::MicroTime, node) => time(node, Precision::Micros),
        (Scalar::IntOrString, Node::String(text)) => Ok(text.into()),
        (Scalar::IntOrString, Node::Null) => Ok(0.into()),
        (Scalar::IntOrString, Node::Number(number)) => integer(number, i32::MIN.into(), i32::MAX.into())
            .map_err(|unfit| if let Unfit::Kind(kind) = unfit { Unfit::As(kind, "int32") } else { unfit }),
        (Scalar::IntOrString, node) => Err(Unfit::As(kind(&node), "int32")),
        (_, node) => Err(Unfit::Kind(kind(&node))),
    }
}

fn integer(number: Number, least: i64, most: i64) -> Result<Value, Unfit> {
    match number.as_i64() {
        Some(value) if (least..=most).contains(&value) => Ok(number.into()),
        _ => Err(Unfit::Kind(format!("number {number}"))),
    }
}

fn bytes(text: &str) -> Result<Value, Unfit> {
    // Line breaks may be anywhere.
    let plain: String = text.chars().filter(|c| !matches!(c, '\r' | '\n')).collect();
    match BASE64.decode(&plain) {
        Ok(bytes) => Ok(BASE64.encode(bytes).into()),
        Err(_) => Err(Unfit::Text(format!("illegal base64 data at input byte {}", illegal(text)))),
    }
}

/// The first byte at which the text is no base64.
fn illegal(text: &str) -> usize {
    let known = |byte: &u8| byte.is_ascii_alphanumeric() || b"+/\r\n".contains(byte);
    text.bytes().position(|byte| !known(&byte)).unwrap_or(text.len() / 4 * 4)
}

fn quantity(node: Node) -> Result<Value, Unfit> {
    let text = match node {
        Node::String(text) => text,
        Node::Number(number) => number.to_string(),
        Node::Null => return Ok("0".into()),
        // No amount looks like a list or an object.
        _ => "{}".into(),
    };
    Quantity::canonical(&text).map(Value::String).map_err(|error| Unfit::Text(error.to_string()))
}

fn time(node: Node, precision: Precision) -> Result<Value, Unfit> {
    match node {
        Node::Null => Ok(Value::Null),
        Node::String(text) => match precision.parse(&text) {
            Ok(time) => Ok(time.and_then(|(seconds, nanos)| precision.write(seconds, nanos)).into()),
            Err(error) => Err(Unfit::Text(error)),
        },
        node => Err(Unfit::As(kind(&node), "string")),
    }
}
