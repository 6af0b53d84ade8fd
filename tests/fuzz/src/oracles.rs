//! One function for each target: it does what the server does with the input, and panics where a property fails.

use std::sync::{Arc, LazyLock};

use serde_json::{Value, json};
use skiff_apimachinery::limits::{self, Meter};
use skiff_apimachinery::selector::{fields, labels};
use skiff_cel::{Budget, Expression, Scope};
use skiff_schema::apply::{self, FieldSet, Writer};
use skiff_schema::decode::{Document, Syntax};
use skiff_schema::validate::Rules;
use skiff_schema::{FieldValidation, Gvk, Schema, Schemas, patch, protobuf};

/// Enough for every function to be reached, and little enough for many runs a second.
const CEL_BUDGET: u64 = 200_000;

pub(crate) fn yaml(input: &[u8]) -> bool {
    let file = std::str::from_utf8(input).ok().and_then(|text| Document::parse_all(text).ok());
    for document in file.into_iter().flatten().skip(1) {
        reads_back(&document.into_value());
    }
    Document::parse(input, Syntax::Yaml).is_ok_and(created)
}

pub(crate) fn json(input: &[u8]) -> bool {
    let Ok(document) = Document::parse(input, Syntax::Json) else { return false };
    let expected: Value = serde_json::from_slice(input).expect("serde_json reads what was accepted");
    assert!(document.clone().into_value() == expected, "serde_json reads something else");
    created(document)
}

pub(crate) fn protobuf(input: &[u8]) -> bool {
    let Ok(object) = protobuf::decode(input, Schemas::builtin(), None) else { return false };
    reads_back(&object);
    created(Document::of(object))
}

pub(crate) fn patch(input: &[u8]) -> bool {
    let Ok(case) = skiff_apimachinery::json::parse(input, &Meter::envelope()) else { return false };
    let schema = match &case["schema"] {
        Value::Null => builtin(&Document::of(case["object"].clone()).gvk()),
        source => match Schema::custom(Gvk::new("example.com", "v1", "Widget"), source) {
            Ok(schema) => Arc::new(schema),
            Err(_) => return false,
        },
    };
    let rules = Rules::new(&case["schema"]).ok();
    let Some(mut live) = written(None, case["object"].clone(), &schema) else { return false };
    let mut accepted = false;
    for (index, change) in case["patches"].as_array().into_iter().flatten().take(4).enumerate() {
        if limits::check(change).is_err() {
            continue;
        }
        let patched = match change {
            Value::Array(_) => vec![patch::json(&live, change).ok()],
            _ => vec![patch::strategic(&live, change, &schema).ok(), Some(patch::merge(&live, change))],
        };
        let mut results: Vec<Value> =
            patched.into_iter().filter_map(|patched| written(Some(&live), patched?, &schema)).collect();
        for force in [false, true] {
            let writer = Writer { manager: ["a", "b"][index % 2], ..writer() };
            results
                .extend(apply::apply(Some(&live), change, &schema, &writer, force).inspect(reads_back).ok());
        }
        for (rules, result) in rules.iter().zip(&results) {
            assert!(rules.check(result, Some(&live)).len() <= limits::CAUSES);
        }
        accepted |= !results.is_empty();
        live = results.pop().unwrap_or(live);
    }
    accepted
}

pub(crate) fn selector(input: &[u8]) -> bool {
    fn printed(parts: &[impl ToString]) -> Option<String> {
        let text = parts.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        (text.len() <= limits::SELECTOR_BYTES).then_some(text)
    }
    let Ok(text) = std::str::from_utf8(input) else { return false };
    let (labels, fields) = (labels::parse(text), fields::parse(text));
    if let Ok(requirements) = &labels
        && let Some(printed) = printed(requirements)
    {
        assert_eq!(labels::parse(&printed), labels);
    }
    if let Ok(terms) = &fields
        && let Some(printed) = printed(terms)
    {
        assert_eq!(fields::parse(&printed), fields);
    }
    for error in [labels.as_ref().err(), fields.as_ref().err()].into_iter().flatten() {
        assert!(error.to_string().len() <= limits::MESSAGE_BYTES);
    }
    labels.is_ok() || fields.is_ok()
}

