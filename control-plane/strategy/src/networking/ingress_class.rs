//! IngressClasses.

use skiff_kube::api::networking::v1::IngressClass;

use super::validate_typed_reference;
use crate::prelude::*;

const MAX_CONTROLLER_BYTES: usize = 250;

impl Strategy for IngressClass {
    fn set_defaults(&mut self) {
        if let Some(parameters) = self.spec.as_mut().and_then(|spec| spec.parameters.as_mut()) {
            parameters.scope.get_or_insert_with(|| "Cluster".to_owned());
        }
    }

    fn validate(&self, errors: &mut ErrorList) {
        if controller(self).len() > MAX_CONTROLLER_BYTES {
            errors.too_long("spec.controller", MAX_CONTROLLER_BYTES);
        }
        validation::validate_domain_prefixed_path(controller(self), "spec.controller", errors);
        let Some(parameters) = self.spec.as_ref().and_then(|spec| spec.parameters.as_ref()) else { return };
        let path = Path::new("spec.parameters");
        validate_typed_reference(
            parameters.api_group.as_deref(),
            &parameters.kind,
            &parameters.name,
            &path,
            errors,
        );
        let namespace = path.child("namespace");
        match (parameters.scope.text(), &parameters.namespace) {
            ("Namespace", None) => errors.required(namespace, "`parameters.scope` is set to 'Namespace'"),
            ("Namespace", Some(name)) => {
                errors.invalid_each(namespace, name, validation::dns1123_label(name))
            }
            ("Cluster", Some(_)) => errors.forbidden(namespace, "`parameters.scope` is set to 'Cluster'"),
            (scope, _) => errors.one_of(path.child("scope"), scope, &["Cluster", "Namespace"]),
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        errors.immutable("spec.controller", controller(self), controller(old));
        self.validate(errors);
    }
}

fn controller(class: &IngressClass) -> &str {
    class.spec.as_ref().map_or("", |spec| spec.controller.text())
}

#[cfg(test)]
mod tests {
    use crate::testing::{assert_errors, update};

    #[test]
    fn the_controller_is_fixed_and_parameters_fit_their_scope() {
        let class = "{apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: a},
            spec: {controller: a.io/b, parameters: {kind: K, name: p}}}";
        assert_errors(
            class,
            &[
                ("{spec: {controller: nginx}}", "spec.controller: FieldValueInvalid"),
                ("{spec: {parameters: {namespace: a}}}", "spec.parameters.namespace: FieldValueForbidden"),
                ("{spec: {parameters: {scope: Namespace}}}", "spec.parameters.namespace: FieldValueRequired"),
            ],
        );
        assert_eq!(
            update(class, "{spec: {controller: a.io/c}}").errors,
            ["spec.controller: FieldValueInvalid"]
        );
    }
}
