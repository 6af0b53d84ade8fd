//! Finds the PersistentVolume behind a pod's claim, and checks that the pod may use it here.
//!
//! Upstream: `pkg/kubelet/volumemanager/populator`.

use skiff_kube::core::{Node, PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec, Pod};
use skiff_kube::scheduling::nodeaffinity::term_matches;
use skiff_kube::{Api, Object, storage};

use super::{History, users_of};
use crate::context::Context;
use crate::names::is_dns_subdomain;
use crate::state::members;

/// Why a pod cannot use a claim, or not yet.
#[derive(Debug, thiserror::Error)]
pub(super) enum ClaimError {
    #[error("its name is not a lowercase RFC 1123 subdomain")]
    InvalidName,
    #[error("failed to fetch PVC from API server: {0}")]
    FetchClaim(skiff_kube::Error),
    #[error("PVC is being deleted")]
    Terminating,
    #[error("PVC was not created for the pod (pod is not owner)")]
    NotOwned,
    #[error("PVC is not bound")]
    NotBound,
    #[error("failed to fetch PV {0} from API server: {1}")]
    FetchVolume(String, skiff_kube::Error),
    #[error("the claimRef of PV {0} does not name this PVC")]
    ClaimRef(String),
    #[error("MountVolume.NodeAffinity check failed for volume {0:?} : no matching NodeSelectorTerms")]
    NodeAffinity(String),
    #[error("volume {0} has volumeMode Block, but is specified in volumeMounts")]
    BlockInMounts(String),
    #[error("volume {0} has volumeMode Filesystem, but is specified in volumeDevices")]
    FilesystemInDevices(String),
}

/// A pod's use of a claim.
pub(super) struct Claim<'a> {
    pub(super) pod: &'a Pod,
    pub(super) name: &'a str,
    pub(super) is_ephemeral: bool,
    pub(super) history: History,
}

impl Claim<'_> {
    pub(super) async fn volume(&self, context: &Context) -> Result<PersistentVolume, ClaimError> {
        if !is_dns_subdomain(self.name) {
            return Err(ClaimError::InvalidName);
        }
        let claims = Api::<PersistentVolumeClaim>::namespaced(&context.client, self.pod.namespace());
        let claim = claims.get(self.name).await.map_err(ClaimError::FetchClaim)?;
        let name = self.check_claim(&claim)?;
        let volume = Api::<PersistentVolume>::all(&context.client).get(name).await;
        let volume = volume.map_err(|error| ClaimError::FetchVolume(name.to_owned(), error))?;
        let node = context.node.borrow().clone();
        self.check_volume(&claim, &volume, node.as_deref())?;
        Ok(volume)
    }

    /// Gives the name of the claim's volume.
    fn check_claim<'c>(&self, claim: &'c PersistentVolumeClaim) -> Result<&'c str, ClaimError> {
        // The protection finalizer keeps a claim for the pods that have started with it.
        if claim.metadata.deletion_timestamp.is_some() && self.history == History::New {
            return Err(ClaimError::Terminating);
        }
        if self.is_ephemeral && !storage::is_for_pod(claim, self.pod) {
            return Err(ClaimError::NotOwned);
        }
        let is_bound = claim.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Bound");
        let name = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref());
        name.filter(|name| is_bound && !name.is_empty()).ok_or(ClaimError::NotBound)
    }

    fn check_volume(
        &self,
        claim: &PersistentVolumeClaim,
        volume: &PersistentVolume,
        node: Option<&Node>,
    ) -> Result<(), ClaimError> {
        let is_bound = |spec: &&PersistentVolumeSpec| {
            spec.claim_ref.as_ref().is_some_and(|reference| reference.uid.as_deref() == Some(claim.uid()))
        };
        let spec = volume.spec.as_ref().filter(is_bound);
        let spec = spec.ok_or_else(|| ClaimError::ClaimRef(volume.name().to_owned()))?;
        if let Some(required) = spec.node_affinity.as_ref().and_then(|affinity| affinity.required.as_ref())
            && self.history == History::New
            && !node
                .is_some_and(|node| required.node_selector_terms.iter().any(|term| term_matches(term, node)))
        {
            return Err(ClaimError::NodeAffinity(volume.name().to_owned()));
        }
        for member in members(self.pod) {
            for name in users_of(self.pod, self.name).map(|volume| &volume.name) {
                let is_mount = member.spec.volume_mounts.iter().flatten().any(|mount| mount.name == *name);
                let is_device =
                    member.spec.volume_devices.iter().flatten().any(|device| device.name == *name);
                match is_block(spec) {
                    true if is_mount => return Err(ClaimError::BlockInMounts(name.clone())),
                    false if is_device => return Err(ClaimError::FilesystemInDevices(name.clone())),
                    _ => {}
                }
            }
        }
        Ok(())
    }
}