pub(crate) fn cel(input: &[u8]) -> bool {
    static OBJECT: LazyLock<(Value, Value)> = LazyLock::new(|| {
        let object = json!({
            "name": "web-1", "replicas": 3, "ratio": 0.5, "namespace": "prod", "empty": null, "with-dash": "yes",
            "labels": { "app": "web", "tier": "front" }, "ports": [80, 443, 8080], "data": "aGk=", "wait": "1h",
            "containers": [{ "name": "a", "image": "x:1" }, { "name": "b" }], "since": "2020-01-02T03:04:05Z",
        });
        let schema = json!({ "properties": {
            "data": { "format": "byte" }, "wait": { "format": "duration" }, "since": { "format": "date-time" },
            "ports": { "x-kubernetes-list-type": "set" },
        } });
        (object, schema)
    });
    let Ok(text) = std::str::from_utf8(input) else { return false };
    let Ok(expression) = Expression::read(text, &["self", "Object{}"]) else { return false };
    let scope = Scope::new().with("self", skiff_cel::Value::read(&OBJECT.0, Some(&OBJECT.1)));
    let budget = Budget::new(CEL_BUDGET);
    let Ok(value) = expression.run(&scope, &budget) else { return false };
    // As a mutating policy's patch.
    if let Ok(value) = value.to_json(&budget)
        && let Ok(patched) = patch::json(&json!({}), &json!([{ "op": "add", "path": "/a", "value": value }]))
    {
        reads_back(&patched);
    }
    true
}

/// The schema of a kind; a pod's where there is none.
fn builtin(gvk: &Gvk) -> Arc<Schema> {
    let schemas = Schemas::builtin();
    let schema = schemas.get(&gvk.group, &gvk.version, &gvk.kind).or_else(|| schemas.get("", "v1", "Pod"));
    schema.expect("pods are built in").clone()
}

fn writer() -> Writer<'static> {
    static NOTHING: LazyLock<FieldSet> = LazyLock::new(FieldSet::default);
    Writer { manager: "test", subresource: "", time: "2020-01-01T00:00:00Z", reset: &NOTHING }
}

fn created(document: Document) -> bool {
    let (schema, value) = (builtin(&document.gvk()), document.clone().into_value());
    reads_back(&value);
    let decoded = document.decode(&schema, FieldValidation::Warn);
    decoded.is_ok_and(|(object, warnings)| {
        assert!(warnings.len() <= limits::CAUSES + 1);
        written(None, object, &schema).is_some()
    })
}

/// The object as the server would store it, which every client must be able to read and to send back.
fn written(live: Option<&Value>, object: Value, schema: &Schema) -> Option<Value> {
    let (mut object, _) = Document::of(object).decode(schema, FieldValidation::Ignore).ok()?;
    schema.fill_defaults(&mut object);
    (object["apiVersion"], object["kind"]) =
        (schema.gvk.api_version().into(), schema.gvk.kind.as_str().into());
    apply::track(live, &mut object, schema, &writer()).ok()?;
    reads_back(&object);
    if schema.object().is_some_and(|object| object.typed) {
        let text = object.to_string();
        let again = Document::parse(text.as_bytes(), Syntax::Json).expect("it parses again");
        again.decode(schema, FieldValidation::Ignore).expect("it decodes again");
        match protobuf::encode(&object, schema) {
            Err(protobuf::ProtobufError::Unsupported(_)) => {}
            binary => {
                let binary = binary.expect("it has a binary form");
                protobuf::decode_stored(&binary, Schemas::builtin()).expect("its binary form decodes");
                if let Some(text) = protobuf::JsonText::new(text.as_bytes(), schema) {
                    assert_eq!(text.encode(), Ok(binary), "its text has another binary form");
                }
            }
        }
    }
    Some(object)
}

/// Checks that a value is within the limits, and is read as itself from inside the deepest envelope.
fn reads_back(value: &Value) {
    limits::check(value).expect("what was accepted is within the limits");
    let spare = limits::ENVELOPE_DEPTH - limits::DEPTH;
    let text = format!("{}{value}{}", "[".repeat(spare), "]".repeat(spare));
    let read: Value = serde_json::from_str(&text).expect("it reads back");
    assert!(same(value, (0..spare).fold(&read, |read, _| &read[0])), "it reads back as something else");
}

/// Equality, but for the last bits of doubles, which the JSON parser rounds.
fn same(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Number(one), Value::Number(other)) if one.is_f64() => {
            let (one, other) = (one.as_f64().unwrap_or_default(), other.as_f64().unwrap_or_default());
            (one - other).abs() <= one.abs() * 1e-14 + f64::MIN_POSITIVE
        }
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(one, other)| same(one, other))
        }
        (Value::Object(one), Value::Object(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(a, b)| a.0 == b.0 && same(a.1, b.1))
        }
        (one, other) => one == other,
    }
}
