//! ControllerRevisions.

use serde_json::Value;
use skiff_kube::api::apps::v1::ControllerRevision;

use crate::prelude::*;

impl Strategy for ControllerRevision {
    fn validate(&self, errors: &mut ErrorList) {
        errors.nonnegative("revision", self.revision);
        match self.data.as_ref().map(|data| &data.0) {
            None | Some(Value::Null) => errors.required("data", "data is mandatory"),
            Some(Value::Object(_)) => {}
            Some(_) => errors.required("data", "data must be a valid JSON object"),
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        errors.nonnegative("revision", self.revision);
        errors.immutable("data", &self.data, &old.data);
    }
}