pub(super) fn is_block(spec: &PersistentVolumeSpec) -> bool {
    spec.volume_mode.as_deref() == Some("Block")
}

/// The field that holds a volume's source, as the API spells it.
pub(super) fn source_kind(spec: &PersistentVolumeSpec) -> &'static str {
    let kinds = [
        ("hostPath", spec.host_path.is_some()),
        ("nfs", spec.nfs.is_some()),
        ("iscsi", spec.iscsi.is_some()),
        ("fc", spec.fc.is_some()),
        ("flexVolume", spec.flex_volume.is_some()),
        ("awsElasticBlockStore", spec.aws_elastic_block_store.is_some()),
        ("azureDisk", spec.azure_disk.is_some()),
        ("azureFile", spec.azure_file.is_some()),
        ("cephfs", spec.cephfs.is_some()),
        ("cinder", spec.cinder.is_some()),
        ("flocker", spec.flocker.is_some()),
        ("gcePersistentDisk", spec.gce_persistent_disk.is_some()),
        ("glusterfs", spec.glusterfs.is_some()),
        ("photonPersistentDisk", spec.photon_persistent_disk.is_some()),
        ("portworxVolume", spec.portworx_volume.is_some()),
        ("quobyte", spec.quobyte.is_some()),
        ("rbd", spec.rbd.is_some()),
        ("scaleIO", spec.scale_io.is_some()),
        ("storageos", spec.storageos.is_some()),
        ("vsphereVolume", spec.vsphere_volume.is_some()),
    ];
    kinds.into_iter().find_map(|(kind, is_set)| is_set.then_some(kind)).unwrap_or("unknown")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::testing::pod;

    /// Checks a sound claim, volume and node, after `change` has had them.
    fn check(history: History, change: impl FnOnce(&mut Value)) -> Result<(), ClaimError> {
        let mut pod = pod(json!({
            "containers": [{"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}],
            "volumes": [{"name": "v", "ephemeral": {}}],
        }));
        (pod.metadata.namespace, pod.metadata.uid) = (Some("ns".into()), Some("pod".into()));
        let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "pod", "controller": true});
        let term = json!({"matchExpressions": [{"key": "disk", "operator": "Exists"}]});
        let mut all = json!({
            "claim": {
                "metadata": {"namespace": "ns", "uid": "claim", "ownerReferences": [owner]},
                "spec": {"volumeName": "pv"},
                "status": {"phase": "Bound"},
            },
            "volume": {"spec": {"claimRef": {"uid": "claim"}, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}},
            "node": {"metadata": {"labels": {"disk": "ssd"}}},
        });
        change(&mut all);
        let claim = serde_json::from_value(all["claim"].take()).unwrap();
        let volume = serde_json::from_value(all["volume"].take()).unwrap();
        let node = serde_json::from_value(all["node"].take()).unwrap();
        let name = format!("{}-v", pod.name());
        let usage = Claim { pod: &pod, name: &name, is_ephemeral: true, history };
        usage.check_claim(&claim)?;
        usage.check_volume(&claim, &volume, Some(&node))
    }

    #[test]
    fn a_pod_gets_only_the_volume_that_is_bound_to_its_own_claim() {
        check(History::New, |_| {}).unwrap();
        let refusal = |pointer: &str, value: &str| {
            check(History::Running, |all| *all.pointer_mut(pointer).unwrap() = value.into()).unwrap_err()
        };
        assert!(matches!(refusal("/claim/metadata/ownerReferences/0/uid", "other"), ClaimError::NotOwned));
        assert!(matches!(refusal("/claim/status/phase", "Lost"), ClaimError::NotBound));
        assert!(matches!(refusal("/volume/spec/claimRef/uid", ""), ClaimError::ClaimRef(_)));
        let block = check(History::New, |all| all["volume"]["spec"]["volumeMode"] = "Block".into());
        assert!(matches!(block, Err(ClaimError::BlockInMounts(_))));
    }

    #[test]
    fn deletion_and_node_affinity_stop_only_a_pod_that_has_not_started() {
        let delete =
            |all: &mut Value| all["claim"]["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
        let relabel = |all: &mut Value| all["node"]["metadata"]["labels"] = json!({});
        assert!(matches!(check(History::New, delete), Err(ClaimError::Terminating)));
        assert!(matches!(check(History::New, relabel), Err(ClaimError::NodeAffinity(_))));
        check(History::Started, delete).unwrap();
        check(History::Started, relabel).unwrap();
    }
}
