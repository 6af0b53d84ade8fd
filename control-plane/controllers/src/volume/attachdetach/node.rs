//! What a Node says about volumes, and the updates of its `status.volumesAttached`.
//!
//! Upstream: `attachdetach/statusupdater` and `processVolumesInUse`.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::IgnoredAny;
use skiff_kube::core::{AttachedVolume, Node, Taint};
use skiff_kube::{Cached, Error};

use super::state::VolumeId;

/// The kubelet leaves attaching and detaching to this controller.
const CONTROLLER_MANAGED: &str = "volumes.kubernetes.io/controller-managed-attach-detach";
/// The taint with which an administrator declares that the node is shut down.
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

#[derive(Default)]
pub(super) struct NodeState {
    pub(super) is_managed: bool,
    pub(super) is_ready: bool,
    pub(super) is_out_of_service: bool,
    pub(super) attached: Vec<VolumeId>,
    pub(super) in_use: Vec<VolumeId>,
}

/// The fields of a Node that its state is made of.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Fields {
    metadata: Metadata,
    spec: Spec,
    status: Status,
}

#[derive(Default, Deserialize)]
struct Metadata {
    annotations: Option<BTreeMap<String, IgnoredAny>>,
}

#[derive(Default, Deserialize)]
struct Spec {
    taints: Option<Vec<Taint>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Status {
    conditions: Option<Vec<Condition>>,
    volumes_attached: Option<Vec<AttachedVolume>>,
    volumes_in_use: Option<Vec<String>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Condition {
    r#type: String,
    status: String,
}

impl NodeState {
    pub(super) fn of(node: &Cached<Node>) -> Result<NodeState, Error> {
        let Fields { metadata, spec, status } = node.project()?;
        let mut conditions = status.conditions.iter().flatten();
        let attached = status.volumes_attached.iter().flatten();
        Ok(NodeState {
            is_managed: metadata.annotations.is_some_and(|all| all.contains_key(CONTROLLER_MANAGED)),
            is_ready: conditions.any(|condition| condition.r#type == "Ready" && condition.status == "True"),
            is_out_of_service: spec.taints.iter().flatten().any(|taint| taint.key == OUT_OF_SERVICE),
            attached: attached.filter_map(|volume| VolumeId::parse(&volume.name)).collect(),
            in_use: status.volumes_in_use.iter().flatten().filter_map(|name| VolumeId::parse(name)).collect(),
        })
    }

    /// The volumes that a change from this state to another concerns.
    pub(super) fn affected_volumes(&self, new: &NodeState) -> Vec<VolumeId> {
        let flags = |node: &NodeState| (node.is_managed, node.is_ready, node.is_out_of_service);
        let concerns_all = flags(self) != flags(new);
        let mut ids = Vec::new();
        for (old, new) in [(&self.attached, &new.attached), (&self.in_use, &new.in_use)] {
            let changed = |id: &&VolumeId| concerns_all || old.contains(id) != new.contains(id);
            ids.extend(old.iter().chain(new).filter(changed).cloned());
        }
        ids
    }
}

pub(super) fn is_in_use(node: &Node, id: &VolumeId) -> bool {
    let in_use = node.status.as_ref().and_then(|status| status.volumes_in_use.as_ref());
    in_use.is_some_and(|names| names.contains(&id.unique_name()))
}

/// Adds a volume to a node's `status.volumesAttached`, or removes it.
pub(super) fn set_attached(node: &mut Node, id: &VolumeId, is_attached: bool) {
    let (name, list) = (id.unique_name(), &mut node.status.get_or_insert_default().volumes_attached);
    if list.iter().flatten().any(|volume| volume.name == name) == is_attached {
        return;
    }
    let mut volumes = list.take().unwrap_or_default();
    match is_attached {
        true => volumes.push(AttachedVolume { name, device_path: String::new() }),
        false => volumes.retain(|volume| volume.name != name),
    }
    *list = (!volumes.is_empty()).then_some(volumes);
}
