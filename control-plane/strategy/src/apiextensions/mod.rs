//! The API group `apiextensions.k8s.io`: CustomResourceDefinitions (CRDs), and the custom resources that they define.
//!
//! Upstream: `pkg/registry` and `pkg/apis/apiextensions` in `k8s.io/apiextensions-apiserver`.

mod approval;
mod conversion;
mod custom_resource;
mod embedded;
mod names;
mod schema;
#[cfg(test)]
mod tests;
mod types;
mod versions;

use std::collections::{HashMap, HashSet};

use skiff_kube::conditions;
use skiff_schema::validate::format;

pub use self::approval::Approval;
pub use self::custom_resource::CustomResourceValidator;
pub use self::names::is_builtin_group;
pub use self::types::{Crd, CrdSpec, CrdVersion, Validation, v1};
use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[kind::<Crd>()];

/// The condition of a CRD whose names have been accepted once, and which is served.
pub const ESTABLISHED: &str = "Established";

impl Crd {
    /// Adds the storage version to `status.storedVersions`.
    fn record_storage_version(&mut self) {
        let Some(storage) = self.spec.versions.items().iter().find(|version| version.storage) else { return };
        let stored = self.status.get_or_insert_default().stored_versions.get_or_insert_default();
        if !stored.contains(&storage.name) {
            stored.push(storage.name.clone());
        }
    }

    fn stored_versions(&self) -> &[String] {
        self.status.as_ref().map_or(&[], |status| status.stored_versions.items())
    }

    fn is_established(&self) -> bool {
        self.status.as_ref().is_some_and(|status| conditions::is_true(&status.conditions, ESTABLISHED))
    }

    fn preserves_unknown_fields(&self) -> bool {
        self.spec.preserve_unknown_fields == Some(true)
    }

    fn validate_all(&self, old: Option<&Crd>, errors: &mut ErrorList) {
        let spec = &self.spec;
        names::validate_group(&spec.group, errors);
        errors.required_one_of("spec.scope", &spec.scope, &["Cluster", "Namespaced"]);
        let has_defaults =
            || spec.schemas().flat_map(|schema| schema.descendants()).any(|node| node.has("default"));
        if self.preserves_unknown_fields() && has_defaults() {
            errors.invalid(
                "spec.preserveUnknownFields",
                true,
                "must be false in order to use defaults in the schema",
            );
        }
        versions::validate(spec.versions.items(), errors);
        names::validate_requested(&spec.names, errors);
        versions::validate_contents(
            spec.versions.items(),
            old.map_or(&[], |old| old.spec.versions.items()),
            errors,
        );
        conversion::validate(self, old, errors);
        if let Some(old) = old {
            if old.is_established() {
                errors.immutable("spec.scope", &spec.scope, &old.spec.scope);
                errors.immutable("spec.names.kind", &spec.names.kind, &old.spec.names.kind);
            }
            errors.immutable("spec.group", &spec.group, &old.spec.group);
            errors.immutable("spec.names.plural", &spec.names.plural, &old.spec.names.plural);
        }
        self.validate_accepted_names(errors);
        self.validate_stored_versions(errors);
        approval::validate(self, old, errors);
        if self.preserves_unknown_fields() {
            let instead =
                "set x-kubernetes-preserve-unknown-fields to true in spec.versions[*].schema instead";
            errors.invalid("spec.preserveUnknownFields", true, format!("cannot set to true, {instead}"));
        }
    }

    fn validate_accepted_names(&self, errors: &mut ErrorList) {
        if let Some(accepted) = self.status.as_ref().and_then(|status| status.accepted_names.as_ref()) {
            names::validate(accepted, &Path::new("status.acceptedNames"), errors);
        }
    }

    fn validate_stored_versions(&self, errors: &mut ErrorList) {
        let (path, stored) = (Path::new("status.storedVersions"), self.stored_versions());
        if stored.is_empty() {
            return errors.invalid(path, (), "must have at least one stored version");
        }
        let mut unknown: HashMap<&String, usize> = stored.iter().zip(0..).collect();
        for version in self.spec.versions.items() {
            if unknown.remove(&version.name).is_none() && version.storage {
                errors.invalid(&path, stored, format!("must have the storage version {}", version.name));
            }
        }
        for (index, name) in
            stored.iter().enumerate().filter(|(index, name)| unknown.get(name) == Some(index))
        {
            let detail = format!(
                "missing from spec.versions; {name} was previously a storage version, and must remain in \
                 spec.versions until a storage migration ensures no data remains persisted in {name} and removes \
                 {name} from status.storedVersions"
            );
            errors.invalid(path.index(index), name, detail);
        }
    }

    fn unrecognized_formats(&self) -> impl Iterator<Item = &str> {
        let nodes = self.spec.schemas().flat_map(|schema| schema.descendants());
        nodes.filter_map(|node| node.text("format").filter(|name| !format::is_recognized(node.type_(), name)))
    }
}

impl Strategy for Crd {
    const STANDARD_FINALIZERS: bool = false;

    fn set_defaults(&mut self) {
        let names = &mut self.spec.names;
        if !names.kind.is_empty() {
            names.singular.default_to(&names.kind.to_lowercase());
            names.list_kind.default_to(&format!("{}List", names.kind));
        }
        conversion::set_defaults(&mut self.spec.conversion);
        if self.stored_versions().is_empty() {
            self.record_storage_version();
        }
    }

    fn prepare_for_create(&mut self) {
        self.record_storage_version();
    }

    fn prepare_for_update(&mut self, _old: &Self) {
        self.record_storage_version();
    }

    fn validate(&self, errors: &mut ErrorList) {
        let required = format!("{}.{}", self.spec.names.plural, self.spec.group);
        for (field, name) in
            [("metadata.generateName", &self.metadata.generate_name), ("metadata.name", &self.metadata.name)]
        {
            if !name.text().is_empty() && name.text() != required {
                errors.invalid(field, name, r#"must be spec.names.plural+"."+spec.group"#);
            }
        }
        self.validate_all(None, errors);
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        self.validate_all(Some(old), errors);
    }

    fn validate_subresource(&self, _old: &Self, _subresource: Subresource, errors: &mut ErrorList) {
        self.validate_accepted_names(errors);
    }

    fn warnings(&self, old: Option<&Self>) -> Vec<String> {
        let mut seen: HashSet<&str> = old.into_iter().flat_map(Crd::unrecognized_formats).collect();
        let added = self.unrecognized_formats().filter(|format| seen.insert(format));
        added.map(|format| format!("unrecognized format {format:?}")).collect()
    }
}
