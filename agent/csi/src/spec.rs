//! What a pod, its volume and the CSIDriver ask of a driver. Upstream: `csi_mounter.go` and `csi_util.go`.

use std::collections::BTreeMap;
use std::path::Path;

use skiff_kube::api::storage::v1::{CSIDriver, CSIDriverSpec};
use skiff_kube::core::{ObjectReference, Pod, Secret, SecretReference};
use skiff_kube::{Api, Object, ObjectKey, pod};

use crate::client::Capabilities;
use crate::layout::{self, EPHEMERAL, PERSISTENT, Record, VolData};
use crate::pb::access_mode::Mode;
use crate::pb::volume_capability::AccessType;
use crate::{Context, Error, Source, pb, request};

pub(crate) type Map = BTreeMap<String, String>;

/// A PersistentVolume or an inline volume, in one pod.
#[derive(Default)]
pub(crate) struct Spec {
    pub(crate) pod: PodInfo,
    pub(crate) service_account: String,
    fs_group: Option<i64>,

    /// That of the PersistentVolume, or of the inline volume.
    pub(crate) name: String,
    /// `None` for an inline volume.
    pub(crate) claim: Option<String>,
    pub(crate) driver: String,
    pub(crate) handle: String,
    pub(crate) block: bool,
    pub(crate) read_only: bool,
    fs_type: String,
    mount_options: Vec<String>,
    pub(crate) access_modes: Vec<String>,
    pub(crate) attributes: Map,
    pub(crate) stage_secret: Option<ObjectKey>,
    pub(crate) publish_secret: Option<ObjectKey>,
    pub(crate) expand_secret: Option<ObjectKey>,
}

/// Which pod it is.
#[derive(Default)]
pub(crate) struct PodInfo {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) uid: String,
    pub(crate) reference: ObjectReference,
}

impl Spec {
    pub(crate) fn new(pod: &Pod, name: &str, source: Source) -> Spec {
        let pod_spec = pod::spec(pod);
        let common = Spec {
            pod: PodInfo {
                namespace: pod.namespace().to_owned(),
                name: pod.name().to_owned(),
                uid: pod.uid().to_owned(),
                reference: pod.reference(),
            },
            service_account: pod_spec.service_account_name.clone().unwrap_or_default(),
            fs_group: pod_spec.security_context.as_ref().and_then(|context| context.fs_group),
            ..Spec::default()
        };
        let (volume, read_only) = match source {
            Source::Persistent { volume, read_only } => (volume, read_only),
            Source::Inline(csi) => {
                return Spec {
                    name: name.to_owned(),
                    driver: csi.driver,
                    handle: format!("csi-{}", layout::sha256(&[pod.uid(), name])),
                    read_only: csi.read_only == Some(true),
                    fs_type: csi.fs_type.unwrap_or_default(),
                    attributes: csi.volume_attributes.unwrap_or_default(),
                    publish_secret: csi
                        .node_publish_secret_ref
                        .map(|to| ObjectKey::new(pod.namespace(), &to.name)),
                    ..common
                };
            }
        };
        let spec = volume.spec.clone().unwrap_or_default();
        let csi = spec.csi.unwrap_or_default();
        let claim = spec.claim_ref.and_then(|claim| claim.name).unwrap_or_default();
        let key = |to: SecretReference| Some(ObjectKey::new(&to.namespace?, &to.name?));
        Spec {
            name: volume.name().to_owned(),
            claim: Some(claim),
            driver: csi.driver,
            handle: csi.volume_handle,
            block: spec.volume_mode.as_deref() == Some("Block"),
            read_only,
            fs_type: csi.fs_type.unwrap_or_default(),
            mount_options: spec.mount_options.unwrap_or_default(),
            access_modes: spec.access_modes.unwrap_or_default(),
            attributes: csi.volume_attributes.unwrap_or_default(),
            stage_secret: csi.node_stage_secret_ref.and_then(key),
            publish_secret: csi.node_publish_secret_ref.and_then(key),
            expand_secret: csi.node_expand_secret_ref.and_then(key),
            ..common
        }
    }

