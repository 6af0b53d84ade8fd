//! The `pods/binding` subresource, by which a scheduler assigns a pod to a node.
//!
//! Upstream: `BindingREST` in `pkg/registry/core/pod/storage`.

use serde_json::{Value, json};

use crate::engine::Change;
use crate::error::{Cause, Error, Result};
use crate::object;
use crate::request::{RequestContext, Target};
use crate::server::ApiServer;

impl ApiServer {
    /// Admits a Binding and sets the pod's `spec.nodeName`.
    pub(crate) async fn bind(&self, target: &Target, ctx: &RequestContext, binding: &Value) -> Result<Value> {
        let mut binding = binding.clone();
        self.engine.admit_request(ctx, target, &mut binding).await?;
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
                return refuse("the UID in the binding does not match the pod's UID".to_owned());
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
        self.engine.update(ctx, target, &change).await?;
        Ok(json!({ "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201 }))
    }
}
