//! Bodies that are answered and not kept: reviews, and what is done to pods and accounts.

use serde_json::{Value, json};

use crate::auth::{Bound, Question, TokenRequest, User};
use crate::engine::{Change, DeleteOptions, ListQuery, Target, Writer};
use crate::error::{Cause, Error, Result};
use crate::object;
use crate::resource::{Part, Subresource};
use crate::selector::{LabelSelector, Selector};
use crate::server::ApiServer;

/// How long a token counts where nothing is said.
const TOKEN_SECONDS: i64 = 60 * 60;

impl ApiServer {
    /// Answers a body.
    pub(super) async fn special(&self, target: &Target, writer: &Writer, mut object: Value) -> Result<Value> {
        match target.part.as_ref().map(|part| part.part) {
            Some(Part::Token) => return self.token(target, writer, object).await,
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
            "SelfSubjectAccessReview" => self.review_access(user, &object).await?,
            "SelfSubjectRulesReview" => self.review_rules(user, &object).await?,
            "SubjectAccessReview" | "LocalSubjectAccessReview" => {
                let texts = |path| {
                    let list = object::at(&object, path).and_then(Value::as_array).into_iter().flatten();
                    list.filter_map(Value::as_str).map(str::to_owned).collect::<Vec<_>>()
                };
                let user = User {
                    name: object::text(&object, "spec.user").to_owned(),
                    groups: texts("spec.groups"),
                    ..User::default()
                };
                if user.name.is_empty() && user.groups.is_empty() {
                    let cause = Cause::invalid(
                        "spec.user",
                        &"".into(),
                        "at least one of user or group must be specified",
                    );
                    return Err(Error::invalid(&target.resource, "", &[cause]));
                }
                self.review_access(&user, &object).await?
            }
            _ => return Err(Error::method_not_allowed()),
        };
        Ok(object)
    }

    async fn review_token(&self, review: &Value) -> Result<Value> {
        let audiences = object::at(review, "spec.audiences").and_then(Value::as_array).into_iter().flatten();
        let audiences: Vec<String> = audiences.filter_map(Value::as_str).map(str::to_owned).collect();
        let token = object::text(review, "spec.token");
        match self.authenticator.by_token(&self.engine, token, &audiences).await? {
            Some(user) => {
                let audiences =
                    if audiences.is_empty() { vec![self.tokens.issuer().to_owned()] } else { audiences };
                Ok(json!({ "authenticated": true, "user": user.info(), "audiences": audiences }))
            }
            None => Ok(json!({ "user": {}, "error": "the token does not count" })),
        }
    }

    async fn review_access(&self, user: &User, review: &Value) -> Result<Value> {
        let part = |path: &str, field: &str| {
            object::at(review, path).map_or("", |attributes| object::text(attributes, field)).to_owned()
        };
        let (of_resource, of_path) = ("spec.resourceAttributes", "spec.nonResourceAttributes");
        let is_path = object::at(review, of_path).is_some_and(Value::is_object);
        if is_path == object::at(review, of_resource).is_some_and(Value::is_object) {
            let why = "exactly one of nonResourceAttributes or resourceAttributes must be specified";
            return Err(Error::bad_request(why));
        }
        let verb = part(if is_path { of_path } else { of_resource }, "verb");
        let question = Question {
            user,
            verb: &verb,
            group: &part(of_resource, "group"),
            resource: &part(of_resource, "resource"),
            subresource: &part(of_resource, "subresource"),
            namespace: &part(of_resource, "namespace"),
            name: &part(of_resource, "name"),
            path: &part(of_path, "path"),
            selector: "",
        };
        let allowed = self.authorizer.allows(&question).await?;
        Ok(json!({ "allowed": allowed }))
    }

    async fn review_rules(&self, user: &User, review: &Value) -> Result<Value> {
        let rules = self.authorizer.rules_of(user, object::text(review, "spec.namespace")).await?;
        let (mut resources, mut paths) = (Vec::new(), Vec::new());
        if user.is_master() {
            resources.push(json!({ "verbs": ["*"], "apiGroups": ["*"], "resources": ["*"] }));
            paths.push(json!({ "verbs": ["*"], "nonResourceURLs": ["*"] }));
        }
        for rule in rules {
            if !rule.resources.is_empty() {
                let mut told =
                    json!({ "verbs": rule.verbs, "apiGroups": rule.groups, "resources": rule.resources });
                if !rule.names.is_empty() {
                    told["resourceNames"] = json!(rule.names);
                }
                resources.push(told);
            }
            if !rule.paths.is_empty() {
                paths.push(json!({ "verbs": rule.verbs, "nonResourceURLs": rule.paths }));
            }
        }
        Ok(json!({ "resourceRules": resources, "nonResourceRules": paths, "incomplete": false }))
    }

