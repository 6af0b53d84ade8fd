//! Applies the mutations of a MutatingAdmissionPolicy.
//!
//! Upstream: `k8s.io/apiserver/pkg/admission/plugin/policy/mutating`.

use serde_json::Value as Json;
use skiff_cel::{Budget, Expression, Value};
use skiff_schema::{apply, patch};

use super::Policies;
use super::compile::{Binding, Mutation, Policy};
use crate::admission::cel::CelAuthorizer;
use crate::admission::match_resources::PendingRequest;
use crate::error::{Error, Result};
use crate::lister::Listers;

impl Policies {
    /// Applies a mutating policy for one binding; returns whether it changed the object.
    pub(super) async fn change(
        &self,
        listers: &dyn Listers,
        pending: &PendingRequest<'_>,
        object: &mut Json,
        policy: &Policy,
        binding: &Binding,
        name: &str,
    ) -> Result<bool> {
        let refuse = |why: String| {
            let policy = &binding.policy;
            let why =
                format!("MutatingAdmissionPolicy '{policy}' with binding '{name}' denied request: {why}");
            Error::forbidden(&pending.target.resource, &pending.target.name, why)
        };
        let unreadable =
            policy.problems.first().map(|problem| format!("{}: {}", problem.field, problem.message));
        let parameters = match unreadable {
            Some(why) => Err(why),
            None => {
                let found = self.parameters(listers, policy, binding, &pending.target.namespace).await;
                found.map_err(|error| error.to_string())
            }
        };
        let parameters =
            parameters.and_then(|found| match found.is_empty() && binding.parameters.denies_without {
                true => {
                    Err("no params found for policy binding with `Deny` parameterNotFoundAction".to_owned())
                }
                false => Ok(found),
            });
        let outcome = parameters.and_then(|parameters| {
            // Either all mutations apply, or none.
            let mut changed = object.clone();
            for parameter in &parameters {
                self.mutate_with_param(pending, &mut changed, policy, parameter)?;
            }
            Ok(changed)
        });
        match outcome {
            Ok(changed) => Ok(std::mem::replace(object, changed) != *object),
            Err(why) if policy.failure(&why).is_empty() => Ok(false),
            Err(why) => Err(refuse(why)),
        }
    }

    /// Applies the mutations with one parameter.
    fn mutate_with_param(
        &self,
        pending: &PendingRequest<'_>,
        object: &mut Json,
        policy: &Policy,
        parameter: &Json,
    ) -> Result<(), String> {
        for (at, mutation) in policy.mutations.iter().enumerate() {
            let (Mutation::Merge(expression) | Mutation::Patch(expression)) = mutation;
            // Match conditions see the object before this policy's mutations.
            let Some(made) =
                self.evaluate_mutation(pending, object, policy, parameter, (at == 0, expression))?
            else {
                return Ok(());
            };
            let schema = pending.target.schema().map_err(|error| error.to_string())?;
            let changed = match mutation {
                Mutation::Merge(_) if !made["metadata"]["managedFields"].is_null() => {
                    Err("managedFields may not be set".to_owned())
                }
                Mutation::Merge(_) => {
                    apply::merged(object, &made, &schema).map_err(|error| error.to_string())
                }
                Mutation::Patch(_) => patch::json(object, &made).map_err(|error| error.to_string()),
            };
            let changed = changed.and_then(|changed| {
                let accepted = pending.accept(object, changed).map_err(|error| error.to_string())?;
                accepted.map_err(str::to_owned)
            });
            *object = changed.map_err(|why| format!("mutation {at}: {why}"))?;
        }
        Ok(())
    }

    /// Evaluates a mutation's expression; `None` if the match conditions do not hold.
    fn evaluate_mutation(
        &self,
        pending: &PendingRequest<'_>,
        object: &Json,
        policy: &Policy,
        parameter: &Json,
        (is_first, expression): (bool, &Expression),
    ) -> Result<Option<Json>, String> {
        let subject = pending.subject(Some(object));
        let cel_authorizer = CelAuthorizer::new(&self.authorizer, &pending.writer.user);
        let budget = Budget::of_cost(Budget::OBJECT);
        let mut scope = cel_authorizer.scope(&subject).with("params", Value::read(parameter, None));
        if is_first && !policy.conditions.hold(&scope, &Budget::of_cost(Budget::MATCH_CONDITIONS))? {
            return Ok(None);
        }
        for (name, variable) in &policy.variables {
            let value = variable.run(&scope, &budget);
            scope.set_variable(name, value);
        }
        let made = expression.run(&scope, &budget).and_then(|made| made.to_json(&budget));
        made.map(Some)
            .map_err(|fault| format!("expression '{}' resulted in error: {fault}", expression.text()))
    }
}
