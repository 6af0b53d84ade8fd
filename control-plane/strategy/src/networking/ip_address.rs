//! IPAddresses.

use skiff_kube::api::networking::v1::{IPAddress, ParentReference};

use crate::prelude::*;

impl Strategy for IPAddress {
    const NAME: NameFormat = |name| {
        let mut errors = ErrorList::default();
        validation::validate_ip(name, "", &mut errors);
        errors.into_iter().map(|error| error.detail).collect()
    };

    fn validate(&self, errors: &mut ErrorList) {
        let (parent, path) = (&self.spec.parent_ref, Path::new("spec.parentRef"));
        // The struct cannot tell an absent reference from an empty one.
        if *parent == ParentReference::default() {
            return errors.required(path, "");
        }
        if let Some(group) = &parent.group {
            errors.invalid_each(path.child("group"), group, validation::dns1123_subdomain(group));
        }
        errors.required_valid(path.child("resource"), &parent.resource, validation::path_segment_name);
        errors.required_valid(path.child("name"), &parent.name, validation::path_segment_name);
        let namespace = parent.namespace.text();
        errors.invalid_each(path.child("namespace"), namespace, validation::path_segment_name(namespace));
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        self.validate(errors);
        errors.immutable("spec.parentRef", &self.spec.parent_ref, &old.spec.parent_ref);
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::{assert_errors, update};

    #[test]
    fn the_name_is_a_canonical_address_and_the_parent_is_fixed() {
        let address = "{apiVersion: networking.k8s.io/v1, kind: IPAddress, metadata: {name: '2001:db8::1'},
            spec: {parentRef: {resource: services, name: a}}}";
        assert_errors(
            address,
            &[
                ("{metadata: {name: '2001:db8:0::1'}}", "metadata.name: FieldValueInvalid"),
                ("{spec: {parentRef: null}}", "spec.parentRef: FieldValueRequired"),
                ("{spec: {parentRef: {name: null}}}", "spec.parentRef.name: FieldValueRequired"),
            ],
        );
        assert_eq!(
            update(address, "{spec: {parentRef: {name: b}}}").errors,
            ["spec.parentRef: FieldValueInvalid"]
        );
    }
}
