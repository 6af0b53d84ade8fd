//! JSON patch (RFC 6902) operations, each checked against the limits before it is applied. Upstream:
//! `evanphx/json-patch`.

use super::{PatchError, Steps};
use json_patch::{AddOperation, Patch, PatchOperation};
use serde::Deserialize;
use serde_json::Value;
use skiff_apimachinery::limits::{self, LimitError, Meter, quoted};

/// Array items that can be shifted in the time of one step.
const SHIFTS_PER_STEP: usize = 32;

pub(super) fn apply(object: &Value, patch: &Value) -> Result<Value, PatchError> {
    let operations = patch.as_array().map_or(0, Vec::len);
    if operations > limits::PATCH_OPERATIONS {
        return Err(PatchError::TooLong(operations));
    }
    let patch = Patch::deserialize(patch)
        .map_err(|error| PatchError::Malformed(format!("error decoding patch: {}", quoted(error))))?;
    let (mut patched, copied, mut steps) = (object.clone(), Meter::object(), Steps::default());
    for operation in patch.0 {
        let operation = match operation {
            PatchOperation::Test(test) if test.value.is_null() && lacks(&patched, test.path.as_str()) => {
                continue;
            }
            PatchOperation::Replace(new) if lacks(&patched, new.path.as_str()) => {
                PatchOperation::Add(AddOperation { path: new.path, value: new.value })
            }
            operation => operation,
        };
        steps.take(admit(&patched, &operation, &copied)?)?;
        json_patch::patch_unsafe(&mut patched, &[operation])
            .map_err(|error| PatchError::Unfit(quoted(error)))?;
    }
    Ok(patched)
}

/// Checks what an operation would put where, and returns its steps.
fn admit(object: &Value, operation: &PatchOperation, copied: &Meter) -> Result<usize, PatchError> {
    let path = operation.path().as_str();
    let (placed, shifted) = match operation {
        PatchOperation::Test(_) => (None, 0),
        PatchOperation::Remove(_) => (None, behind(object, path)),
        PatchOperation::Replace(replace) => (Some(&replace.value), 0),
        PatchOperation::Add(add) => (Some(&add.value), behind(object, path)),
        PatchOperation::Move(moved) => {
            let from = moved.from.as_str();
            (object.pointer(from), behind(object, from) + behind(object, path))
        }
        PatchOperation::Copy(copy) => {
            let value = object.pointer(copy.from.as_str());
            value
                .map_or(Ok(()), |value| copied.value(value, 0))
                .map_err(|error| too_much_copied(error, copied))?;
            (value, behind(object, path))
        }
    };
    let meter = Meter::object();
    if let Some(value) = placed {
        let key = path.rsplit('/').next().unwrap_or_default();
        let fits = meter.key(key).and_then(|()| meter.value(value, path.matches('/').count()));
        fits.map_err(|error| PatchError::Unfit(format!("the result at {} {error}", quoted(path))))?;
    }
    Ok(meter.values() + shifted / SHIFTS_PER_STEP)
}

fn too_much_copied(error: LimitError, copied: &Meter) -> PatchError {
    PatchError::Unfit(match error {
        LimitError::Bytes(limit) => format!(
            "Unable to complete the copy, the accumulated size increase of copy is {}, exceeding the limit {limit}",
            copied.bytes()
        ),
        error => format!("Unable to complete the copy, the accumulated copies {error}"),
    })
}

/// How many array items move when something is inserted or removed at a path.
fn behind(object: &Value, path: &str) -> usize {
    let Some((parent, last)) = path.rsplit_once('/') else { return 0 };
    match (object.pointer(parent), last.parse()) {
        (Some(Value::Array(items)), Ok(index)) => items.len().saturating_sub(index),
        _ => 0,
    }
}

/// Whether a path leads to a field that its object does not have.
fn lacks(object: &Value, path: &str) -> bool {
    let parent = path.rsplit_once('/').and_then(|(parent, _)| object.pointer(parent));
    parent.is_some_and(Value::is_object) && object.pointer(path).is_none()
}
