//! Arithmetic on quantities. One that cannot be parsed counts as zero: the API server stores none.
//!
//! Upstream: `k8s.io/apimachinery/pkg/api/resource`.

use skiff_apimachinery::quantity::Quantity as Parsed;

use crate::{Quantity, ResourceList};

const NANO: i128 = 1_000_000_000;

/// A quantity in billionths.
pub fn nanos(quantity: &Quantity) -> i128 {
    quantity.0.trim().parse::<Parsed>().map_or(0, |parsed| parsed.nanos())
}

/// Whether it can be parsed.
pub fn is_valid(quantity: &Quantity) -> bool {
    quantity.0.trim().parse::<Parsed>().is_ok()
}

/// Its value, rounded up.
pub fn value(quantity: &Quantity) -> i64 {
    scaled(nanos(quantity), NANO)
}

/// Its value in thousandths, rounded up.
pub fn milli_value(quantity: &Quantity) -> i64 {
    scaled(nanos(quantity), NANO / 1000)
}

fn scaled(nanos: i128, unit: i128) -> i64 {
    let rounded = nanos.div_euclid(unit) + i128::from(nanos.rem_euclid(unit) != 0);
    i64::try_from(rounded).unwrap_or(if rounded < 0 { i64::MIN } else { i64::MAX })
}

/// So many thousandths, with decimal suffixes.
pub fn from_milli(milli: i64) -> Quantity {
    Quantity(Parsed::from_nanos(i128::from(milli) * (NANO / 1000)).to_string())
}

/// So many bytes, with binary suffixes.
pub fn from_bytes(bytes: i64) -> Quantity {
    Quantity(Parsed::from_nanos(i128::from(bytes) * NANO).in_binary().to_string())
}

/// An amount of a resource in billionths, with the suffixes that are usual for it.
pub fn from_nanos(resource: &str, nanos: i128) -> Quantity {
    let parsed = Parsed::from_nanos(nanos);
    let bytes = matches!(resource, "memory" | "ephemeral-storage") || resource.starts_with("hugepages-");
    Quantity(if bytes { parsed.in_binary() } else { parsed }.to_string())
}

/// Adds each resource of `more` to `sum`.
pub fn add(sum: &mut ResourceList, more: &ResourceList) {
    combine(sum, more, i128::saturating_add);
}

/// Raises each resource of `list` to that of `other`.
pub fn raise(list: &mut ResourceList, other: &ResourceList) {
    combine(list, other, i128::max);
}

fn combine(list: &mut ResourceList, other: &ResourceList, operation: fn(i128, i128) -> i128) {
    for (name, quantity) in other {
        let combined = match list.get(name) {
            Some(known) => from_nanos(name, operation(nanos(known), nanos(quantity))),
            None => quantity.clone(),
        };
        list.insert(name.clone(), combined);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_rounded_up_and_saturate() {
        let q = |text: &str| Quantity(text.to_owned());
        assert_eq!((value(&q("1500m")), milli_value(&q("0.0001")), value(&q("1Ki"))), (2, 1, 1024));
        assert_eq!(milli_value(&q("8Ei")), i64::MAX);
        assert_eq!((from_milli(2000), from_milli(250), from_bytes(64 << 20)), (q("2"), q("250m"), q("64Mi")));
    }
}
