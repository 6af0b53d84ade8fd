//! An object as the checkpoint has it: without the fields that change although nothing does that a node acts on.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use serde_json::Value;
use serde_json::value::RawValue;
use skiff_kube::checkpoint::RESOURCE_VERSION;

use super::key::Key;

/// JSON without a resourceVersion.
pub(super) type Json = Arc<RawValue>;

/// An object from a server.
pub(super) struct Received {
    /// `NAMESPACE/NAME`.
    pub(super) name: String,
    pub(super) revision: u64,
    pub(super) json: Json,
}

fn retain(object: Option<&mut Value>, keep: impl Fn(&str) -> bool) {
    if let Some(Value::Object(fields)) = object {
        fields.retain(|name, _| keep(name));
    }
}

fn items<'a>(object: &'a mut Value, pointer: &str) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    object.pointer_mut(pointer).and_then(Value::as_array_mut).into_iter().flatten()
}

impl Received {
    pub(super) fn parse(json: &[u8], key: &Key, own_pods: &Key) -> serde_json::Result<Received> {
        let mut object: Value = serde_json::from_slice(json)?;
        let text = |field: &str| object["metadata"][field].as_str().unwrap_or_default();
        let (name, revision) =
            (format!("{}/{}", text("namespace"), text("name")), text("resourceVersion").parse().unwrap_or(0));
        retain(Some(&mut object), |field| !["apiVersion", "kind"].contains(&field));
        retain(object.get_mut("metadata"), |field| !["resourceVersion", "managedFields"].contains(&field));
        match key.target.resource.as_str() {
            "nodes" => {
                retain(object.get_mut("status"), |field| field != "images");
                items(&mut object, "/status/conditions")
                    .for_each(|item| retain(Some(item), |field| field != "lastHeartbeatTime"));
            }
            "pods" if key != own_pods => strip_peer(&mut object),
            _ => {}
        }
        Ok(Received { name, revision, json: serde_json::value::to_raw_value(&object)?.into() })
    }
}

/// Leaves what NetworkPolicies read. The environment of other nodes' pods does not belong on this disk.
fn strip_peer(pod: &mut Value) {
    retain(pod.pointer_mut("/metadata/annotations"), |name| name == "kubernetes.io/config.mirror");
    retain(pod.get_mut("status"), |field| ["phase", "podIP", "podIPs"].contains(&field));
    retain(pod.get_mut("spec"), |field| {
        ["nodeName", "hostNetwork", "containers", "initContainers"].contains(&field)
    });
    for list in ["/spec/containers", "/spec/initContainers"] {
        items(pod, list)
            .for_each(|item| retain(Some(item), |field| ["name", "ports", "restartPolicy"].contains(&field)));
    }
}

/// Adds a resourceVersion that no server has, so that informers replace the object once a server lists it.
pub(super) fn versioned(json: &[u8]) -> Option<String> {
    let (mut object, mut hasher) = (serde_json::from_slice::<Value>(json).ok()?, DefaultHasher::new());
    json.hash(&mut hasher);
    let version = format!("{RESOURCE_VERSION}-{:x}", hasher.finish());
    object.get_mut("metadata")?.as_object_mut()?.insert("resourceVersion".to_owned(), version.into());
    Some(object.to_string())
}
