//! Type-checks the expressions of each ValidatingAdmissionPolicy against the schemas of the kinds that it matches,
//! and reports the errors in `status.typeChecking`. They do not affect admission.
//!
//! Upstream: `pkg/controller/validatingadmissionpolicystatus`.

mod schemas;

use async_trait::async_trait;
use skiff_cel::{AdmissionCompiler, CompileError, ResultType};
use skiff_kube::api::admissionregistration::v1::{
    ExpressionWarning, TypeChecking, ValidatingAdmissionPolicy, ValidatingAdmissionPolicySpec,
};
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::{Error, Lister, ObjectKey, WatchEvent};

use self::schemas::KindSchema;
use crate::manager::{ControllerContext, ControllerName};

/// With a message for each kind, more could exceed the size of an object.
const MAX_WARNINGS: usize = 32;

pub(crate) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    context.spawn(ControllerName::PolicyStatus, PolicyStatusController { policies: context.lister()? });
    Ok(())
}

struct PolicyStatusController {
    policies: Lister<ValidatingAdmissionPolicy>,
}

#[async_trait]
impl Controller for PolicyStatusController {
    fn name(&self) -> &'static str {
        "validatingadmissionpolicy-status-controller"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        vec![self.policies.watch(WatchEvent::keys)]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let Some(policy) = self.policies.get_decoded(key)? else { return Ok(None) };
        let mut status = policy.status.clone().unwrap_or_default();
        let Some(spec) =
            policy.spec.clone().filter(|_| policy.metadata.generation > status.observed_generation)
        else {
            return Ok(None);
        };
        let kinds = schemas::of_matched_kinds(context, &spec).await?;
        let params = schemas::of_params(context, &spec).await?;
        // A large policy takes long to check.
        let checking = tokio::task::spawn_blocking(move || warnings(&spec, &kinds, params.as_ref()));
        let Ok(warnings) = checking.await else { return Ok(None) };
        status.observed_generation = policy.metadata.generation;
        status.type_checking =
            Some(TypeChecking { expression_warnings: Some(warnings).filter(|all| !all.is_empty()) });
        context.update_status(&self.policies, &policy, status).await?;
        Ok(None)
    }
}

fn warnings(
    spec: &ValidatingAdmissionPolicySpec,
    kinds: &[KindSchema],
    params: Option<&KindSchema>,
) -> Vec<ExpressionWarning> {
    let compiler = |object: &KindSchema| {
        let mut compiler =
            AdmissionCompiler::new(spec.param_kind.is_some()).with_object(&object.gvk.kind, &object.schema);
        if let Some(params) = params {
            compiler = compiler.with_params(&params.gvk.kind, &params.schema);
        }
        for variable in spec.variables.iter().flatten() {
            // As upstream, the errors of variables are not reported.
            let _ = compiler.declare_variable(&variable.name, &variable.expression);
        }
        compiler
    };
    let compilers: Vec<_> = kinds.iter().map(|kind| (&kind.gvk, compiler(kind))).collect();
    let expressions = spec.validations.iter().flatten().enumerate().flat_map(|(index, validation)| {
        let message = validation.message_expression.iter().map(|text| ("messageExpression", text));
        [("expression", &validation.expression)]
            .into_iter()
            .chain(message)
            .map(move |(field, text)| (index, field, text))
    });
    let warnings = expressions.filter_map(|(index, field, text)| {
        let messages = compilers.iter().filter_map(|(gvk, compiler)| {
            match compiler.check(text, ResultType::Condition) {
                Err(CompileError::Issues(issues)) => {
                    Some(format!("{}/{}, Kind={}: {issues}\n", gvk.group, gvk.version, gvk.kind))
                }
                _ => None,
            }
        });
        let warning = messages.collect::<Vec<_>>().join("\n");
        (!warning.is_empty())
            .then(|| ExpressionWarning { field_ref: format!("spec.validations[{index}].{field}"), warning })
    });
    warnings.take(MAX_WARNINGS).collect()
}
