//! Applies the mutations of a MutatingAdmissionPolicy.
//!
//! Upstream: `k8s.io/apiserver/pkg/admission/plugin/policy/mutating`.

use std::sync::Arc;

use serde_json::Value as Json;
use skiff_cel::{Budget, Expression, Value};
use skiff_schema::apply;
use skiff_schema::patch::{self, PatchError};

use super::compile::{Mutation, Policy};
use super::{BoundPolicy, Policies};
use crate::admission::cel::CelAuthorizer;
use crate::admission::request::{PendingRequest, VersionedRequest};
use crate::error::{Error, Result};
use crate::lister::Listers;
use crate::resource::Resource;

impl Policies {
    /// Applies a mutating policy for one binding, in the version of `matched`; returns whether it changed the object.
    pub(super) async fn change(
        &self,
        listers: &dyn Listers,
        pending: &PendingRequest<'_>,
        matched: &Arc<Resource>,
        object: &mut Json,
        bound: &BoundPolicy,
    ) -> Result<bool> {
        // Either all mutations apply, or none.
        let outcome = async {
            let parameters = self.checked_parameters(listers, pending, bound).await?;
            let unconverted = |error: Error| format!("failed to convert object version: {error}");
            let mut request =
                pending.versioned(listers.caches(), matched, Some(object)).await.map_err(unconverted)?;
            let mut has_changed = false;
            for parameter in &parameters {
                has_changed |= self.mutate_with_param(&mut request, &bound.policy, parameter)?;
            }
            match has_changed {
                true => request.into_object(listers.caches()).await.map_err(unconverted),
                false => Ok(None),
            }
        };
        match outcome.await {
            Ok(Some(changed)) => Ok(std::mem::replace(object, changed) != *object),
            Err(why) if bound.policy.failure(&why).is_some() => {
                let (policy, name) = (&bound.binding.policy, bound.stored.name());
                let why =
                    format!("MutatingAdmissionPolicy '{policy}' with binding '{name}' denied request: {why}");
                Err(Error::forbidden(&pending.target.resource, &pending.target.name, why))
            }
            _ => Ok(false),
        }
    }

    /// Applies the mutations with one parameter; returns whether one changed the object.
    fn mutate_with_param(
        &self,
        request: &mut VersionedRequest<'_>,
        policy: &Policy,
        parameter: &Json,
    ) -> Result<bool, String> {
        let mut has_changed = false;
        for (at, mutation) in policy.mutations.iter().enumerate() {
            let (Mutation::Merge(expression) | Mutation::Patch(expression)) = mutation;
            // Match conditions see the object before this policy's mutations.
            let made = self.evaluate_mutation(request, policy, parameter, (at == 0, expression))?;
            let (Some(made), Some(object)) = (made, &request.object) else { break };
            let schema = request.target.schema().map_err(|error| error.to_string())?;
            let changed = match mutation {
                Mutation::Merge(_) if !made["metadata"]["managedFields"].is_null() => {
                    Err("managedFields may not be set".to_owned())
                }
                Mutation::Merge(_) => {
                    apply::merged(object, &made, &schema).map_err(|error| error.to_string())
                }
                Mutation::Patch(_) => match patch::json(object, &made) {
                    Err(PatchError::Unfit(_)) if fails_at_test(object, &made) => continue,
                    patched => patched.map_err(|error| error.to_string()),
                },
            };
            let changed = changed.and_then(|changed| {
                let accepted = request.accept(changed).map_err(|error| error.to_string())?;
                accepted.map_err(str::to_owned)
            });
            has_changed |= changed.map_err(|why| format!("mutation {at}: {why}"))?;
        }
        Ok(has_changed)
    }

    /// Evaluates a mutation's expression; `None` if the match conditions do not hold.
    fn evaluate_mutation(
        &self,
        request: &VersionedRequest<'_>,
        policy: &Policy,
        parameter: &Json,
        (is_first, expression): (bool, &Expression),
    ) -> Result<Option<Json>, String> {
        let cel_authorizer = CelAuthorizer::new(&self.authorizer, &request.pending.writer.user);
        let budget = Budget::of_cost(Budget::OBJECT);
        let mut scope = cel_authorizer.scope(request).with("params", Value::read(parameter, None));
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

/// Whether the first operation of a JSON patch that fails is a `test`, by which a policy leaves an object alone.
fn fails_at_test(object: &Json, patch: &Json) -> bool {
    let Some(operations) = patch.as_array() else { return false };
    let applies = |last: &usize| patch::json(object, &operations[..=*last].into()).is_ok();
    let failed = Vec::from_iter(0..operations.len()).partition_point(applies);
    operations.get(failed).is_some_and(|operation| operation["op"] == "test")
}