    /// A token for a service account.
    async fn token(&self, target: &Target, writer: &Writer, mut request: Value) -> Result<Value> {
        let whole = Target { part: None, ..target.clone() };
        let account = self.engine.get(&whole, false).await?.value()?;
        let uid = |object: &Value| object::text(object, "metadata.uid").to_owned();
        let seconds =
            object::at(&request, "spec.expirationSeconds").and_then(Value::as_i64).unwrap_or(TOKEN_SECONDS);
        if seconds < crate::auth::MIN_SECONDS {
            let cause = Cause::invalid(
                "spec.expirationSeconds",
                &seconds.into(),
                "may not specify a duration less than 10 minutes",
            );
            return Err(Error::invalid_kind("authentication.k8s.io", "TokenRequest", &target.name, &[cause]));
        }
        let audiences =
            object::at(&request, "spec.audiences").and_then(Value::as_array).into_iter().flatten();
        let mut wanted = TokenRequest {
            namespace: target.namespace.clone(),
            account: Bound { name: target.name.clone(), uid: uid(&account) },
            pod: None,
            node: None,
            secret: None,
            audiences: audiences.filter_map(Value::as_str).map(str::to_owned).collect(),
            seconds,
        };
        // The node of the pod that it is bound to.
        let mut on = String::new();
        if let Some(bound) = object::at(&request, "spec.boundObjectRef").filter(|bound| bound.is_object()) {
            let (plural, name) = match object::text(bound, "kind") {
                "Pod" => ("pods", object::text(bound, "name")),
                "Secret" => ("secrets", object::text(bound, "name")),
                other => {
                    return Err(Error::bad_request(format!("cannot bind token to object of type {other}")));
                }
            };
            let resource = self.registry.get("", "v1", plural).ok_or_else(Error::unknown_resource)?;
            let of =
                Target { resource: resource.clone(), name: name.to_owned(), part: None, ..target.clone() };
            let found = self.engine.get(&of, false).await?.value()?;
            let given = object::text(bound, "uid");
            if !given.is_empty() && given != uid(&found) {
                let why = format!(
                    "the UID in the bound object reference ({given}) does not match the UID in record ({})",
                    uid(&found)
                );
                return Err(Error::conflict(resource, name, why));
            }
            let own = object::text(&found, "spec.serviceAccountName");
            if plural == "pods" && own != target.name {
                return Err(Error::bad_request(format!(
                    "cannot bind token for serviceaccount {:?} to pod running with different serviceaccount name.",
                    target.name
                )));
            }
            let bound = Some(Bound { name: name.to_owned(), uid: uid(&found) });
            if plural == "pods" {
                wanted.pod = bound
            } else {
                wanted.secret = bound
            }
            on = object::text(&found, "spec.nodeName").to_owned();
        }
        if writer.user.node().is_some_and(|node| node != on) {
            let why = "a node gets tokens that are bound to its own pods alone";
            return Err(Error::forbidden(&target.resource, &target.name, why));
        }
        if !on.is_empty() {
            let nodes = self.registry.get("", "v1", "nodes").ok_or_else(Error::unknown_resource)?;
            // A pod may name a node that is not registered; its token then has the name alone.
            let uid = match self.engine.get(&Target::new(nodes, "", &on), true).await {
                Err(error) if error.code() == 404 => String::new(),
                node => uid(&node?.value()?),
            };
            wanted.node = Some(Bound { name: on, uid });
        }
        let (token, end) = self.tokens.make(&wanted).map_err(Error::internal)?;
        request["metadata"]["name"] = target.name.clone().into();
        request["metadata"]["namespace"] = target.namespace.clone().into();
        request["spec"]["expirationSeconds"] = seconds.into();
        if wanted.audiences.is_empty() {
            request["spec"]["audiences"] = json!([self.tokens.issuer()]);
        }
        request["status"] = json!({ "token": token, "expirationTimestamp": object::timestamp(end) });
        Ok(request)
    }

    /// Gives a pod to a node.
    pub(crate) async fn bind(&self, target: &Target, writer: &Writer, binding: &Value) -> Result<Value> {
        let node = object::text(binding, "target.name").to_owned();
        let uid = object::text(binding, "metadata.uid").to_owned();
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
        self.engine.delete(writer, &whole, &options).await?;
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
        for budget in self.engine.list(budgets, &query).await?.objects {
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
