//! What a pod's spec says about its volumes. Upstream: pkg/volume/util/util.go.

use std::borrow::Cow;
use std::collections::BTreeSet;

use skiff_kube::core::{
    self, ConfigMapProjection, DownwardAPIProjection, EmptyDirVolumeSource, HostPathVolumeSource,
    ImageVolumeSource, Pod, SecretProjection, VolumeProjection,
};
use skiff_kube::pod;

use crate::{VolumeError, layout};

/// A volume of a kind that this node has.
pub(crate) enum Source<'a> {
    EmptyDir(Cow<'a, EmptyDirVolumeSource>),
    HostPath(&'a HostPathVolumeSource),
    Image(&'a ImageVolumeSource),
    Projected(Projected<'a>),
}

impl Source<'_> {
    /// The name of upstream's plugin, without `kubernetes.io/`.
    pub(crate) fn plugin(&self) -> &'static str {
        match self {
            Source::EmptyDir(_) => "empty-dir",
            Source::HostPath(_) => "host-path",
            Source::Image(_) => "image",
            Source::Projected(volume) => volume.plugin,
        }
    }
}

/// A projected volume; or a configMap, secret or downwardAPI volume, as one with a single source.
pub(crate) struct Projected<'a> {
    /// Names the directory that holds the volumes of this kind.
    pub(crate) plugin: &'static str,
    pub(crate) in_memory: bool,
    pub(crate) default_mode: Option<i32>,
    pub(crate) sources: Cow<'a, [VolumeProjection]>,
}

/// The names of the volumes that some container uses.
pub fn mounted(pod: &Pod) -> BTreeSet<&str> {
    let ephemeral = pod::spec(pod).ephemeral_containers.iter().flatten();
    pod::containers(pod)
        .map(|container| (&container.volume_mounts, &container.volume_devices))
        .chain(ephemeral.map(|container| (&container.volume_mounts, &container.volume_devices)))
        .flat_map(|(mounts, devices)| {
            let devices = devices.iter().flatten().map(|device| device.name.as_str());
            mounts.iter().flatten().map(|mount| mount.name.as_str()).chain(devices)
        })
        .collect()
}

pub(crate) fn source<'a>(pod: &'a Pod, name: &str) -> Result<Source<'a>, VolumeError> {
    let invalid = |reason| Err(VolumeError::invalid("volume name", name, reason));
    let mut named = pod::spec(pod).volumes.iter().flatten().filter(|volume| volume.name == name);
    let volume = match (named.next(), named.next()) {
        _ if !layout::is_dns_label(name) => return invalid("must be a lowercase RFC 1123 label"),
        (Some(volume), None) => volume,
        (Some(_), Some(_)) => return invalid("must be unique"),
        (None, _) => return invalid("is not in spec.volumes"),
    };
    if let Some(kind) = unsupported_kind(volume) {
        return Err(VolumeError::Unsupported(kind));
    }
    let projected = |plugin, in_memory, default_mode, sources| {
        Source::Projected(Projected { plugin, in_memory, default_mode, sources })
    };
    let kinds = [
        volume.empty_dir.as_ref().map(|source| Source::EmptyDir(Cow::Borrowed(source))),
        volume.host_path.as_ref().map(Source::HostPath),
        volume.image.as_ref().map(Source::Image),
        volume.projected.as_ref().map(|source| {
            let sources = source.sources.as_deref().unwrap_or_default();
            projected("projected", true, source.default_mode, Cow::Borrowed(sources))
        }),
        volume.config_map.clone().map(|source| {
            let (name, items, optional) = (source.name, source.items, source.optional);
            let config_map = Some(ConfigMapProjection { name, items, optional });
            let sources = vec![VolumeProjection { config_map, ..Default::default() }];
            projected("configmap", false, source.default_mode, sources.into())
        }),
        volume.secret.clone().map(|source| {
            let name = source.secret_name.unwrap_or_default();
            let secret = Some(SecretProjection { name, items: source.items, optional: source.optional });
            let sources = vec![VolumeProjection { secret, ..Default::default() }];
            projected("secret", true, source.default_mode, sources.into())
        }),
        volume.downward_api.clone().map(|source| {
            let downward_api = Some(DownwardAPIProjection { items: source.items });
            let sources = vec![VolumeProjection { downward_api, ..Default::default() }];
            projected("downward-api", true, source.default_mode, sources.into())
        }),
    ];
    let mut kinds = kinds.into_iter().flatten();
    match (kinds.next(), kinds.next()) {
        (Some(source), None) => Ok(source),
        (Some(_), Some(_)) => {
            Err(VolumeError::invalid("volume", name, "may not have more than 1 volume type"))
        }
        // The API server's default, which a static pod has not been given.
        (None, _) => Ok(Source::EmptyDir(Cow::default())),
    }
}

fn unsupported_kind(volume: &core::Volume) -> Option<&'static str> {
    let projections = || volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten());
    let kinds = [
        ("persistentVolumeClaim", volume.persistent_volume_claim.is_some()),
        ("ephemeral", volume.ephemeral.is_some()),
        ("csi", volume.csi.is_some()),
        ("nfs", volume.nfs.is_some()),
        ("iscsi", volume.iscsi.is_some()),
        ("fc", volume.fc.is_some()),
        ("flexVolume", volume.flex_volume.is_some()),
        ("gitRepo", volume.git_repo.is_some()),
        ("awsElasticBlockStore", volume.aws_elastic_block_store.is_some()),
        ("azureDisk", volume.azure_disk.is_some()),
        ("azureFile", volume.azure_file.is_some()),
        ("cephfs", volume.cephfs.is_some()),
        ("cinder", volume.cinder.is_some()),
        ("flocker", volume.flocker.is_some()),
        ("gcePersistentDisk", volume.gce_persistent_disk.is_some()),
        ("glusterfs", volume.glusterfs.is_some()),
        ("photonPersistentDisk", volume.photon_persistent_disk.is_some()),
        ("portworxVolume", volume.portworx_volume.is_some()),
        ("quobyte", volume.quobyte.is_some()),
        ("rbd", volume.rbd.is_some()),
        ("scaleIO", volume.scale_io.is_some()),
        ("storageos", volume.storageos.is_some()),
        ("vsphereVolume", volume.vsphere_volume.is_some()),
        ("projected clusterTrustBundle", projections().any(|source| source.cluster_trust_bundle.is_some())),
        ("projected podCertificate", projections().any(|source| source.pod_certificate.is_some())),
    ];
    kinds.into_iter().find_map(|(kind, is_set)| is_set.then_some(kind))
}

pub(crate) fn fs_group(pod: &Pod) -> Result<Option<u32>, VolumeError> {
    id("fsGroup", pod::spec(pod).security_context.as_ref().and_then(|context| context.fs_group))
}

/// The user that all containers run as, if the spec names one. It owns the pod's tokens.
pub(crate) fn fs_user(pod: &Pod) -> Result<Option<u32>, VolumeError> {
    let of_pod = pod::spec(pod).security_context.as_ref().and_then(|context| context.run_as_user);
    let mut users = pod::containers(pod).map(|container| {
        container.security_context.as_ref().and_then(|context| context.run_as_user).or(of_pod)
    });
    let first = users.next().flatten();
    id("runAsUser", first.filter(|_| users.all(|user| user == first)))
}

fn id(field: &'static str, value: Option<i64>) -> Result<Option<u32>, VolumeError> {
    let checked = |value: i64| {
        let id = i32::try_from(value).and_then(u32::try_from);
        id.map_err(|_| VolumeError::invalid(field, value, "must be between 0 and 2147483647"))
    };
    value.map(checked).transpose()
}
