//! What webhooks and both kinds of policies have in CEL: match conditions, variables and `params`.

use std::collections::HashSet;

use skiff_apimachinery::field::Error;
use skiff_cel::{AdmissionCompiler, ResultType};

use super::api::{MatchCondition, ParamKind, Variable};
use crate::prelude::*;

const MAX_MATCH_CONDITIONS: usize = 64;

/// Type-checks an expression; a blank one is `Required`, with this detail.
pub(super) fn validate_expression(
    compiler: &AdmissionCompiler,
    (expression, result): (&str, ResultType),
    if_blank: &str,
    path: Path,
    errors: &mut ErrorList,
) {
    if expression.trim().is_empty() {
        errors.required(path, if_blank);
    } else if let Err(error) = compiler.check(expression, result) {
        errors.invalid(path, expression, error);
    }
}

/// Validates an update. A stored expression that does not compile may stay, even at another index.
pub(super) fn validate_keeping_expressions<T: Strategy>(new: &T, old: &T, errors: &mut ErrorList) {
    let (mut found, mut existing) = (ErrorList::default(), ErrorList::default());
    new.validate(&mut found);
    let is_of_expression = |error: &Error| error.value.is_some() && error.field.ends_with("xpression");
    if found.iter().any(is_of_expression) {
        old.validate(&mut existing);
        let stored: HashSet<_> = existing
            .iter()
            .filter(|error| is_of_expression(error))
            .map(|error| (&error.value, &error.detail))
            .collect();
        found.retain(|error| !stored.contains(&(&error.value, &error.detail)));
    }
    errors.extend(found);
}

pub(super) fn validate_match_conditions(
    conditions: &[MatchCondition],
    has_params: bool,
    parent: &Path,
    errors: &mut ErrorList,
) {
    if conditions.len() > MAX_MATCH_CONDITIONS {
        errors.too_many(parent.child("matchConditions"), conditions.len(), MAX_MATCH_CONDITIONS);
    }
    let (compiler, mut names) = (AdmissionCompiler::new(has_params), HashSet::new());
    for (path, MatchCondition { expression, name }) in parent.each("matchConditions", conditions) {
        let expression = (expression.trim(), ResultType::Condition);
        validate_expression(&compiler, expression, "", path.child("expression"), errors);
        errors.required_valid(path.child("name"), name, validation::qualified_name);
        if !name.is_empty() && !names.insert(name) {
            errors.duplicate(path.child("name"), name);
        }
    }
}

/// Validates a policy's variables, and declares them for its other expressions.
pub(super) fn validate_variables(
    variables: &[Variable],
    compiler: &mut AdmissionCompiler,
    errors: &mut ErrorList,
) {
    for (path, Variable { expression, name }) in Path::new("spec").each("variables", variables) {
        if name.trim().is_empty() {
            errors.required(path.child("name"), "name is not specified");
        } else if !validation::c_identifier(name).is_empty() || skiff_cel::is_reserved(name) {
            errors.invalid(path.child("name"), name, "must be a valid CEL identifier");
        }
        if expression.trim().is_empty() {
            errors.required(path.child("expression"), "expression is not specified");
        } else if let Err(error) = compiler.declare_variable(name, expression) {
            errors.invalid(path.child("expression"), expression, error);
        }
    }
}

pub(super) fn validate_param_kind(param_kind: Option<&ParamKind>, errors: &mut ErrorList) {
    let Some(ParamKind { api_version, kind }) = param_kind else { return };
    let (api_version, kind) = (api_version.text(), kind.text());
    let path = "spec.paramKind.apiVersion";
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    if api_version.is_empty() {
        errors.required(path, "");
    } else if version.contains('/') {
        errors.invalid(path, api_version, format_args!("unexpected GroupVersion string: {api_version}"));
    } else {
        let formats: [(&str, NameFormat); 2] =
            [(group, validation::dns1123_subdomain), (version, validation::dns1035_label)];
        for (part, format) in formats.into_iter().filter(|(part, _)| !part.is_empty()) {
            let problems = format(part);
            if !problems.is_empty() {
                errors.invalid(path, part, problems.join(","));
            }
        }
        if version.is_empty() {
            errors.invalid(path, api_version, "version must be specified");
        }
    }
    let problems = validation::dns1035_label(&kind.to_lowercase()).join(",");
    if kind.is_empty() {
        errors.required("spec.paramKind.kind", "");
    } else if !problems.is_empty() {
        let why = format!("may have mixed case, but should otherwise match: {problems}");
        errors.invalid("spec.paramKind.kind", kind, why);
    }
}