    fn lifecycle_mode(&self) -> &'static str {
        if self.claim.is_some() { PERSISTENT } else { EPHEMERAL }
    }

    /// The settings of its driver, which must support it. Without a CSIDriver they are the defaults.
    pub(crate) fn settings(&self, object: Option<&CSIDriver>) -> Result<CSIDriverSpec, Error> {
        let (settings, mode) =
            (object.map(|object| object.spec.clone()).unwrap_or_default(), self.lifecycle_mode());
        let supported = match settings.volume_lifecycle_modes.as_deref() {
            None | Some([]) => mode == PERSISTENT,
            Some(modes) => modes.iter().any(|listed| listed == mode),
        };
        if supported { Ok(settings) } else { Err(Error::LifecycleMode { driver: self.driver.clone(), mode }) }
    }

    pub(crate) fn record(&self, root: &Path, node: &str, settings: &CSIDriverSpec) -> Result<Record, Error> {
        for (what, name) in
            [("pod UID", &self.pod.uid), ("volume name", &self.name), ("driver", &self.driver)]
        {
            if !layout::is_file_name(name) {
                return Err(Error::Invalid(format!("invalid {what} {name:?}")));
            }
        }
        let data = VolData {
            spec_vol_id: self.name.clone(),
            volume_handle: self.handle.clone(),
            driver_name: self.driver.clone(),
            node_name: node.to_owned(),
            attachment_id: format!("csi-{}", layout::sha256(&[&self.handle, &self.driver, node])),
            volume_lifecycle_mode: self.lifecycle_mode().to_owned(),
            attachable: (self.claim.is_some() && settings.attach_required != Some(false)).to_string(),
            ..VolData::default()
        };
        Ok(Record { root: root.to_owned(), pod_uid: self.pod.uid.clone(), block: self.block, data })
    }

    pub(crate) fn is_staged(&self, capabilities: &Capabilities) -> bool {
        self.claim.is_some() && capabilities.has(pb::Capability::StageUnstageVolume)
    }

    /// Like upstream, it goes by the first access mode.
    pub(crate) fn capability(&self, capabilities: &Capabilities) -> pb::VolumeCapability {
        let counts_writers = capabilities.has(pb::Capability::SingleNodeMultiWriter);
        let mode = match self.access_modes.first().map_or("ReadWriteOnce", String::as_str) {
            "ReadOnlyMany" => Mode::MultiNodeReaderOnly,
            "ReadWriteMany" => Mode::MultiNodeMultiWriter,
            "ReadWriteOnce" if counts_writers => Mode::SingleNodeMultiWriter,
            "ReadWriteOncePod" if counts_writers => Mode::SingleNodeSingleWriter,
            "ReadWriteOnce" | "ReadWriteOncePod" => Mode::SingleNodeWriter,
            _ => Mode::Unknown,
        };
        let group = self.fs_group.filter(|_| capabilities.has(pb::Capability::VolumeMountGroup));
        let access_type = match self.block {
            true => AccessType::Block(pb::Empty {}),
            false => AccessType::Mount(pb::MountVolume {
                fs_type: self.fs_type.clone(),
                mount_flags: self.mount_options.clone(),
                volume_mount_group: group.map(|group| group.to_string()).unwrap_or_default(),
            }),
        };
        pb::VolumeCapability {
            access_type: Some(access_type),
            access_mode: Some(pb::AccessMode { mode: mode.into() }),
        }
    }

    /// The `volume_context` of NodePublishVolume.
    pub(crate) fn volume_context(&self, settings: &CSIDriverSpec) -> Map {
        let mut context = self.attributes.clone();
        if settings.pod_info_on_mount == Some(true) {
            let info = [
                ("pod.name", &self.pod.name),
                ("pod.namespace", &self.pod.namespace),
                ("pod.uid", &self.pod.uid),
                ("serviceAccount.name", &self.service_account),
                ("ephemeral", &self.claim.is_none().to_string()),
            ];
            context.extend(info.map(|(key, value)| (format!("csi.storage.k8s.io/{key}"), value.clone())));
        }
        context
    }

    pub(crate) fn applies_fs_group(&self, settings: &CSIDriverSpec, capabilities: &Capabilities) -> bool {
        let is_single_node = || self.access_modes.iter().any(|mode| mode.starts_with("ReadWriteOnce"));
        let by_policy = match settings.fs_group_policy.as_deref() {
            Some("None") => false,
            Some("File") => true,
            _ => !self.fs_type.is_empty() && (self.claim.is_none() || is_single_node()),
        };
        by_policy
            && self.fs_group.is_some()
            && !(self.block || self.read_only || capabilities.has(pb::Capability::VolumeMountGroup))
    }
}

