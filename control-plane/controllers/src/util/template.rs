//! Brings stored pod templates into one form, so that neither a new default nor another spelling starts a rollout.
//!
//! Upstream: `setMatchesLatestExistingRevision` in `pkg/controller/statefulset`, and `equality.Semantic`.

use serde_json::{Value, json};
use skiff_schema::decode::Document;
use skiff_schema::{FieldValidation, Quantity, Scalar, Schemas, Type};

/// A pod template as the API server would store it now. One that cannot be decoded is returned as it is.
pub(crate) fn defaulted(template: &Value) -> Value {
    let canonical = |object| {
        let schema = Schemas::builtin().get("", "v1", "PodTemplate")?;
        Some(Document::of(object).decode(schema, FieldValidation::Ignore).ok()?.0)
    };
    let defaulted = || {
        let mut object =
            canonical(json!({ "apiVersion": "v1", "kind": "PodTemplate", "template": template }))?;
        skiff_strategy::lookup("", "v1", "PodTemplate")?.set_defaults(&mut object);
        canonical(object)?.get_mut("template").map(Value::take)
    };
    defaulted().unwrap_or_else(|| template.clone())
}

/// A [`defaulted`] template with one spelling for each quantity. It is for comparisons, not to store or hash.
pub(crate) fn comparable(template: &Value) -> Value {
    let mut template = defaulted(template);
    let schema = Schemas::builtin().get("", "v1", "PodTemplate");
    if let Some(field) = schema.and_then(|schema| schema.object()?.field("template")) {
        respell_quantities(&mut template, &field.ty);
    }
    template
}

fn respell_quantities(value: &mut Value, ty: &Type) {
    match (value, ty) {
        (Value::String(text), Type::Scalar(Scalar::Quantity)) => {
            if let Ok(quantity) = text.parse::<Quantity>() {
                *text = Quantity::from_nanos(quantity.nanos()).to_string();
            }
        }
        (Value::Object(fields), Type::Object(object)) => {
            for (name, value) in fields {
                if let Some(field) = object.field(name) {
                    respell_quantities(value, &field.ty);
                }
            }
        }
        (Value::Object(entries), Type::Map(map)) => {
            entries.values_mut().for_each(|value| respell_quantities(value, &map.values));
        }
        (Value::Array(items), Type::List(list)) => {
            items.iter_mut().for_each(|item| respell_quantities(item, &list.items));
        }
        _ => {}
    }
}
