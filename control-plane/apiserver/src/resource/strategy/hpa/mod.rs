//! `autoscaling/v1` HorizontalPodAutoscalers, which are converted (`v1`) for the typed strategy of `autoscaling/v2`.
//!
//! Upstream: `pkg/apis/autoscaling/v1`.

pub(super) mod v1;

use serde_json::Value;
use skiff_strategy::{Kind, Subresource};

use crate::error::Cause;

fn strategy() -> Option<&'static dyn Kind> {
    skiff_strategy::lookup("autoscaling", "v2", "HorizontalPodAutoscaler")
}

/// Sets the defaults of `autoscaling/v2`.
pub(super) fn set_defaults(hpa: &mut Value) {
    if let Some(strategy) = strategy() {
        strategy.set_defaults(hpa);
    }
}

/// Validates the spec and the status of `autoscaling/v2`. The caller validates the metadata.
pub(super) fn validate(hpa: &Value, old: Option<&Value>) -> Vec<Cause> {
    let Some(strategy) = strategy() else { return Vec::new() };
    let validated = match old {
        None => vec![strategy.validate(hpa)],
        Some(old) => {
            [None, Some(Subresource::Status)].map(|part| strategy.validate_update(hpa, old, part)).into()
        }
    };
    let errors = validated.into_iter().flat_map(|validated| validated.errors);
    errors.filter(|error| !error.field.starts_with("metadata.")).map(Cause::from).collect()
}
