//! The `pods/eviction` subresource: deletes a pod within its PodDisruptionBudget.
//!
//! Upstream: `EvictionREST` in `pkg/registry/core/pod/storage`.

use futures::FutureExt;
use serde::Deserialize;
use serde_json::{Value, json};
use skiff_kube::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetStatus};
use skiff_kube::labels::Selector as LabelSelector;
use skiff_kube::{Object, conditions};
use skiff_status::GroupResource;

use super::binding::{created, set_condition};
use crate::admission::exemption::without_admission;
use crate::engine::{Change, DeleteOptions, ListQuery};
use crate::error::{Cause, Error, Result};
use crate::object;
use crate::request::{RequestContext, Target};
use crate::selector::Selector;
use crate::server::ApiServer;
use crate::storage::Stored;

/// How often an eviction starts over because its pod changed.
const MAX_ATTEMPTS: usize = 20;
/// Evictions that the disruption controller has yet to confirm.
const MAX_DISRUPTED_PODS: usize = 2000;
/// The `Retry-After` while the disruption controller has not seen a budget's spec.
const PROCESSING_SECONDS: u64 = 10;
const UNSAFE_DELETION: &str = "ignoreStoreReadErrorWithClusterBreakingPotential";

/// Why a pod may be evicted.
#[derive(Clone, Copy, PartialEq)]
enum Permit {
    /// It has ended, has no budget, or has been charged to its budget.
    Final,
    /// It is not ready, and so may go only as long as it does not change.
    WhileUnchanged,
}

impl ApiServer {
    /// Deletes a pod, if its disruption budget allows it.
    pub(super) async fn evict(
        &self,
        target: &Target,
        ctx: &RequestContext,
        eviction: &Value,
    ) -> Result<Value> {
        let options = &eviction["deleteOptions"];
        if object::flag(options, UNSAFE_DELETION) {
            let why = "can not be set for pod eviction, try after removing the option";
            let cause = Cause::invalid(format!("deleteOptions.{UNSAFE_DELETION}"), &true.into(), why);
            return Err(Error::invalid_kind("policy", "Eviction", &target.name, &[cause]));
        }
        // `kubectl drain` sets dryRun here, not in the query.
        let dry = DeleteOptions::is_dry(options).then(|| ctx.dry());
        let ctx = dry.as_ref().unwrap_or(ctx);
        let requested = DeleteOptions::from_object(options)?;
        for _ in 0..MAX_ATTEMPTS {
            let stored = self.engine.get(&Target { part: None, ..target.clone() }, false).await?;
            let pod = stored.value()?;
            if let Some(node) = ctx.user.node().filter(|node| *node != object::text(&pod, "spec.nodeName")) {
                let why = format!("node {node} can only evict pods with spec.nodeName set to itself");
                return Err(Error::forbidden(&target.resource, &target.name, why));
            }
            let permit = match object::text(&pod, "status.phase") {
                _ if stored.is_deleting() => Permit::Final,
                "Succeeded" | "Failed" => Permit::Final,
                "Pending" => Permit::WhileUnchanged,
                _ => self.charge_budget(target, ctx, &stored, is_ready(&pod)).await?,
            };
            // With a precondition of the client's that fails, another attempt would fail too.
            let is_pinned = permit == Permit::WhileUnchanged
                && requested.version.is_empty()
                && ["", object::text(&pod, "metadata.uid")].contains(&requested.uid.as_str());
            let mut options = requested.clone();
            if is_pinned {
                options.version = object::text(&pod, "metadata.resourceVersion").to_owned();
            }
            match self.mark_and_delete(target, ctx, options).await {
                Err(error) if is_pinned && error.code() == 409 => {}
                deleted => return deleted.map(|()| created()),
            }
        }
        Err(Error::modified(&target.resource, &target.name))
    }

    /// Adds the `DisruptionTarget` condition, by which a Job's pod failure policy knows an eviction, and deletes.
    async fn mark_and_delete(
        &self,
        target: &Target,
        ctx: &RequestContext,
        mut options: DeleteOptions,
    ) -> Result<()> {
        if !ctx.dry_run {
            let (name, expected) = (target.name.clone(), options.clone());
            let change = Change::edit(move |pod| {
                if let Some(why) = failed_precondition(&expected, pod) {
                    let resource = GroupResource { group: "", resource: "Pod", kind: "Pod" };
                    return Err(Error::conflict(&resource, &name, why));
                }
                let (reason, message) = ("EvictionByEvictionAPI", "Eviction API: evicting");
                let condition = json!({ "type": "DisruptionTarget", "status": "True", "reason": reason, "message": message });
                set_condition(pod, condition);
                Ok(())
            });
            let status = target.clone().with_subresource("status");
            let (marked, _) =
                without_admission(self.engine.update(&RequestContext::server(), &status, &change).boxed())
                    .await?;
            if !options.version.is_empty() {
                options.version = object::text(&marked, "metadata.resourceVersion").to_owned();
            }
        }
        self.engine.delete(ctx, target, &options).await.map(drop)
    }

