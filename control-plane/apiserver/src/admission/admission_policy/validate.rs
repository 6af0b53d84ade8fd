//! Evaluates the validations and the `auditAnnotations` of a ValidatingAdmissionPolicy, and applies its binding's
//! `validationActions`.
//!
//! Upstream: `k8s.io/apiserver/pkg/admission/plugin/policy/validating`.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};
use skiff_cel::{Budget, Expression, Scope, Value};

use super::compile::Policy;
use super::{BoundPolicy, Policies, PolicyViolation};
use crate::admission::annotations::annotate;
use crate::admission::cel::CelAuthorizer;
use crate::admission::request::{PendingRequest, VersionedRequest, Versions};
use crate::error::{Cause, Error, Result};
use crate::lister::Listers;

/// The longest value of an audit annotation, in bytes; the rest is cut off.
const MAX_ANNOTATION_BYTES: usize = 10 * 1024;

/// The result of a policy for one binding.
#[derive(Default)]
struct Evaluation {
    /// With the index of their validation.
    violations: Vec<(usize, PolicyViolation)>,
    /// Keys and values.
    annotations: Vec<(String, String)>,
    /// These deny whatever the `validationActions` are.
    annotation_errors: Vec<PolicyViolation>,
}

impl Evaluation {
    /// Records an error, unless the failure policy ignores it.
    fn fail(&mut self, policy: &Policy, index: usize, why: &str) {
        self.violations.extend(policy.failure(why).map(|violation| (index, violation)));
    }
}

impl Policies {
    /// Runs all matching policies, since a denied request is audited too. Returns the first denial.
    pub(super) async fn validate_all(
        &self,
        listers: &dyn Listers,
        pending: &PendingRequest<'_>,
        object: Option<&Json>,
        all: &[BoundPolicy],
    ) -> Result<()> {
        let (mut versions, mut denial) = (Versions::default(), None);
        let mut annotations: BTreeMap<String, Vec<String>> = BTreeMap::new();
        let authorizer = CelAuthorizer::new(&self.authorizer, &pending.writer.user);
        for bound in all {
            let Some(resource) = bound.matched(pending, object) else { continue };
            let mut evaluation = Evaluation::default();
            let inputs = match versions.get(listers.caches(), pending, resource, object).await {
                Ok(request) => {
                    self.checked_parameters(listers, pending, bound).await.map(|all| (request, all))
                }
                Err(error) => Err(format!("failed to convert object version: {error}")),
            };
            match inputs {
                Ok((request, parameters)) => {
                    for parameter in &parameters {
                        evaluate(&bound.policy, &request, parameter, &authorizer, &mut evaluation);
                    }
                }
                Err(why) => evaluation.fail(&bound.policy, 0, &why),
            }
            for (key, value) in evaluation.annotations {
                let values = annotations.entry(format!("{}/{key}", bound.binding.policy)).or_default();
                if !values.contains(&value) {
                    values.push(value);
                }
            }
            for (index, violation) in &evaluation.violations {
                bound.report(pending, *index, violation);
            }
            let denied = evaluation.violations.into_iter().filter(|_| bound.binding.has_action("Deny"));
            let denied = denied.map(|(_, violation)| violation).chain(evaluation.annotation_errors).next();
            denial = denial.or_else(|| denied.map(|violation| bound.denial(pending, &violation)));
        }
        // Bindings and parameters may give one key several values.
        annotations.into_iter().for_each(|(key, values)| annotate(key, values.join(", ")));
        denial.map_or(Ok(()), Err)
    }
}

/// Evaluates a policy with one parameter.
fn evaluate(
    policy: &Policy,
    request: &VersionedRequest<'_>,
    parameter: &Json,
    authorizer: &CelAuthorizer<'_>,
    evaluation: &mut Evaluation,
) {
    let mut scope = authorizer.scope(request).with("params", Value::read(parameter, None));
    let budget = Budget::of_cost(Budget::OBJECT);
    match policy.conditions.hold(&scope, &Budget::of_cost(Budget::MATCH_CONDITIONS)) {
        Ok(true) => {}
        Ok(false) => return,
        Err(why) => return evaluation.fail(policy, 0, &why),
    }
    for (name, variable) in &policy.variables {
        let value = variable.run(&scope, &budget);
        scope.set_variable(name, value);
    }
    for (index, check) in policy.checks.iter().enumerate() {
        match check.holds.holds(&scope, &budget) {
            Ok(true) => {}
            Ok(false) => evaluation.violations.push((index, check.violation(&scope, &budget))),
            Err(fault) if fault.is_out_of_budget() => {
                return evaluation.fail(policy, index, &fault.to_string());
            }
            Err(fault) => {
                let why = format!("expression '{}' resulted in error: {fault}", check.holds.text());
                evaluation.fail(policy, index, &why);
            }
        }
    }
    let budget = Budget::of_cost(Budget::OBJECT);
    for (key, expression) in &policy.audit_annotations {
        match annotation_value(expression, &scope, &budget) {
            Ok(value) => evaluation.annotations.extend(value.map(|value| (key.clone(), value))),
            Err(why) => evaluation.annotation_errors.extend(policy.failure(&why)),
        }
    }
}

/// The result of a `valueExpression`; `None` if it is null or blank.
fn annotation_value<'a>(
    expression: &'a Expression,
    scope: &Scope<'a>,
    budget: &Budget,
) -> Result<Option<String>, String> {
    let text = expression.text();
    match expression.run(scope, budget) {
        Ok(Value::Null) => Ok(None),
        Ok(Value::Text(value)) => {
            let value = value.trim();
            Ok((!value.is_empty())
                .then(|| value[..value.floor_char_boundary(MAX_ANNOTATION_BYTES)].to_owned()))
        }
        Ok(_) => Err(format!("valueExpression '{text}' resulted in neither a string nor null")),
        Err(fault) => Err(format!("expression '{text}' resulted in error: {fault}")),
    }
}

impl BoundPolicy {
    /// Applies the actions `Warn` and `Audit`.
    fn report(&self, pending: &PendingRequest<'_>, index: usize, violation: &PolicyViolation) {
        let (policy, name, message) = (&self.binding.policy, self.stored.name(), &violation.message);
        if self.binding.has_action("Warn") {
            pending.writer.warn(format!(
                "Validation failed for ValidatingAdmissionPolicy '{policy}' with binding '{name}': {message}"
            ));
        }
        if self.binding.has_action("Audit") {
            let failure = json!([{
                "message": message, "policy": policy, "binding": name,
                "expressionIndex": index, "validationActions": self.binding.actions,
            }]);
            annotate("validation.policy.admission.k8s.io/validation_failure", failure.to_string());
        }
    }

    fn denial(&self, pending: &PendingRequest<'_>, violation: &PolicyViolation) -> Error {
        let PolicyViolation { message, code, reason } = violation;
        let (policy, name) = (&self.binding.policy, self.stored.name());
        let why =
            format!("ValidatingAdmissionPolicy '{policy}' with binding '{name}' denied request: {message}");
        let error = Error::forbidden(&pending.target.resource, &pending.target.name, &why);
        // For the reason `Invalid`, kubectl prints only the causes.
        error.with_reason(*code, reason).with_causes(&[Cause {
            reason: "",
            message: why,
            field: String::new(),
        }])
    }
}
