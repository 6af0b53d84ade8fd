//! What the unit tests share.

use serde::de::DeserializeOwned;
use serde_json::Value;

#[track_caller]
pub(crate) fn object<T: DeserializeOwned>(json: Value) -> T {
    serde_json::from_value(json).unwrap()
}

#[track_caller]
pub(crate) fn value(object: &impl serde::Serialize) -> Value {
    serde_json::to_value(object).unwrap()
}
