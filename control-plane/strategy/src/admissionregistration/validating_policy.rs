//! ValidatingAdmissionPolicy.

use std::collections::HashSet;

use skiff_cel::{AdmissionCompiler, ResultType};

use super::api::{AuditAnnotation, ValidatingAdmissionPolicy, Validation};
use super::expressions::{
    validate_expression, validate_keeping_expressions, validate_match_conditions, validate_param_kind,
    validate_variables,
};
use super::match_resources::{default_match_resources, validate_match_constraints};
use super::{FAILURE_POLICIES, default_to, static_suffix_warnings};
use crate::meta::validate_conditions;
use crate::prelude::*;

const MAX_AUDIT_ANNOTATIONS: usize = 20;
const MAX_VALUE_EXPRESSION_BYTES: usize = 5 * 1024;

impl Strategy for ValidatingAdmissionPolicy {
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
        validate_match_conditions(spec.match_conditions.items(), has_params, &path, errors);
        let mut compiler = AdmissionCompiler::new(has_params);
        if !spec.variables.items().is_empty() {
            compiler = compiler.with_variables();
        }
        validate_variables(spec.variables.items(), &mut compiler, errors);
        if spec.validations.items().is_empty() && spec.audit_annotations.items().is_empty() {
            for field in ["validations", "auditAnnotations"] {
                errors.required(
                    path.child(field),
                    "validations or auditAnnotations must contain at least one item",
                );
            }
        }
        for (path, validation) in path.items("validations", &spec.validations) {
            validate_validation(validation, &compiler, &path, errors);
        }
        validate_audit_annotations(
            spec.audit_annotations.items(),
            self.metadata.name.text(),
            &compiler,
            errors,
        );
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        validate_keeping_expressions(self, old, errors);
    }

    fn validate_subresource(&self, _old: &Self, _subresource: Subresource, errors: &mut ErrorList) {
        let Some(status) = &self.status else { return };
        let warnings =
            status.type_checking.as_ref().map_or(&[][..], |checking| checking.expression_warnings.items());
        for (path, warning) in Path::new("status.typeChecking").each("expressionWarnings", warnings) {
            if warning.warning.is_empty() {
                errors.required(path.child("warning"), "");
            }
            validate_field_ref(warning.field_ref.trim(), path.child("fieldRef"), errors);
        }
        validate_conditions(status.conditions.items(), &Path::new("status.conditions"), errors);
    }

    fn warnings(&self, _old: Option<&Self>) -> Vec<String> {
        static_suffix_warnings(&self.metadata)
    }
}

/// Of the JSONPath, only the beginning is checked.
fn validate_field_ref(field_ref: &str, path: Path, errors: &mut ErrorList) {
    match field_ref.chars().next() {
        None => errors.required(path, ""),
        Some(first) if first.is_alphanumeric() || "_.$@[\"'+-}".contains(first) => {}
        Some(first) => {
            let character = format!("U+{:04X} '{first}'", u32::from(first));
            errors.invalid(
                path,
                field_ref,
                format_args!("invalid JSONPath: unrecognized character in action: {character}"),
            );
        }
    }
}

fn validate_validation(
    validation: &Validation,
    compiler: &AdmissionCompiler,
    path: &Path,
    errors: &mut ErrorList,
) {
    const NOT_BLANK: &str = "must be non-empty if specified";
    let expression = (validation.expression.as_str(), ResultType::Condition);
    validate_expression(
        compiler,
        expression,
        "expression is not specified",
        path.child("expression"),
        errors,
    );
    match validation.message_expression.text() {
        "" => {}
        blank if blank.trim().is_empty() => errors.invalid(path.child("messageExpression"), blank, NOT_BLANK),
        text => validate_expression(
            compiler,
            (text, ResultType::Message),
            "",
            path.child("messageExpression"),
            errors,
        ),
    }
    let message = validation.message.text();
    if !message.is_empty() && message.trim().is_empty() {
        errors.invalid(path.child("message"), message, NOT_BLANK);
    } else if message.trim().contains(['\n', '\r']) {
        errors.invalid(path.child("message"), message, "must not contain line breaks");
    }
    if let Some(reason) = &validation.reason {
        errors.one_of(path.child("reason"), reason, &["Forbidden", "Invalid", "RequestEntityTooLarge"]);
    }
}

fn validate_audit_annotations(
    annotations: &[AuditAnnotation],
    policy: &str,
    compiler: &AdmissionCompiler,
    errors: &mut ErrorList,
) {
    if annotations.len() > MAX_AUDIT_ANNOTATIONS {
        let why = format!("must not have more than {MAX_AUDIT_ANNOTATIONS} auditAnnotations");
        errors.invalid("spec.auditAnnotations", annotations, why);
    }
    let mut keys = HashSet::new();
    for (path, AuditAnnotation { key, value_expression }) in
        Path::new("spec").each("auditAnnotations", annotations)
    {
        if policy.is_empty() {
            errors.invalid(path.child("key"), key, "requires metadata.name be non-empty");
        } else {
            let qualified = format!("{policy}/{key}");
            errors.invalid_each(path.child("key"), &qualified, validation::qualified_name(&qualified));
        }
        let (text, text_path) = (value_expression.trim(), path.child("valueExpression"));
        if text.len() > MAX_VALUE_EXPRESSION_BYTES {
            errors.required(
                text_path,
                format_args!("must not exceed {MAX_VALUE_EXPRESSION_BYTES} bytes in length"),
            );
        } else {
            let expression = (text, ResultType::AuditAnnotation);
            validate_expression(compiler, expression, "valueExpression is not specified", text_path, errors);
        }
        if !keys.insert(key) {
            errors.duplicate(path.child("key"), key);
        }
    }
}
