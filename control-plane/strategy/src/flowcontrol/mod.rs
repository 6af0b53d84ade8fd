//! FlowSchemas and PriorityLevelConfigurations. The API server, which has the mandatory ones, keeps their specs fixed.
//!
//! Upstream: `pkg/apis/flowcontrol`.

mod flow_schema;
mod priority_level;

use std::collections::HashSet;

use skiff_kube::api::flowcontrol::v1::{FlowSchema, PriorityLevelConfiguration};

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[kind::<FlowSchema>(), kind::<PriorityLevelConfiguration>()];

/// The name of the FlowSchema and the priority level of requests that are never queued.
const EXEMPT: &str = "exempt";

fn validate_condition_types<'a>(types: impl Iterator<Item = &'a str>, errors: &mut ErrorList) {
    let mut seen = HashSet::new();
    for (index, type_) in types.enumerate() {
        let path = Path::new("status.conditions").index(index).child("type");
        if !seen.insert(type_) {
            errors.duplicate(&path, type_);
        }
        if type_.is_empty() {
            errors.required(path, "");
        }
    }
}

/// Sets the default of a number for which zero means unset.
fn default_if_zero(number: &mut Option<i32>, default: i32) {
    *number = number.filter(|number| *number != 0).or(Some(default));
}
