//! StorageClass and VolumeAttributesClass.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use skiff_kube::api::storage::v1::{StorageClass, VolumeAttributesClass};
use skiff_kube::core::TopologySelectorTerm;

use super::validate_map_size;
use crate::core::scheduling::deprecated_node_label;
use crate::prelude::*;

const MAX_PARAMETERS: usize = 512;

impl Strategy for StorageClass {
    fn set_defaults(&mut self) {
        self.reclaim_policy.get_or_insert_with(|| "Delete".into());
        self.volume_binding_mode.get_or_insert_with(|| "Immediate".into());
    }

    fn validate(&self, errors: &mut ErrorList) {
        errors.required_valid("provisioner", &self.provisioner.to_lowercase(), validation::qualified_name);
        validate_parameters(&self.parameters, errors);
        if !self.reclaim_policy.text().is_empty() {
            errors.one_of("reclaimPolicy", self.reclaim_policy.text(), &["Delete", "Retain"]);
        }
        errors.one_of(
            "volumeBindingMode",
            self.volume_binding_mode.text(),
            &["Immediate", "WaitForFirstConsumer"],
        );
        let mut terms = HashSet::new();
        for (path, term) in Path::default().items("allowedTopologies", &self.allowed_topologies) {
            let labels = validate_topology_term(term, &path, errors);
            // To upstream, a term without expressions repeats an earlier one even if it is the first.
            if labels.is_empty() || !terms.insert(labels) {
                errors.duplicate(path.child("matchLabelExpressions"), "");
            }
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        self.validate(errors);
        errors.immutable("parameters", &self.parameters, &old.parameters);
        errors.immutable("provisioner", &self.provisioner, &old.provisioner);
        errors.immutable("reclaimPolicy", &self.reclaim_policy, &old.reclaim_policy);
        errors.immutable("volumeBindingMode", &self.volume_binding_mode, &old.volume_binding_mode);
    }

    fn warnings(&self, _old: Option<&Self>) -> Vec<String> {
        let terms = Path::default().items("allowedTopologies", &self.allowed_topologies);
        terms
            .flat_map(|(path, term)| path.items("matchLabelExpressions", &term.match_label_expressions))
            .filter_map(|(path, label)| Some(format!("{path}.key: {}", deprecated_node_label(&label.key)?)))
            .collect()
    }
}

impl Strategy for VolumeAttributesClass {
    fn validate(&self, errors: &mut ErrorList) {
        errors.required_valid("driverName", &self.driver_name.to_lowercase(), validation::qualified_name);
        validate_parameters(&self.parameters, errors);
        if self.parameters.is_none() {
            errors.required("parameters", "must contain at least one key/value pair");
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        if self.driver_name != old.driver_name {
            errors.forbidden("driverName", "updates to driverName are forbidden.");
        }
        if self.parameters != old.parameters {
            errors.forbidden("parameters", "updates to parameters are forbidden.");
        }
        self.validate(errors);
    }
}

fn validate_parameters(parameters: &Option<BTreeMap<String, String>>, errors: &mut ErrorList) {
    let Some(map) = parameters else { return };
    if map.len() > MAX_PARAMETERS {
        return errors.too_long("parameters", MAX_PARAMETERS);
    }
    if map.contains_key("") {
        errors.invalid("parameters", "", "field can not be empty.");
    }
    validate_map_size(parameters, "parameters", errors);
}

/// Validates a term, and returns the values of each of its labels. Upstream: `ValidateTopologySelectorTerm`.
fn validate_topology_term<'a>(
    term: &'a TopologySelectorTerm,
    path: &Path,
    errors: &mut ErrorList,
) -> BTreeMap<&'a String, BTreeSet<&'a String>> {
    let mut labels = BTreeMap::new();
    for (path, label) in path.items("matchLabelExpressions", &term.match_label_expressions) {
        if label.values.is_empty() {
            errors.required(path.child("values"), "");
        }
        let mut values = BTreeSet::new();
        for (path, value) in path.each("values", &label.values) {
            if !values.insert(value) {
                errors.duplicate(path, value);
            }
        }
        errors.invalid_each(path.child("key"), &label.key, validation::qualified_name(&label.key));
        if labels.insert(&label.key, values).is_some() {
            errors.duplicate(path.child("key"), &label.key);
        }
    }
    labels
}
