//! The hooks of kinds that have a typed strategy. The engine calls that strategy itself; for other callers of a
//! [`Strategy`], these look it up by the object's `apiVersion` and `kind`.

use serde_json::Value;
use skiff_strategy::{Kind, Subresource};

use super::Strategy;
use crate::error::Cause;
use crate::object;

pub(super) const TYPED: Strategy = Strategy {
    created: |new| _ = of(new).map(|kind| kind.prepare_for_create(new, &drop)),
    updated: |new, old| _ = of(new).map(|kind| kind.prepare_for_update(new, old, None)),
    reported: |new, old| _ = of(new).map(|kind| kind.prepare_for_update(new, old, Some(Subresource::Status))),
    validate: |new, old| {
        let validated = of(new)
            .map(|kind| old.map_or_else(|| kind.validate(new), |old| kind.validate_update(new, old, None)));
        validated.into_iter().flat_map(|validated| validated.errors).map(Cause::from).collect()
    },
    ..Strategy::PLAIN
};

fn of(object: &Value) -> Option<&'static dyn Kind> {
    let (api_version, kind) = (object::text(object, "apiVersion"), object::text(object, "kind"));
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    skiff_strategy::lookup(group, version, kind)
}

/// Sets the default values of a built-in object of this kind.
pub fn apply_defaults(kind: &str, object: &mut Value) {
    if kind == "HorizontalPodAutoscaler" && object["apiVersion"] != "autoscaling/v2" {
        return super::hpa::v1::set_defaults(object);
    }
    if let Some(strategy) = of(object).or_else(|| skiff_strategy::kinds().find(|known| known.gvk().2 == kind))
    {
        strategy.set_defaults(object);
    }
}
