//! What an administrator and a driver's controller do: external-provisioner, -attacher and -resizer.

use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use skiff_testbed::csi::pb::Capability::{self, ExpandVolume, GetVolumeStats, StageUnstageVolume};
use skiff_testbed::csi::{Driver, Identity};
use skiff_testbed::{Namespace, eventually, expect_eq, items, require, text, yaml};

pub(super) const STORAGE: &str = "/apis/storage.k8s.io/v1";
pub(super) const ALL: &[Capability] = &[StageUnstageVolume, ExpandVolume, GetVolumeStats];

/// A driver on the namespace's node, with a StorageClass. All three have the namespace's name.
pub(super) struct Storage<'a> {
    pub(super) ns: &'a Namespace<'a>,
    pub(super) driver: Driver,
}

/// A pod with a claim at `/data`; `more` is more of its spec.
pub(super) fn pod(claim: &str, more: &str) -> String {
    format!(
        "{{containers: [{{serve: '', volumeMounts: [{{name: v, mountPath: /data}}]}}],
          automountServiceAccountToken: false, volumes: [{{name: v, persistentVolumeClaim: {{claimName: {claim}}}}}], {more}}}"
    )
}

pub(super) fn sha256(text: &str) -> String {
    format!("{:x}", Sha256::digest(text))
}

impl<'a> Storage<'a> {
    /// `settings` is the spec of the CSIDriver. The driver has not registered yet.
    pub(super) fn unregistered(
        ns: &'a Namespace<'a>,
        settings: &str,
        capabilities: &[Capability],
    ) -> Storage<'a> {
        let metadata = json!({"name": ns.name});
        ns.api
            .create(&format!("{STORAGE}/csidrivers"), &json!({"metadata": metadata, "spec": yaml(settings)}));
        let class = json!({"metadata": metadata, "provisioner": ns.name, "allowVolumeExpansion": true});
        ns.api.create(&format!("{STORAGE}/storageclasses"), &class);
        Storage { ns, driver: Driver::start(&ns.node.host, &ns.name, capabilities) }
    }

    pub(super) fn install(ns: &'a Namespace<'a>, settings: &str, capabilities: &[Capability]) -> Storage<'a> {
        let storage = Storage::unregistered(ns, settings, capabilities);
        storage.driver.register(Identity::default()).unwrap();
        storage
    }

    pub(super) fn pv(&self, claim: &str) -> String {
        format!("{}-{claim}", self.ns.name)
    }

    fn claim_path(&self, claim: &str) -> String {
        self.ns.path(&format!("persistentvolumeclaims/{claim}"))
    }

    /// Creates a claim and its volume, whose handle is the claim's name. `csi` is more of the volume's source.
    pub(super) fn provision(&self, claim: &str, volume_mode: &str, csi: &str) {
        let Namespace { api, name, .. } = self.ns;
        let common =
            format!("accessModes: [ReadWriteOnce], storageClassName: {name}, volumeMode: {volume_mode}");
        let fields = format!("spec: {{{common}, resources: {{requests: {{storage: 8Mi}}}}}}");
        let created = self.ns.create_object("PersistentVolumeClaim", claim, &fields);
        let (pv, uid) = (self.pv(claim), text(&created["metadata"]["uid"]));
        let volume = format!(
            "
            metadata: {{name: {pv}, annotations: {{pv.kubernetes.io/provisioned-by: {name}}}}}
            spec: {{{common}, capacity: {{storage: 8Mi}}, mountOptions: [noatime],
              claimRef: {{namespace: {name}, name: {claim}, uid: '{uid}'}},
              csi: {{driver: {name}, volumeHandle: {claim}, {csi}}}}}"
        );
        api.create("/api/v1/persistentvolumes", &yaml(&volume));
    }

    pub(super) fn wait_claim(&self, claim: &str, what: &str, state: impl Fn(&Value) -> bool) -> Value {
        eventually(&format!("claim {claim} {what}"), || {
            let object = self.ns.api.get(&self.claim_path(claim))?;
            require(state(&object["status"]), &object["status"])?;
            Ok(object)
        })
    }

    /// Waits until the attach/detach controller has asked for a volume; gives the VolumeAttachment's path.
    pub(super) fn attachment(&self, claim: &str) -> String {
        let path = self.attachment_path(claim);
        eventually("the VolumeAttachment exists", || self.ns.api.get(&path));
        path
    }

    fn attachment_path(&self, claim: &str) -> String {
        let hash = sha256(&format!("{claim}{}{}", self.ns.name, self.ns.node.name()));
        format!("{STORAGE}/volumeattachments/csi-{hash}")
    }

    pub(super) fn attach(&self, claim: &str) {
        let status = json!({"status": {"attached": true, "attachmentMetadata": {"lun": claim}}});
        self.ns.api.patch(&format!("{}/status", self.attachment(claim)), &status);
    }

    /// Asks for more, does the controller's part, and touches the pod, which spares the wait for its resync.
    pub(super) fn resize(&self, claim: &str, size: &str, pod: &str) {
        let (api, path) = (self.ns.api, self.claim_path(claim));
        self.wait_claim(claim, "is bound", |status| status["phase"] == "Bound");
        api.patch(&path, &json!({"spec": {"resources": {"requests": {"storage": size}}}}));
        let volume = format!("/api/v1/persistentvolumes/{}", self.pv(claim));
        api.patch(&volume, &json!({"spec": {"capacity": {"storage": size}}}));
        let status = json!({
            "allocatedResources": {"storage": size},
            "allocatedResourceStatuses": {"storage": "NodeResizePending"},
            "conditions": [{"type": "FileSystemResizePending", "status": "True"}],
        });
        api.patch(&format!("{path}/status"), &json!({"status": status}));
        self.touch(pod, size);
    }

    pub(super) fn touch(&self, pod: &str, value: &str) {
        self.ns.patch(&format!("pods/{pod}"), &format!("metadata: {{annotations: {{touched: '{value}'}}}}"));
    }

    /// The handles of the driver's volumes in the Node's `status.volumesInUse`.
    pub(super) fn in_use(&self) -> Result<Vec<String>, String> {
        let (node, prefix) =
            (self.ns.api.get(&self.ns.node.path())?, format!("kubernetes.io/csi/{}^", self.ns.name));
        let names = items(&node["status"]["volumesInUse"]).iter();
        Ok(names.filter_map(|name| Some(text(name).strip_prefix(&prefix)?.to_owned())).collect())
    }

    pub(super) fn staging_dir(&self, claim: &str) -> String {
        format!("/var/lib/kubelet/plugins/kubernetes.io/csi/{}/{}", self.ns.name, sha256(claim))
    }

    /// For a volume whose pods are gone: nothing of it is left on the node, and it gets detached.
    #[track_caller]
    pub(super) fn assert_released(&self, claim: &str) {
        assert_eq!(self.driver.paths(claim), [""; 0], "{claim}");
        assert!(!self.ns.node.host.path(&self.staging_dir(claim)).exists(), "{claim}");
        eventually("it is not in use", || expect_eq(self.in_use()?.contains(&claim.to_owned()), false));
        eventually("it is detached", || self.ns.api.absent(&self.attachment_path(claim)));
    }
}
