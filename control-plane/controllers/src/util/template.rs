//! Gives a stored pod template this release's defaults, so that a new default starts no rollout.
//!
//! Upstream: `setMatchesLatestExistingRevision` in `pkg/controller/statefulset`.

use serde_json::{Value, json};
use skiff_schema::decode::Document;
use skiff_schema::{FieldValidation, Schemas};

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
