//! The fields that the server sets on create and update.
//!
//! Upstream: `PrepareForCreate` and `PrepareForUpdate` in `pkg/registry`.

use serde_json::{Map, Value, json};

use crate::object;

/// Adds the finalizer that holds a Namespace until its content is deleted.
pub(super) fn namespace(namespace: &mut Value) {
    namespace["status"] = json!({ "phase": "Active" });
    let kubernetes = json!("kubernetes");
    let finalizers = &mut namespace["spec"]["finalizers"];
    match finalizers.as_array_mut() {
        Some(list) if list.contains(&kubernetes) => {}
        Some(list) => list.push(kubernetes),
        None => *finalizers = json!([kubernetes]),
    }
}

/// A new PersistentVolume or claim is Pending until it is bound.
pub(super) fn pending(volume: &mut Value) {
    volume["status"] = json!({ "phase": "Pending" });
}

/// A new pod is Pending, with the QoS class of its requests and limits.
pub(super) fn pod(pod: &mut Value) {
    pod["status"] = json!({ "phase": "Pending", "qosClass": qos_class(pod) });
}

/// The QoS class is immutable.
pub(super) fn pod_update(new: &mut Value, old: &Value) {
    if let (Some(status), Some(class)) = (new.get_mut("status"), object::at(old, "status.qosClass"))
        && status.is_object()
    {
        status["qosClass"] = class.clone();
    }
}

/// The status subresource cannot change a pod's ownerReferences: its node could have it garbage collected, or
/// adopted by a controller.
pub(super) fn pod_status(new: &mut Value, old: &Value) {
    // Without metadata there is nothing to keep.
    let _ = object::set(new, "ownerReferences", object::at(old, "metadata.ownerReferences").cloned());
}

/// The QoS class: `Guaranteed` if every container's CPU and memory requests equal its limits, `BestEffort` if none
/// has any.
pub(crate) fn qos_class(pod: &Value) -> &'static str {
    let lists = ["spec.containers", "spec.initContainers"];
    let containers = lists.iter().filter_map(|path| object::at(pod, path)?.as_array()).flatten();
    let (mut some, mut guaranteed) = (false, true);
    for container in containers {
        for resource in ["cpu", "memory"] {
            let amount =
                |part: &str| container.get("resources")?.get(part)?.get(resource).filter(|v| !is_zero(v));
            let (request, limit) = (amount("requests"), amount("limits"));
            some |= request.is_some() || limit.is_some();
            guaranteed &= limit.is_some() && request.is_none_or(|request| Some(request) == limit);
        }
    }
    match (some, guaranteed) {
        (false, _) => "BestEffort",
        (true, true) => "Guaranteed",
        (true, false) => "Burstable",
    }
}

fn is_zero(amount: &Value) -> bool {
    amount == "0" || amount == 0
}

/// Merges `stringData`, which is write-only, into `data`.
pub(super) fn secret(secret: &mut Value) {
    use base64::Engine;
    let Some(fields) = secret.as_object_mut() else { return };
    let Some(Value::Object(texts)) = fields.shift_remove("stringData") else { return };
    let data = fields.entry("data").or_insert_with(|| Map::new().into());
    if data.is_null() {
        *data = Map::new().into();
    }
    for (key, text) in texts {
        let text = text.as_str().unwrap_or_default();
        data[key] = base64::engine::general_purpose::STANDARD.encode(text).into();
    }
}

/// Generates a Job's selector from its UID, unless `manualSelector` is set.
pub(super) fn job(job: &mut Value) {
    if object::flag(job, "spec.manualSelector") {
        return;
    }
    let (name, uid) = (job["metadata"]["name"].clone(), job["metadata"]["uid"].clone());
    job["spec"]["selector"] = json!({ "matchLabels": { "batch.kubernetes.io/controller-uid": uid } });
    let template = &mut job["spec"]["template"]["metadata"]["labels"];
    for (key, value) in [
        ("batch.kubernetes.io/controller-uid", &uid),
        ("batch.kubernetes.io/job-name", &name),
        ("controller-uid", &uid),
        ("job-name", &name),
    ] {
        template[key] = value.clone();
    }
    // A Job's labels default to those of its pods.
    let labels = template.clone();
    let own = &mut job["metadata"]["labels"];
    if own.as_object().is_none_or(Map::is_empty) {
        *own = labels;
    }
}