    /// Takes one disruption from the pod's budget, unless the pod is exempt.
    async fn charge_budget(
        &self,
        target: &Target,
        ctx: &RequestContext,
        pod: &Stored,
        is_ready: bool,
    ) -> Result<Permit> {
        let resource =
            self.registry.get("policy", "v1", "poddisruptionbudgets").ok_or_else(Error::unknown_resource)?;
        let query = ListQuery::newest(Selector::new(resource, &target.namespace, "", "")?);
        let mut unreadable = Vec::new();
        let listed = self.engine.list_reporting_unreadable(resource, &query, &mut unreadable).await?;
        if let Some(key) = unreadable.first() {
            let why =
                format!("PodDisruptionBudget {key:?} cannot be read and may protect this pod; delete it");
            return Err(Error::internal(why));
        }
        let mut budgets = Vec::new();
        for stored in listed.objects {
            let budget: PodDisruptionBudget = skiff_kube::decode(stored.json()).map_err(Error::internal)?;
            // An absent or invalid selector matches no pod.
            let selector =
                budget.spec.as_ref().and_then(|spec| LabelSelector::new(spec.selector.as_ref()?).ok());
            if selector.is_some_and(|selector| selector.matches(|key| pod.label(key))) {
                budgets.push(budget);
            }
        }
        let name = match &budgets[..] {
            [] => return Ok(Permit::Final),
            [budget] if !is_ready && spares_unready_pods(budget) => return Ok(Permit::WhileUnchanged),
            [budget] => budget.name().to_owned(),
            _ => {
                let why = "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.";
                return Err(Error::new(500, "", why));
            }
        };
        let status = Target { resource: resource.clone(), name, ..target.clone() }.with_subresource("status");
        let pod = pod.name().to_owned();
        self.engine.update(ctx, &status, &Change::edit(move |budget| decrement(budget, &pod))).await?;
        Ok(Permit::Final)
    }
}

fn failed_precondition(options: &DeleteOptions, pod: &Value) -> Option<String> {
    let preconditions = [
        ("UID", &options.uid, "metadata.uid", "deleted and then recreated"),
        ("ResourceVersion", &options.version, "metadata.resourceVersion", "modified"),
    ];
    preconditions.iter().find_map(|(name, wanted, path, cause)| {
        let actual = object::text(pod, path);
        (!wanted.is_empty() && *wanted != actual).then(|| {
            format!(
                "the {name} in the precondition ({wanted}) does not match the {name} in record ({actual}). \
                 The object might have been {cause}"
            )
        })
    })
}

fn is_ready(pod: &Value) -> bool {
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

/// By default an unready pod costs no disruption as long as enough others are healthy.
fn spares_unready_pods(budget: &PodDisruptionBudget) -> bool {
    let policy = budget.spec.as_ref().and_then(|spec| spec.unhealthy_pod_eviction_policy.as_deref());
    let (healthy, desired) = budget.status.as_ref().map_or((0, 0), health);
    policy == Some("AlwaysAllow") || desired > 0 && healthy >= desired
}

/// `currentHealthy` and `desiredHealthy`.
fn health(status: &PodDisruptionBudgetStatus) -> (i32, i32) {
    (status.current_healthy.unwrap_or(0), status.desired_healthy.unwrap_or(0))
}

/// Records a pod's eviction in a budget's status, if the budget allows one.
fn decrement(budget: &mut Value, pod: &str) -> Result<()> {
    let mut status = budget["status"].clone();
    skiff_kube::repair(&mut status);
    let status = Option::<PodDisruptionBudgetStatus>::deserialize(status)
        .map_err(Error::internal)?
        .unwrap_or_default();
    let name = object::text(budget, "metadata.name");
    let forbidden = |why| Err(Error::forbidden_in("policy", "poddisruptionbudget", name, why));
    let refusal = |why: &str| {
        let message = format!("The disruption budget {name} {why}");
        Error::new(
            429,
            "TooManyRequests",
            "Cannot evict pod as it would violate the pod's disruption budget.",
        )
        .with_causes(&[Cause { reason: "DisruptionBudget", message, field: String::new() }])
    };
    let observed = status.observed_generation.unwrap_or(0);
    if observed < budget["metadata"]["generation"].as_i64().unwrap_or(0) {
        return Err(refusal("is still being processed by the server.").retry_after(PROCESSING_SECONDS));
    }
    let left = match status.disruptions_allowed.unwrap_or(0) {
        ..0 => return forbidden("pdb disruptions allowed is negative"),
        _ if status.disrupted_pods.as_ref().is_some_and(|pods| pods.len() > MAX_DISRUPTED_PODS) => {
            return forbidden(
                "DisruptedPods map too big - too many evictions not confirmed by PDB controller",
            );
        }
        0 => return Err(refusal(&why_exhausted(&status))),
        allowed => allowed - 1,
    };
    budget["status"]["disruptionsAllowed"] = left.into();
    budget["status"]["disruptedPods"][pod] = object::timestamp(object::now()).into();
    if left == 0 {
        let condition = json!({
            "type": "DisruptionAllowed", "status": "False", "reason": "InsufficientPods", "message": "",
            "observedGeneration": observed,
        });
        set_condition(budget, condition);
    }
    Ok(())
}

fn why_exhausted(status: &PodDisruptionBudgetStatus) -> String {
    let (refuses, (healthy, desired)) = ("does not allow evicting pods currently", health(status));
    let condition = conditions::find(&status.conditions, "DisruptionAllowed");
    match condition.filter(|condition| condition.status == "False" && !condition.message.is_empty()) {
        Some(failed) if failed.reason == "SyncFailed" => {
            format!("{refuses} because it failed sync: {}", failed.message)
        }
        _ if healthy <= desired => format!("needs {desired} healthy pods and has {healthy} currently"),
        Some(condition) => format!("{refuses} ({}): {}", condition.reason, condition.message),
        None => refuses.to_owned(),
    }
}
