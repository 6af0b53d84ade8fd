//! DRA device selectors. Upstream: `k8s.io/dynamic-resource-allocation/cel`.

use super::compile;
use crate::checker::{Decl, Env, QUANTITY, Sizes, Type};

const MAX_DOMAIN_LENGTH: u64 = 63;
const MAX_ID_LENGTH: u64 = 32;
const MAX_VALUE_LENGTH: u64 = 64;
const MAX_ENTRIES: u64 = 32;

/// Type-checks a device selector, and returns its estimated cost.
///
/// # Errors
/// The detail of the field error.
pub fn compile_device_selector(expression: &str) -> Result<u64, String> {
    let string = |length| Decl::sized(Type::String, length);
    let by_domain = |value| {
        Decl::map(
            string(MAX_DOMAIN_LENGTH),
            Decl::map(string(MAX_ID_LENGTH), value, MAX_ENTRIES),
            MAX_ENTRIES,
        )
    };
    let fields = [
        ("driver", string(MAX_DOMAIN_LENGTH)),
        ("allowMultipleAllocations", Decl::sized(Type::Bool, 1)),
        ("attributes", by_domain(Decl::sized(Type::Any, MAX_VALUE_LENGTH))),
        ("capacity", by_domain(Type::Opaque(QUANTITY).into())),
    ];
    let device = Type::object("kubernetes.DRADevice", fields);
    let env = Env { variables: vec![("device", device.clone())], has_bindings: true, ..Env::default() };
    let checked = compile(expression, &env).map_err(|error| error.to_string())?;
    match checked.result() {
        Type::Bool | Type::Any => Ok(checked.cost(Sizes::Device(&device.into()))),
        other => Err(format!("must evaluate to bool or the unknown type, not {}", other.declared_name())),
    }
}
