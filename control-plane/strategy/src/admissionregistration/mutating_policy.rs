//! MutatingAdmissionPolicy.

use skiff_cel::{AdmissionCompiler, ResultType};

use super::api::{MutatingAdmissionPolicy, Mutation};
use super::expressions::{
    validate_expression, validate_keeping_expressions, validate_match_conditions, validate_param_kind,
    validate_variables,
};
use super::match_resources::{
    default_match_resources, validate_match_constraints, validate_mutating_operations,
};
use super::{FAILURE_POLICIES, REINVOCATION_POLICIES, default_to, static_suffix_warnings};
use crate::prelude::*;

impl Strategy for MutatingAdmissionPolicy {
    const STANDARD_FINALIZERS: bool = false;

    fn set_defaults(&mut self) {
        let spec = self.spec.get_or_insert_default();
        default_to(&mut spec.failure_policy, "Fail");
        default_match_resources(&mut spec.match_constraints);
    }

    fn validate(&self, errors: &mut ErrorList) {
        let Some(spec) = &self.spec else { return };
        let (path, has_params) = (Path::new("spec"), spec.param_kind.is_some());
        errors.one_of("spec.failurePolicy", spec.failure_policy.text(), FAILURE_POLICIES);
        validate_param_kind(spec.param_kind.as_ref(), errors);
        validate_match_constraints(spec.match_constraints.as_ref(), errors);
        validate_mutating_operations(spec.match_constraints.as_ref(), "spec.matchConstraints", errors);
        validate_match_conditions(spec.match_conditions.items(), has_params, &path, errors);
        let mut compiler = AdmissionCompiler::new(has_params).with_variables();
        validate_variables(spec.variables.items(), &mut compiler, errors);
        if spec.mutations.items().is_empty() {
            errors.required("spec.mutations", "mutations must contain at least one item");
        }
        for (path, mutation) in path.items("mutations", &spec.mutations) {
            validate_mutation(mutation, &compiler, &path, errors);
        }
        errors.required_one_of(
            "spec.reinvocationPolicy",
            spec.reinvocation_policy.text(),
            REINVOCATION_POLICIES,
        );
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        validate_keeping_expressions(self, old, errors);
    }

    fn warnings(&self, _old: Option<&Self>) -> Vec<String> {
        static_suffix_warnings(&self.metadata)
    }
}

fn validate_mutation(mutation: &Mutation, compiler: &AdmissionCompiler, path: &Path, errors: &mut ErrorList) {
    let apply =
        ("applyConfiguration", mutation.apply_configuration.as_ref().map(|apply| apply.expression.text()));
    let patch = ("jsonPatch", mutation.json_patch.as_ref().map(|patch| patch.expression.text()));
    let patch_type = mutation.patch_type.as_str();
    let ((field, expression), (other_field, other), result) = match patch_type {
        "ApplyConfiguration" => (apply, patch, ResultType::ApplyConfiguration),
        "JSONPatch" => (patch, apply, ResultType::JsonPatch),
        _ => {
            return errors.required_one_of(
                path.child("patchType"),
                patch_type,
                &["ApplyConfiguration", "JSONPatch"],
            );
        }
    };
    let own = path.child(field);
    match expression {
        Some(text) => {
            validate_expression(compiler, (text.trim(), result), "", own.child("expression"), errors)
        }
        None => errors.required(own, format_args!("must be specified when patchType is {patch_type}")),
    }
    if other.is_some() {
        let why = format!("must not be specified when patchType is {patch_type}");
        errors.invalid(path.child(other_field), format!("{{{other_field}}}"), why);
    }
}
