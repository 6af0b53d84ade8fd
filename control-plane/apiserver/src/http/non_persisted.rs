//! Bodies that are answered and not kept: reviews, and what is done to pods and accounts.

use serde_json::{Value, json};

use crate::admission::NodeRestriction;
use crate::engine::{Change, DeleteOptions, ListQuery};
use crate::error::{Cause, Error, Result};
use crate::labels::LabelSelector;
use crate::object;
use crate::request::{Target, Writer};
use crate::resource::{Part, Subresource};
use crate::selector::Selector;
use crate::server::ApiServer;

impl ApiServer {
    /// Answers a body.
    pub(super) async fn special(&self, target: &Target, writer: &Writer, mut object: Value) -> Result<Value> {
        // `bind` admits a binding, since the scheduler calls it too; reviews are not admitted.
        if target.part.as_ref().is_some_and(|part| part.part != Part::Binding) {
            self.engine.admit_request(writer, target, &mut object).await?;
        }
        match target.part.as_ref().map(|part| part.part) {
            Some(Part::Token) => {
                NodeRestriction::admit_token_request(
                    &self.engine,
                    &self.registry,
                    &self.authorizer,
                    &writer.user,
                    target,
                    &object,
                )
                .await?;
                return self.token(target, writer, object).await;
            }
            Some(Part::Binding | Part::Eviction)
                if ![target.name.as_str(), ""].contains(&object::text(&object, "metadata.name")) =>
            {
                let kind = &target.schema()?.gvk.kind;
                return Err(Error::bad_request(format!("name in URL does not match name in {kind} object")));
            }
            Some(Part::Binding) => return self.bind(target, writer, &object).await,
            Some(Part::Eviction) => return self.evict(target, writer, &object).await,
            Some(_) => return Err(Error::method_not_allowed()),
            None => {}
        }
        let (user, kind) = (&writer.user, target.resource.kind.as_str());
        object["status"] = match kind {
            "Binding" => {
                let pods = self.registry.get("", "v1", "pods").ok_or_else(Error::unknown_resource)?;
                let part = pods.subresource("binding").cloned();
                let name = object::text(&object, "metadata.name").to_owned();
                let pod = Target { resource: pods.clone(), name, part, ..target.clone() };
                return self.bind(&pod, writer, &object).await;
            }
            "SelfSubjectReview" => json!({ "userInfo": user.info() }),
            "TokenReview" => self.review_token(&object).await?,
            "SelfSubjectRulesReview" => self.review_rules(user, &object).await?,
            "SelfSubjectAccessReview" | "SubjectAccessReview" | "LocalSubjectAccessReview" => {
                self.review_access(target, user, &mut object).await?
            }
            _ => return Err(Error::method_not_allowed()),
        };
        Ok(object)
    }

    /// Gives a pod to a node.
    pub(crate) async fn bind(&self, target: &Target, writer: &Writer, binding: &Value) -> Result<Value> {
        let mut binding = binding.clone();
        self.engine.admit_request(writer, target, &mut binding).await?;
        let node = object::text(&binding, "target.name").to_owned();
        let uid = object::text(&binding, "metadata.uid").to_owned();
        if node.is_empty() {
            let cause = Cause::required("target.name", "");
            return Err(Error::invalid_kind("", "Binding", &target.name, &[cause]));
        }
        let resource = target.resource.clone();
        let change = Change::edit(move |pod| {
            let name = object::text(pod, "metadata.name").to_owned();
            let refuse = |why: String| Err(Error::conflict(&resource, &name, why));
            if !uid.is_empty() && uid != object::text(pod, "metadata.uid") {
                return refuse("the UID in the binding is not that of the pod".to_owned());
            }
            if object::at(pod, "metadata.deletionTimestamp").is_some() {
                return refuse(format!("pod {name} is being deleted, cannot be assigned to a host"));
            }
            let now = object::text(pod, "spec.nodeName");
            if !now.is_empty() {
                return refuse(format!("pod {name} is already assigned to node {now:?}"));
            }
            pod["spec"]["nodeName"] = node.clone().into();
            for field in ["labels", "annotations"] {
                for (key, value) in binding["metadata"][field].as_object().into_iter().flatten() {
                    pod["metadata"][field][key] = value.clone();
                }
            }
            let time = object::timestamp(object::now());
            let scheduled = json!({ "type": "PodScheduled", "status": "True", "lastProbeTime": null, "lastTransitionTime": time });
            let conditions = &mut pod["status"]["conditions"];
            match conditions.as_array_mut() {
                Some(conditions) => {
                    conditions.retain(|condition| condition["type"] != "PodScheduled");
                    conditions.push(scheduled);
                }
                None => *conditions = json!([scheduled]),
            }
            Ok(())
        });
        self.engine.update(writer, target, &change).await?;
        Ok(json!({ "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201 }))
    }

    /// Deletes a pod, if its disruption budget allows it.
    async fn evict(&self, target: &Target, writer: &Writer, eviction: &Value) -> Result<Value> {
        let options = eviction.get("deleteOptions").cloned().unwrap_or_else(|| json!({}));
        // `kubectl drain` says so here, not in the query.
        let dry = DeleteOptions::is_dry(&options).then(|| writer.dry());
        let writer = dry.as_ref().unwrap_or(writer);
        let whole = Target { part: None, ..target.clone() };
        let pod = self.engine.get(&whole, false).await?;
        let (mut options, value) = (DeleteOptions::from_object(&options)?, pod.value()?);
        if let Some(node) = writer.user.node().filter(|node| *node != object::text(&value, "spec.nodeName")) {
            let why = format!("node {node} can only evict pods with spec.nodeName set to itself");
            return Err(Error::forbidden(&target.resource, &target.name, why));
        }
        let is_over = matches!(object::text(&value, "status.phase"), "Succeeded" | "Failed" | "Pending");
        if !is_over && !pod.is_deleting() {
            self.spend_budget(target, writer, &pod).await?;
        }
        if !writer.dry_run {
            let marked = self.mark_disrupted(&whole, &options).await?;
            if !options.version.is_empty() {
                options.version = object::text(&marked, "metadata.resourceVersion").to_owned();
            }
        }
        self.engine.delete(writer, target, &options).await?;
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
        let status = pod.clone().below("status");
        Ok(self.engine.update(&Writer::server(), &status, &Change::Strategic(patch)).await?.0)
    }

    async fn spend_budget(
        &self,
        target: &Target,
        writer: &Writer,
        pod: &crate::storage::Stored,
    ) -> Result<()> {
        let budgets =
            self.registry.get("policy", "v1", "poddisruptionbudgets").ok_or_else(Error::unknown_resource)?;
        let query = ListQuery::newest(Selector::new(budgets, &target.namespace, "", "")?);
        let mut names = Vec::new();
        let mut unreadable = Vec::new();
        let listed = self.engine.list_noting(budgets, &query, &mut unreadable).await?;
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
        let part = Some(Subresource { name: "status", part: Part::Status });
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
            // A pod that serves nobody is missed by nobody, as long as enough others serve.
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
        self.engine.update(writer, &budget, &change).await.map(drop)
    }
}

fn is_ready(pod: &Value) -> bool {
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}
