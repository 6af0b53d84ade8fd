//! ValidatingAdmissionPolicyBinding and MutatingAdmissionPolicyBinding.

use std::collections::HashSet;

use super::api::{
    MatchResources, MutatingAdmissionPolicyBinding, ParamRef, ValidatingAdmissionPolicyBinding,
};
use super::match_resources::{
    default_match_resources, validate_match_resources, validate_mutating_operations,
};
use super::static_suffix_warnings;
use crate::meta::validate_label_selector;
use crate::prelude::*;

impl Strategy for ValidatingAdmissionPolicyBinding {
    const STANDARD_FINALIZERS: bool = false;

    fn set_defaults(&mut self) {
        default_match_resources(&mut self.spec.match_resources);
    }

    fn validate(&self, errors: &mut ErrorList) {
        let spec = &self.spec;
        validate_binding(&spec.policy_name, spec.param_ref.as_ref(), spec.match_resources.as_ref(), errors);
        validate_actions(&spec.validation_actions, errors);
    }

    fn warnings(&self, _old: Option<&Self>) -> Vec<String> {
        static_suffix_warnings(&self.metadata)
    }
}

impl Strategy for MutatingAdmissionPolicyBinding {
    const STANDARD_FINALIZERS: bool = false;

    fn set_defaults(&mut self) {
        default_match_resources(&mut self.spec.get_or_insert_default().match_resources);
    }

    fn validate(&self, errors: &mut ErrorList) {
        let Some(spec) = &self.spec else { return };
        validate_binding(
            spec.policy_name.text(),
            spec.param_ref.as_ref(),
            spec.match_resources.as_ref(),
            errors,
        );
        validate_mutating_operations(spec.match_resources.as_ref(), "spec.matchResources", errors);
    }

    fn warnings(&self, _old: Option<&Self>) -> Vec<String> {
        static_suffix_warnings(&self.metadata)
    }
}

fn validate_binding(
    policy: &str,
    params: Option<&ParamRef>,
    resources: Option<&MatchResources>,
    errors: &mut ErrorList,
) {
    errors.required_valid("spec.policyName", policy, validation::dns1123_subdomain);
    if let Some(params) = params {
        validate_param_ref(params, &Path::new("spec.paramRef"), errors);
    }
    if let Some(resources) = resources {
        validate_match_resources(resources, &Path::new("spec.matchResources"), errors);
    }
}

fn validate_param_ref(params: &ParamRef, path: &Path, errors: &mut ErrorList) {
    let name = params.name.text();
    errors.invalid_each(path.child("name"), name, validation::path_segment_name(name));
    validate_label_selector(params.selector.as_ref(), &path.child("selector"), errors);
    match (name, &params.selector) {
        ("", None) => errors.required(path, "one of name or selector must be specified"),
        ("", Some(_)) | (_, None) => {}
        _ => {
            for field in ["name", "selector"] {
                errors.forbidden(path.child(field), "name and selector are mutually exclusive");
            }
        }
    }
    let action = params.parameter_not_found_action.text();
    errors.required_one_of(path.child("parameterNotFoundAction"), action, &["Deny", "Allow"]);
}

fn validate_actions(actions: &[String], errors: &mut ErrorList) {
    let (path, mut seen) = (Path::new("spec.validationActions"), HashSet::new());
    for (index, action) in actions.iter().enumerate() {
        errors.one_of(path.index(index), action, &["Audit", "Deny", "Warn"]);
        if !seen.insert(action.as_str()) {
            errors.duplicate(path.index(index), action);
        }
    }
    if seen.contains("Deny") && seen.contains("Warn") {
        let why = "must not contain both Deny and Warn (repeating the same validation failure information in the API \
                   response and headers serves no purpose)";
        errors.invalid(path, actions, why);
    } else if actions.is_empty() {
        errors.required(path, "at least one validation action is required");
    }
}
