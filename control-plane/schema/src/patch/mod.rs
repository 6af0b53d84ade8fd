//! JSON patch, merge patch and strategic merge patch. A patched object is decoded against its schema again
//! by [`normalize`](crate::decode::normalize). Upstream: `PatchResource` in
//! `k8s.io/apiserver/pkg/endpoints/handlers`.

mod operations;
mod order;
mod strategic;

use crate::{Schema, Type};
use serde_json::Value;
use skiff_apimachinery::limits::{PATCH_OPERATIONS, PATCH_STEPS};

/// Why a patch cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatchError {
    /// The patch itself is wrong: 400.
    #[error("{0}")]
    Malformed(String),
    /// The patch has too many operations: 413.
    #[error("The allowed maximum operations in a JSON patch is {PATCH_OPERATIONS}, got {0}")]
    TooLong(usize),
    /// The patch does not fit the object, a `test` failed, or the result is beyond the limits: 422.
    #[error("{0}")]
    Unfit(String),
}

/// Applies a JSON patch (RFC 6902). A field that is not there is null, as it is to upstream: controllers test
/// for that before they add one.
pub fn json(object: &Value, patch: &Value) -> Result<Value, PatchError> {
    operations::apply(object, patch)
}

/// The work that a patch has caused so far.
#[derive(Default)]
struct Steps(usize);

impl Steps {
    fn take(&mut self, steps: usize) -> Result<(), PatchError> {
        self.0 += steps;
        if self.0 > PATCH_STEPS {
            return Err(PatchError::Unfit(format!(
                "applying the patch exceeded the limit of {PATCH_STEPS} steps"
            )));
        }
        Ok(())
    }
}

/// Applies a merge patch (RFC 7386).
pub fn merge(object: &Value, patch: &Value) -> Value {
    merge_owned(object.clone(), patch)
}

/// The same without a copy of the object.
pub fn merge_owned(mut object: Value, patch: &Value) -> Value {
    json_patch::merge(&mut object, patch);
    object
}

/// Applies a strategic merge patch: lists are merged by the schema's merge keys. Custom resources
/// have none, so upstream answers 415 for them before it comes to this.
pub fn strategic(object: &Value, patch: &Value, schema: &Schema) -> Result<Value, PatchError> {
    strategic_owned(object.clone(), patch, schema)
}

/// The same without a copy of the object.
pub fn strategic_owned(object: Value, patch: &Value, schema: &Schema) -> Result<Value, PatchError> {
    let (Value::Object(fields), Value::Object(patch)) = (object, patch) else {
        return Err(PatchError::Malformed("invalid JSON document".into()));
    };
    let ty = match &schema.root {
        Type::Object(object) => Some(&**object),
        _ => None,
    };
    strategic::object(fields, patch.clone(), ty, &mut Steps::default()).map(Value::Object)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_missing_field_is_null_to_a_json_patch() {
        let object = json!({ "metadata": { "name": "a" }, "items": [] });
        let patched = |operations: Value| json(&object, &operations).ok();
        let add = json!({ "op": "add", "path": "/metadata/finalizers", "value": ["x"] });
        let test = json!({ "op": "test", "path": "/metadata/finalizers", "value": null });
        let replace = json!({ "op": "replace", "path": "/metadata/finalizers", "value": ["x"] });
        let expected = json!({ "metadata": { "name": "a", "finalizers": ["x"] }, "items": [] });
        assert_eq!(patched(json!([test, add])).as_ref(), Some(&expected));
        assert_eq!(patched(json!([replace])).as_ref(), Some(&expected));
        assert_eq!(patched(json!([add, test])), None);
        for path in ["/spec/size", "/items/0", "/metadata/name/x"] {
            assert_eq!(patched(json!([{ "op": "test", "path": path, "value": null }])), None, "{path}");
        }
    }
}
