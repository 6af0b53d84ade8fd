//! The write path's shortcuts give what decoding everything again gives, on the samples of `tests/differential`
//! with each field changed in turn.

use serde_json::{Value, json};
use skiff_schema::decode::{Document, normalize};
use skiff_schema::{FieldValidation, Gvk, Schema, Schemas, protobuf};

use crate::{Kind, Subresource};

const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/differential/objects");

/// Each sample with its schema, which for a custom resource is that of a sample before it.
fn samples() -> Vec<(Value, Schema)> {
    let mut files: Vec<_> = std::fs::read_dir(SAMPLES).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    let mut schemas: Vec<Schema> = Schemas::builtin().iter().map(|schema| Schema::clone(schema)).collect();
    let mut samples = Vec::new();
    for file in files {
        for document in Document::parse_all(&std::fs::read_to_string(file).unwrap()).unwrap() {
            let (gvk, mut sample) = (document.gvk(), document.into_value());
            if sample["metadata"]["name"].is_null() {
                sample["metadata"]["name"] = "sample".into();
            }
            let spec = &sample["spec"];
            if sample["metadata"]["annotations"].get("differential/install").is_some() {
                for version in spec["versions"].as_array().unwrap() {
                    let [group, name, kind] = [&spec["group"], &version["name"], &spec["names"]["kind"]]
                        .map(|text| text.as_str().unwrap());
                    let source = &version["schema"]["openAPIV3Schema"];
                    schemas.push(Schema::custom(Gvk::new(group, name, kind), source).unwrap());
                }
            }
            samples.push((sample, schemas.iter().rfind(|schema| schema.gvk == gvk).unwrap().clone()));
        }
    }
    samples
}

/// Copies of a value in which one field or item is removed, or replaced by one of its `replacements`.
fn variants(value: &Value, replacements: fn(&Value) -> Vec<Value>) -> Vec<Value> {
    let mut all = replacements(value);
    for (name, field) in value.as_object().into_iter().flatten() {
        let mut copy = value.clone();
        for variant in variants(field, replacements) {
            copy[name] = variant;
            all.push(copy.clone());
        }
        copy.as_object_mut().unwrap().shift_remove(name);
        all.push(copy);
    }
    for (index, item) in value.as_array().into_iter().flatten().enumerate() {
        for variant in variants(item, replacements) {
            let mut copy = value.clone();
            copy[index] = variant;
            all.push(copy);
        }
    }
    all
}

fn emptied(value: &Value) -> Vec<Value> {
    vec![match value {
        Value::Object(_) => json!({}),
        Value::Array(_) => json!([]),
        Value::String(_) => json!(""),
        Value::Bool(_) => json!(false),
        Value::Number(_) | Value::Null => json!(0),
    }]
}

fn malformed(value: &Value) -> Vec<Value> {
    let mut all = emptied(value);
    all.extend([json!(null), json!(0.5)]);
    if let Value::Object(fields) = value {
        let mut reversed = Value::Object(fields.clone().into_iter().rev().collect());
        all.push(reversed.clone());
        reversed["unknown"] = json!(1);
        all.push(reversed);
    }
    all
}

#[test]
fn normalizing_in_place_equals_decoding() {
    let (mut accepted, mut refused) = (0, 0);
    for (sample, schema) in samples() {
        let decode = |object: &Value| Document::of(object.clone()).decode(&schema, FieldValidation::Warn);
        for input in variants(&decode(&sample).unwrap().0, malformed).into_iter().chain([sample]) {
            let mut object = input.clone();
            match (normalize(&mut object, &schema, FieldValidation::Warn), decode(&input)) {
                (Ok(normalized), Ok((expected, warnings))) => {
                    assert_eq!(object.to_string(), expected.to_string(), "{input}");
                    assert_eq!(
                        (normalized.warnings, normalized.has_changed),
                        (warnings, object != input),
                        "{input}"
                    );
                    accepted += 1;
                }
                (found, expected) => {
                    assert_eq!(found.err(), expected.err(), "{input}");
                    refused += 1;
                }
            }
        }
    }
    assert!(accepted > 1000 && refused > 1000, "{accepted} accepted, {refused} refused");
}

fn defaulted(kind: &dyn Kind, mut object: Value, schema: &Schema) -> Option<Value> {
    normalize(&mut object, schema, FieldValidation::Ignore).ok()?;
    kind.set_defaults(&mut object);
    normalize(&mut object, schema, FieldValidation::Ignore).ok()?;
    Some(object)
}

#[test]
fn validating_the_prepared_structs_equals_validating_the_object() {
    let (mut valid, mut invalid) = (0, 0);
    for (sample, schema) in samples() {
        let Some(kind) = crate::lookup(&schema.gvk.group, &schema.gvk.version, &schema.gvk.kind) else {
            continue;
        };
        let stored = defaulted(kind, sample.clone(), &schema).unwrap();
        for input in
            variants(&sample, emptied).into_iter().filter_map(|input| defaulted(kind, input, &schema))
        {
            let through = (input["status"] != stored["status"]).then_some(Subresource::Status);
            for (old, subresource) in [(None, None), (Some(&stored), through)] {
                let mut object = input.clone();
                let (has_changed, mut decoded) = kind.prepare_write(&mut object, old, subresource, &drop);
                // The API server decodes these again.
                if has_changed
                    && normalize(&mut object, &schema, FieldValidation::Ignore).unwrap().has_changed
                    || protobuf::canonicalize(&mut object, &schema)
                    || decoded.new.is_none()
                {
                    continue;
                }
                if kind.is_defaulted(&object, subresource, &mut decoded) {
                    assert!(!kind.set_defaults(&mut object.clone()), "{input}");
                }
                let found = kind.validate_write(&object, old, subresource, decoded);
                let expected = match old {
                    None => kind.validate(&object),
                    Some(old) => kind.validate_update(&object, old, subresource),
                };
                assert_eq!(format!("{found:?}"), format!("{expected:?}"), "{input}");
                if found.errors.is_empty() { valid += 1 } else { invalid += 1 }
            }
        }
    }
    assert!(valid > 1000 && invalid > 1000, "{valid} valid, {invalid} invalid");
}