/// The `secrets` of a call.
pub(crate) async fn secrets(context: &Context, key: Option<&ObjectKey>) -> Result<Map, Error> {
    let Some(key) = key else { return Ok(Map::new()) };
    let api = Api::<Secret>::namespaced(&context.config.client, &key.namespace);
    let secret = request(format!("get Secret {key}"), api.get(&key.name)).await?;
    let text = |(name, value): (String, skiff_kube::ByteString)| match String::from_utf8(value.0) {
        Ok(value) => Ok((name, value)),
        Err(_) => {
            Err(Error::Invalid(format!("key {name:?} of Secret {key} is not UTF-8, which CSI requires")))
        }
    };
    secret.data.into_iter().flatten().map(text).collect()
}

#[cfg(test)]
mod tests {
    use pb::Capability::{SingleNodeMultiWriter, VolumeMountGroup};

    use super::*;

    fn persistent(mode: &str, fs_type: &str) -> Spec {
        let (claim, access_modes) = (Some("claim".to_owned()), vec![mode.to_owned()]);
        Spec { claim, access_modes, fs_type: fs_type.to_owned(), fs_group: Some(7), ..Spec::default() }
    }

    #[test]
    fn access_modes_have_the_numbers_of_the_specification() {
        let modes = [
            ("ReadWriteOnce", 1, 7),
            ("ReadWriteOncePod", 1, 6),
            ("ReadOnlyMany", 3, 3),
            ("ReadWriteMany", 5, 5),
        ];
        for (mode, plain, counting) in modes {
            let number = |has| persistent(mode, "").capability(&Capabilities(has)).access_mode.unwrap().mode;
            assert_eq!((number(vec![]), number(vec![SingleNodeMultiWriter])), (plain, counting), "{mode}");
        }
    }

    #[test]
    fn fs_group_is_applied_by_policy_unless_the_driver_does_it() {
        let applies = |spec: Spec, policy: Option<&str>, has| {
            let settings =
                CSIDriverSpec { fs_group_policy: policy.map(str::to_owned), ..CSIDriverSpec::default() };
            spec.applies_fs_group(&settings, &Capabilities(has))
        };
        assert!(applies(persistent("ReadWriteOncePod", "ext4"), None, vec![]));
        assert!(!applies(persistent("ReadWriteOnce", ""), None, vec![]));
        assert!(!applies(persistent("ReadWriteMany", "nfs"), None, vec![]));
        assert!(applies(persistent("ReadWriteMany", ""), Some("File"), vec![]));
        assert!(!applies(persistent("ReadWriteOnce", "ext4"), Some("None"), vec![]));
        assert!(!applies(
            Spec { read_only: true, ..persistent("ReadWriteOnce", "ext4") },
            Some("File"),
            vec![]
        ));
        assert!(!applies(persistent("ReadWriteOnce", "ext4"), Some("File"), vec![VolumeMountGroup]));
        let capability =
            persistent("ReadWriteOnce", "ext4").capability(&Capabilities(vec![VolumeMountGroup]));
        assert!(
            matches!(capability.access_type, Some(AccessType::Mount(mount)) if mount.volume_mount_group == "7")
        );
    }

    #[test]
    fn an_inline_volume_needs_a_csi_driver_that_allows_it() {
        assert!(persistent("ReadWriteOnce", "").settings(None).is_ok());
        assert!(matches!(Spec::default().settings(None), Err(Error::LifecycleMode { mode: EPHEMERAL, .. })));
    }
}
