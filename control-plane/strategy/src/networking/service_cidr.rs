//! ServiceCIDRs.

use serde_json::json;
use skiff_kube::api::networking::v1::ServiceCIDR;

use crate::prelude::*;

const CIDRS: &str = "spec.cidrs";

impl Strategy for ServiceCIDR {
    fn validate(&self, errors: &mut ErrorList) {
        let cidrs = cidrs(self);
        match cidrs.len() {
            0 => return errors.required(CIDRS, "at least one CIDR required"),
            3.. => return errors.invalid(CIDRS, json!({"CIDRs": cidrs}), "may only hold up to 2 values"),
            _ => {}
        }
        Path::new("spec")
            .each("cidrs", cidrs)
            .for_each(|(path, cidr)| validation::validate_cidr(cidr, path, errors));
        let is_ipv4 = |cidr: &str| validation::parse_cidr_sloppy(cidr).map(|cidr| cidr.addr().is_ipv4());
        if let [first, second] = cidrs
            && is_ipv4(first).is_some_and(|family| is_ipv4(second) == Some(family))
        {
            let detail =
                "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64";
            errors.invalid(CIDRS, cidrs, detail);
        }
    }

    /// The only change is to add a CIDR of the other family.
    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        let (new, old) = (cidrs(self), cidrs(old));
        let is_upgrade = (old.len(), new.len()) == (1, 2);
        if new.len() != old.len() && !is_upgrade {
            return errors.immutable(CIDRS, new, old);
        }
        for ((path, new), old) in Path::new("spec").each("cidrs", new).zip(old) {
            errors.immutable(path, new, old);
        }
        if is_upgrade {
            self.validate(errors);
        }
    }
}

fn cidrs(service_cidr: &ServiceCIDR) -> &[String] {
    service_cidr.spec.as_ref().map_or(&[], |spec| spec.cidrs.items())
}

#[cfg(test)]
mod tests {
    use crate::testing::{assert_errors, update};

    #[test]
    fn there_is_one_fixed_cidr_for_each_family() {
        let cidr = "{apiVersion: networking.k8s.io/v1, kind: ServiceCIDR, metadata: {name: a}, spec: {cidrs: [10.0.0.0/24]}}";
        assert_errors(
            cidr,
            &[
                ("{spec: {cidrs: []}}", "spec.cidrs: FieldValueRequired"),
                ("{spec: {cidrs: [10.0.0.1/24]}}", "spec.cidrs[0]: FieldValueInvalid"),
                ("{spec: {cidrs: [10.0.0.0/24, 10.0.1.0/24]}}", "spec.cidrs: FieldValueInvalid"),
            ],
        );
        assert_eq!(update(cidr, "{spec: {cidrs: [10.0.0.0/24, 'fd00::/112']}}").errors, [""; 0]);
        assert_eq!(
            update(cidr, "{spec: {cidrs: [10.0.0.0/16]}}").errors,
            ["spec.cidrs[0]: FieldValueInvalid"]
        );
    }
}
