//! Printer columns of admission webhooks and policies.

use serde_json::Value;

use super::{Cell, Column, NAME, OLD, field, made, text};
use crate::object;

const UNSET: &str = "<unset>";
const PARAM_KIND: Column = made("ParamKind", |v| match object::at(v, "spec.paramKind") {
    Some(kind) => format!("{}/{}", object::text(kind, "apiVersion"), object::text(kind, "kind")),
    None => UNSET.to_owned(),
});

/// The columns of webhook configurations.
pub const WEBHOOKS: &[Column] = &[NAME, Column::new("Webhooks", Cell::Count("webhooks")), OLD];
/// The columns of ValidatingAdmissionPolicies.
pub const VALIDATING_POLICY: &[Column] =
    &[NAME, Column::new("Validations", Cell::Count("spec.validations")), PARAM_KIND, OLD];
/// The columns of MutatingAdmissionPolicies.
pub const MUTATING_POLICY: &[Column] =
    &[NAME, Column::new("Mutations", Cell::Count("spec.mutations")), PARAM_KIND, OLD];
/// The columns of the bindings of both.
pub const POLICY_BINDING: &[Column] =
    &[NAME, field("PolicyName", "spec.policyName"), made("ParamRef", param_ref), OLD];

fn param_ref(binding: &Value) -> String {
    let reference = &binding["spec"]["paramRef"];
    match (object::text(reference, "namespace"), object::text(reference, "name")) {
        // Upstream prints the selector's Go struct.
        (_, "") if reference["selector"].is_object() => text::selector(reference, "selector"),
        (_, "") => UNSET.to_owned(),
        ("", name) => format!("*/{name}"),
        (namespace, name) => format!("{namespace}/{name}"),
    }
}
