//! Namespaces, with their `status` and `finalize` subresources.
//!
//! Upstream: `pkg/registry/core/namespace`.

use skiff_kube::core::{Namespace, NamespaceStatus};

use crate::meta::validate_finalizer_name;
use crate::prelude::*;

const NAME_LABEL: &str = "kubernetes.io/metadata.name";
/// Holds a Namespace until its content is deleted.
const FINALIZER: &str = "kubernetes";

impl Strategy for Namespace {
    const NAME: NameFormat = validation::dns1123_label;

    fn set_defaults(&mut self) {
        if let Some(name) = &self.metadata.name {
            self.metadata.labels.get_or_insert_default().insert(NAME_LABEL.to_owned(), name.clone());
        }
        self.status.get_or_insert_default().phase.default_to("Active");
    }

    // Each write sets the label again: selectors rely on it, and admission may have changed it.
    fn prepare_for_create(&mut self) {
        self.status = Some(NamespaceStatus::default());
        self.set_defaults();
        let finalizers = self.spec.get_or_insert_default().finalizers.get_or_insert_default();
        if !finalizers.iter().any(|name| name == FINALIZER) {
            finalizers.push(FINALIZER.to_owned());
        }
    }

    fn prepare_for_update(&mut self, old: &Self) {
        self.spec.clone_from(&old.spec);
        self.set_defaults();
    }

    fn prepare_for_subresource(&mut self, _old: &Self, _subresource: Subresource) {
        self.set_defaults();
    }

    fn validate(&self, errors: &mut ErrorList) {
        for name in finalizers(self) {
            validate_finalizer_name(name, &Path::new("spec.finalizers"), errors);
        }
    }

    fn validate_subresource(&self, _old: &Self, subresource: Subresource, errors: &mut ErrorList) {
        if subresource == Subresource::Finalize {
            for (path, name) in Path::new("spec").each("finalizers", finalizers(self)) {
                validate_finalizer_name(name, &path, errors);
            }
            return;
        }
        let phase = self.status.as_ref().map_or("", |status| status.phase.text());
        let (expected, state) = match self.metadata.deletion_timestamp {
            None => ("Active", "empty"),
            Some(_) => ("Terminating", "not empty"),
        };
        if phase != expected {
            errors.invalid(
                "status.Phase",
                phase,
                format!("may only be '{expected}' if `deletionTimestamp` is {state}"),
            );
        }
    }
}

fn finalizers(namespace: &Namespace) -> &[String] {
    namespace.spec.as_ref().map_or(&[], |spec| spec.finalizers.items())
}

#[cfg(test)]
mod tests {
    use crate::Subresource::{Finalize, Status};
    use crate::testing::{assert_errors, create, update, update_subresource, yaml};

    const NAMESPACE: &str =
        "{apiVersion: v1, kind: Namespace, metadata: {name: a}, spec: {finalizers: [a.io/b]}}";

    #[test]
    fn the_server_owns_the_name_label_and_the_finalizers() {
        assert_eq!(create(NAMESPACE).object["spec"]["finalizers"], yaml("[a.io/b, kubernetes]"));
        let updated =
            update(NAMESPACE, "{metadata: {labels: {kubernetes.io/metadata.name: b}}, spec: null}").object;
        assert_eq!(updated["metadata"]["labels"], yaml("{kubernetes.io/metadata.name: a}"));
        assert_eq!(updated["spec"]["finalizers"], yaml("[a.io/b]"));
    }

    #[test]
    fn names_finalizers_and_phases_are_validated() {
        let unqualified = "{spec: {finalizers: [mine]}}";
        assert_errors(
            NAMESPACE,
            &[
                ("{metadata: {name: a.b}}", "metadata.name: FieldValueInvalid"),
                (unqualified, "spec.finalizers: FieldValueInvalid"),
            ],
        );
        assert_eq!(
            update_subresource(NAMESPACE, unqualified, Finalize).errors,
            ["spec.finalizers[0]: FieldValueInvalid"]
        );
        let terminating = update_subresource(NAMESPACE, "{status: {phase: Terminating}}", Status);
        assert_eq!(terminating.errors, ["status.Phase: FieldValueInvalid"]);
    }
}
