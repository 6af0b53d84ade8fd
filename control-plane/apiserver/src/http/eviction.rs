//! The `pods/eviction` subresource: deletes a pod within its PodDisruptionBudget.
//!
//! Upstream: `EvictionREST` in `pkg/registry/core/pod/storage`.

use serde_json::{Value, json};

use crate::engine::{Change, DeleteOptions, ListQuery};
use crate::error::{Cause, Error, Result};
use crate::labels::LabelSelector;
use crate::object;
use crate::request::{RequestContext, Target};
use crate::resource::{Subresource, SubresourceKind};
use crate::selector::Selector;
use crate::server::ApiServer;

impl ApiServer {
    /// Deletes a pod, if its disruption budget allows it.
    pub(super) async fn evict(
        &self,
        target: &Target,
        ctx: &RequestContext,
        eviction: &Value,
    ) -> Result<Value> {
        let options = eviction.get("deleteOptions").cloned().unwrap_or_else(|| json!({}));
        // `kubectl drain` sets dryRun here, not in the query.
        let dry = DeleteOptions::is_dry(&options).then(|| ctx.dry());
        let ctx = dry.as_ref().unwrap_or(ctx);
        let whole = Target { part: None, ..target.clone() };
        let pod = self.engine.get(&whole, false).await?;
        let (mut options, value) = (DeleteOptions::from_object(&options)?, pod.value()?);
        if let Some(node) = ctx.user.node().filter(|node| *node != object::text(&value, "spec.nodeName")) {
            let why = format!("node {node} can only evict pods with spec.nodeName set to itself");
            return Err(Error::forbidden(&target.resource, &target.name, why));
        }
        let is_over = matches!(object::text(&value, "status.phase"), "Succeeded" | "Failed" | "Pending");
        if !is_over && !pod.is_deleting() {
            self.check_and_decrement_budget(target, ctx, &pod).await?;
        }
        if !ctx.dry_run {
            let marked = self.mark_disrupted(&whole, &options).await?;
            if !options.version.is_empty() {
                options.version = object::text(&marked, "metadata.resourceVersion").to_owned();
            }
        }
        self.engine.delete(ctx, target, &options).await?;
        Ok(json!({ "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201 }))
    }

    /// Adds the `DisruptionTarget` condition, by which a Job's pod failure policy knows an eviction.
    async fn mark_disrupted(&self, pod: &Target, options: &DeleteOptions) -> Result<Value> {
        let condition = json!({
            "type": "DisruptionTarget",
            "status": "True",
            "reason": "EvictionByEvictionAPI",
            "message": "Eviction API: evicting",
            "lastTransitionTime": object::timestamp(object::now()),
        });
        let patch = json!({
            "metadata": { "uid": options.uid, "resourceVersion": options.version },
            "status": { "conditions": [condition] },
        });
        let status = pod.clone().with_subresource("status");
        Ok(self.engine.update(&RequestContext::server(), &status, &Change::Strategic(patch)).await?.0)
    }

    async fn check_and_decrement_budget(
        &self,
        target: &Target,
        ctx: &RequestContext,
        pod: &crate::storage::Stored,
    ) -> Result<()> {
        let budgets =
            self.registry.get("policy", "v1", "poddisruptionbudgets").ok_or_else(Error::unknown_resource)?;
        let query = ListQuery::newest(Selector::new(budgets, &target.namespace, "", "")?);
        let mut names = Vec::new();
        let mut unreadable = Vec::new();
        let listed = self.engine.list_reporting_unreadable(budgets, &query, &mut unreadable).await?;
        if let Some(key) = unreadable.first() {
            let why =
                format!("PodDisruptionBudget {key:?} cannot be read and may protect this pod; delete it");
            return Err(Error::internal(why));
        }
        for budget in listed.objects {
            let value = budget.value()?;
            let selector = LabelSelector::from_object(value["spec"].get("selector").unwrap_or(&Value::Null))?;
            if selector.matches(|key| pod.label(key)) {
                names.push(budget.name().to_owned());
            }
        }
        let name = match names.as_slice() {
            [] => return Ok(()),
            [name] => name.clone(),
            _ => {
                return Err(Error::internal(
                    "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.",
                ));
            }
        };
        let part = Some(Subresource { name: "status", part: SubresourceKind::Status });
        let budget = Target { resource: budgets.clone(), name: name.clone(), part, ..target.clone() };
        let victim = pod.name().to_owned();
        let serves = is_ready(&pod.value()?);
        let change = Change::edit(move |budget| {
            let count = |field: &str| budget["status"][field].as_i64().unwrap_or(0);
            let (allowed, wanted, healthy) =
                (count("disruptionsAllowed"), count("desiredHealthy"), count("currentHealthy"));
            let refuse = |message: String| {
                let cause = Cause { reason: "DisruptionBudget", message, field: String::new() };
                let why = "Cannot evict pod as it would violate the pod's disruption budget.";
                Err(Error::new(429, "TooManyRequests", why).with_causes(&[cause]))
            };
            // An unready pod may be evicted without using the budget, as long as enough others are healthy.
            let always = object::text(budget, "spec.unhealthyPodEvictionPolicy") == "AlwaysAllow";
            if !serves && (always || wanted > 0 && healthy >= wanted) {
                return Ok(());
            }
            if count("observedGeneration") < budget["metadata"]["generation"].as_i64().unwrap_or(0) {
                return refuse(format!(
                    "The disruption budget {name} is still being processed by the server."
                ));
            }
            if allowed <= 0 {
                return refuse(format!(
                    "The disruption budget {name} needs {wanted} healthy pods and has {healthy} currently"
                ));
            }
            budget["status"]["disruptionsAllowed"] = (allowed - 1).into();
            budget["status"]["disruptedPods"][&victim] = object::timestamp(object::now()).into();
            Ok(())
        });
        self.engine.update(ctx, &budget, &change).await.map(drop)
    }
}

fn is_ready(pod: &Value) -> bool {
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}
