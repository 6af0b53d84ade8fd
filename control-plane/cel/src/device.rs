//! Evaluates DRA device selectors. Upstream: `DeviceMatches` in `k8s.io/dynamic-resource-allocation/cel`.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::{Budget, Expression, Fault, Key, Scope, Text, Value};

/// An attribute or a capacity of a device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DeviceValue<'a> {
    /// A `bool` attribute.
    Bool(bool),
    /// An `int` attribute.
    Int(i64),
    /// A `string` attribute.
    String(&'a str),
    /// A `version` attribute.
    Version(&'a str),
    /// A capacity.
    Quantity(&'a str),
}

type Entries<'a> = BTreeMap<Key<'a>, Value<'a>>;

/// Whether all selectors hold for a device. A name without a domain is in that of the driver.
///
/// # Errors
/// A selector fails or costs too much, or a value cannot be parsed.
pub fn device_matches<'a>(
    selectors: &'a [Expression],
    driver: &'a str,
    allow_multiple_allocations: bool,
    values: &[(&'a str, DeviceValue<'a>)],
) -> Result<bool, Fault> {
    let key = |name: &'a str| Key::Text(Text::Lent(name));
    let [mut attributes, mut capacity] = <[BTreeMap<&'a str, Entries<'a>>; 2]>::default();
    for &(name, value) in values {
        let invalid = || Fault::new(format!("the value of {name} is invalid"));
        let (domains, value) = match value {
            DeviceValue::Bool(value) => (&mut attributes, Value::Bool(value)),
            DeviceValue::Int(value) => (&mut attributes, Value::Int(value)),
            DeviceValue::String(text) => (&mut attributes, Value::text(text)),
            DeviceValue::Version(text) => {
                (&mut attributes, Value::Semver(Arc::new(text.parse().map_err(|_| invalid())?)))
            }
            DeviceValue::Quantity(text) => {
                (&mut capacity, Value::Quantity(text.parse().map_err(|_| invalid())?))
            }
        };
        let (domain, name) = name.split_once('/').unwrap_or((driver, name));
        domains.entry(domain).or_default().insert(key(name), value);
    }
    let (mut scope, mut device) = (Scope::new(), Entries::new());
    for (field, domains) in [("attributes", attributes), ("capacity", capacity)] {
        let domains =
            domains.into_iter().map(|(domain, entries)| (key(domain), Value::Map(Arc::new(entries))));
        let domains = Value::Map(Arc::new(domains.collect()));
        scope.default_to_empty_maps(domains.clone());
        device.insert(key(field), domains);
    }
    device.insert(key("driver"), Value::text(driver));
    device.insert(key("allowMultipleAllocations"), Value::Bool(allow_multiple_allocations));
    let (scope, budget) =
        (scope.with("device", Value::Map(Arc::new(device))), Budget::of_cost(Budget::OBJECT));
    for selector in selectors {
        if !selector.holds(&scope, &budget)? {
            return Ok(false);
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_domain_is_empty_and_an_unknown_name_is_an_error() {
        let matches = |text: &str| {
            let values =
                [("b.io/api", DeviceValue::Version("1.2.3")), ("memory", DeviceValue::Quantity("2Gi"))];
            device_matches(&[Expression::read(text, &["device"]).unwrap()], "a.io", false, &values).ok()
        };
        assert_eq!(matches("device.attributes['b.io'].api.isGreaterThan(semver('1.0.0'))"), Some(true));
        assert_eq!(matches("device.capacity[device.driver].memory.isLessThan(quantity('1Gi'))"), Some(false));
        assert_eq!(matches("has(device.attributes['c.io'].api)"), Some(false));
        assert_eq!(matches("device.attributes['b.io']['other'] == 1"), None);
    }
}
