//! The mandatory FlowSchemas and PriorityLevelConfigurations, whose spec is fixed.
//!
//! Upstream: `pkg/apis/flowcontrol/validation`.

use serde_json::Value;

use crate::bootstrap_policy::flowcontrol as flows;
use crate::error::Cause;
use crate::object;

/// The error of a mandatory object of this kind with another spec.
pub(in crate::resource) fn validate_mandatory(kind: &str, object: &Value) -> Option<Cause> {
    let builtin = match kind {
        "FlowSchema" => flows::schemas,
        "PriorityLevelConfiguration" => flows::levels,
        _ => return None,
    };
    let name = Some(object::text(object, "metadata.name")).filter(|name| flows::is_mandatory(name))?;
    let mut wanted = builtin().into_iter().find(|wanted| object::text(wanted, "metadata.name") == name)?;
    let (spec, wanted) = (&object["spec"], &mut wanted["spec"]);
    let mut but = "";
    if wanted.get("exempt").is_some() {
        wanted["exempt"] = spec["exempt"].clone();
        but = " except the 'spec.exempt' field";
    }
    let why = format!("spec of '{name}'{but} must equal the fixed value");
    (spec != wanted).then(|| Cause::invalid("spec", spec, why))
}
