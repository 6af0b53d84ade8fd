//! Sets the rules of each ClusterRole with an `aggregationRule` to the union of the ClusterRoles that it selects.
//!
//! Upstream: `pkg/controller/clusterroleaggregation`.

use async_trait::async_trait;
use serde::Deserialize;
use serde_json::json;
use skiff_kube::api::rbac::v1::{AggregationRule, ClusterRole};
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::labels::Selector;
use skiff_kube::{Cached, Error, Lister, Object, ObjectKey};

use crate::manager::{ControllerContext, ControllerName};

pub(crate) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    context.spawn(
        ControllerName::ClusterRoleAggregation,
        ClusterRoleAggregationController { roles: context.lister()? },
    );
    Ok(())
}

struct ClusterRoleAggregationController {
    roles: Lister<ClusterRole>,
}

fn is_aggregated(role: &Cached<ClusterRole>) -> bool {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Fields {
        aggregation_rule: Option<AggregationRule>,
    }
    role.project::<Fields>().is_ok_and(|role| role.aggregation_rule.is_some())
}

#[async_trait]
impl Controller for ClusterRoleAggregationController {
    fn name(&self) -> &'static str {
        "clusterrole-aggregation-controller"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        let aggregated =
            || self.roles.all().iter().filter(|role| is_aggregated(role)).map(Cached::key).collect();
        vec![self.roles.watch(move |_| aggregated())]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let Some(role) = self.roles.get_decoded(key)? else { return Ok(None) };
        let Some(aggregation) = &role.aggregation_rule else { return Ok(None) };
        let selectors = aggregation.cluster_role_selectors.iter().flatten();
        let selectors: Vec<Selector> =
            selectors.filter_map(|selector| Selector::new(selector).ok()).collect();
        let mut rules = Vec::new();
        let position = |source: &Cached<ClusterRole>| {
            selectors.iter().position(|selector| selector.matches(|label| source.label(label)))
        };
        let others = self.roles.all().into_iter().filter(|source| source.name() != key.name);
        let mut sources: Vec<_> = others.filter_map(|source| Some((position(&source)?, source))).collect();
        // By selector, and then by name, as the list is.
        sources.sort_by_key(|(position, _)| *position);
        // One that cannot be decoded grants nothing, and must not keep the rules of others from being revoked.
        for source in sources.iter().filter_map(|(_, source)| source.decode().ok()) {
            for rule in source.rules.into_iter().flatten() {
                if !rules.contains(&rule) {
                    rules.push(rule);
                }
            }
        }
        if role.rules.as_deref().unwrap_or_default() != rules {
            // Deployment tools are told to ignore the fields of this manager by its name. With the UID, a role that
            // was deleted meanwhile is not created again.
            let configuration = json!({
                "apiVersion": "rbac.authorization.k8s.io/v1",
                "kind": "ClusterRole",
                "metadata": { "name": key.name, "uid": role.uid(), "resourceVersion": role.meta().resource_version },
                "rules": rules,
            });
            context.write(&self.roles, self.roles.resource().apply(key, self.name(), &configuration)).await?;
        }
        Ok(None)
    }
}
