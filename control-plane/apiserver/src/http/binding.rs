//! The `pods/binding` subresource, by which a scheduler assigns a pod to a node.
//!
//! Upstream: `BindingREST` in `pkg/registry/core/pod/storage`.

use serde_json::{Value, json};
use skiff_apimachinery::field::ErrorList;
use skiff_status::GroupResource;

use crate::engine::Change;
use crate::error::{Error, Result};
use crate::object;
use crate::request::{RequestContext, Target};
use crate::server::ApiServer;

/// What a refused binding is a conflict on.
const BINDING: GroupResource<'static> =
    GroupResource { group: "", resource: "pods/binding", kind: "Binding" };

impl ApiServer {
    /// Admits a Binding and sets the pod's `spec.nodeName`.
    pub(crate) async fn bind(&self, target: &Target, ctx: &RequestContext, binding: &Value) -> Result<Value> {
        let mut binding = binding.clone();
        self.engine.admit_request(ctx, target, &mut binding).await?;
        validate(&binding)?;
        let (resource, name) = (target.resource.clone(), target.name.clone());
        let change = Change::edit(move |pod| {
            if let Some(why) = failed_precondition(&binding, pod) {
                return Err(Error::conflict(&resource, &name, why));
            }
            if let Some(why) = obstacle(pod) {
                return Err(Error::conflict(&BINDING, &name, format!("pod {name} {why}")));
            }
            assign(&binding, pod);
            Ok(())
        });
        self.engine.update(ctx, target, &change).await?;
        Ok(created())
    }
}

/// Upstream returns these errors without a Status, which makes them a 500.
fn validate(binding: &Value) -> Result<()> {
    let (mut errors, kind) = (ErrorList::default(), object::text(binding, "target.kind"));
    if !matches!(kind, "" | "Node") {
        errors.not_supported("target.kind", kind, &["Node", "<empty>"]);
    }
    if object::text(binding, "target.name").is_empty() {
        errors.required("target.name", "");
    }
    match &errors.iter().map(ToString::to_string).collect::<Vec<_>>()[..] {
        [] => Ok(()),
        [one] => Err(Error::new(500, "", one)),
        many => Err(Error::new(500, "", format!("[{}]", many.join(", ")))),
    }
}

/// A Binding's UID and resourceVersion are preconditions on the pod.
fn failed_precondition(binding: &Value, pod: &Value) -> Option<String> {
    [("UID", "metadata.uid"), ("ResourceVersion", "metadata.resourceVersion")].iter().find_map(
        |(name, path)| {
            let (wanted, actual) = (object::text(binding, path), object::text(pod, path));
            (!wanted.is_empty() && wanted != actual).then(|| {
                format!(
                    "Precondition failed: {name} in precondition: {wanted}, {name} in object meta: {actual}"
                )
            })
        },
    )
}

/// Why a pod cannot be bound.
fn obstacle(pod: &Value) -> Option<String> {
    let node = object::text(pod, "spec.nodeName");
    if object::at(pod, "metadata.deletionTimestamp").is_some() {
        Some("is being deleted, cannot be assigned to a host".to_owned())
    } else if !node.is_empty() {
        Some(format!("is already assigned to node {node:?}"))
    } else {
        pod["spec"]["schedulingGates"].get(0).map(|_| "has non-empty .spec.schedulingGates".to_owned())
    }
}

fn assign(binding: &Value, pod: &mut Value) {
    pod["spec"]["nodeName"] = binding["target"]["name"].clone();
    for field in ["labels", "annotations"] {
        for (key, value) in binding["metadata"][field].as_object().into_iter().flatten() {
            pod["metadata"][field][key] = value.clone();
        }
    }
    if let Some(status) = pod["status"].as_object_mut() {
        status.shift_remove("nominatedNodeName");
    }
    set_condition(pod, json!({ "type": "PodScheduled", "status": "True" }));
}

/// Adds or replaces a condition in an object's status. Its `lastTransitionTime` changes only with its `status`.
pub(super) fn set_condition(object: &mut Value, mut condition: Value) {
    let list = &mut object["status"]["conditions"];
    let mut conditions = list.as_array_mut().map(std::mem::take).unwrap_or_default();
    condition["lastTransitionTime"] = object::timestamp(object::now()).into();
    match conditions.iter_mut().find(|old| old["type"] == condition["type"]) {
        None => conditions.push(condition),
        Some(old) => {
            if old["status"] == condition["status"] {
                condition["lastTransitionTime"] = old["lastTransitionTime"].take();
            }
            *old = condition;
        }
    }
    *list = conditions.into();
}

/// The response to a Binding or an Eviction.
pub(super) fn created() -> Value {
    json!({ "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201 })
}
