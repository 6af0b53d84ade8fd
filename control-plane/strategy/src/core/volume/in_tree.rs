//! The sources of the in-tree volume plugins, which CSI replaces. Most have one struct for pods and one for
//! PersistentVolumes, whose Secret references have a namespace.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use regex::Regex;
use skiff_kube::core::*;

use super::paths::validate_local_descending_path;
use super::source::{Source, require};
use crate::prelude::*;

const MAX_QUOBYTE_TENANT_BYTES: usize = 64;
const MAX_ISCSI_INTERFACE_BYTES: usize = 64;

static ISCSI_NAME: LazyLock<Regex> = LazyLock::new(|| {
    let iqn = r"(iqn(?s:.*))?iqn\.[0-9]{4}-[0-9]{2}\.[[:alnum:].-]+:[^,;*&$|\t\n\f\r ]+";
    Regex::new(&format!("^({iqn}|eui.[[:alnum:]]{{16}}|naa.[[:alnum:]]{{32}})$")).expect("a constant pattern")
});

/// Implements [`Source`] for sources whose only rule is that some fields are not empty.
macro_rules! required_fields {
    ($($source:ty { $($field:ident: $name:literal),+ })+) => {$(
        impl Source for $source {
            fn validate(&self, path: &Path, errors: &mut ErrorList) {
                $(if self.$field.is_empty() {
                    errors.required(path.child($name), "");
                })+
            }
        }
    )+};
}

required_fields! {
    AzureFileVolumeSource { secret_name: "secretName", share_name: "shareName" }
    CephFSVolumeSource { monitors: "monitors" }
    CephFSPersistentVolumeSource { monitors: "monitors" }
    GlusterfsVolumeSource { endpoints: "endpoints", path: "path" }
    PhotonPersistentDiskVolumeSource { pd_id: "pdID" }
    PortworxVolumeSource { volume_id: "volumeID" }
    RBDVolumeSource { monitors: "monitors", image: "image" }
    RBDPersistentVolumeSource { monitors: "monitors", image: "image" }
    VsphereVirtualDiskVolumeSource { volume_path: "volumePath" }
}

impl Source for GitRepoVolumeSource {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        require(&[("repository", &self.repository)], path, errors);
        validate_local_descending_path(self.directory.text(), &path.child("directory"), errors);
    }
}

fn validate_partition(partition: Option<i32>, path: &Path, errors: &mut ErrorList) {
    if let Some(partition) = partition.filter(|partition| *partition != 0) {
        errors.invalid_each(path.child("partition"), partition, validation::in_range(partition, 1, 255));
    }
}

impl Source for GCEPersistentDiskVolumeSource {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        require(&[("pdName", &self.pd_name)], path, errors);
        validate_partition(self.partition, path, errors);
    }
}

impl Source for AWSElasticBlockStoreVolumeSource {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        require(&[("volumeID", &self.volume_id)], path, errors);
        validate_partition(self.partition, path, errors);
    }
}

fn validate_lun(lun: i32, path: &Path, errors: &mut ErrorList) {
    errors.invalid_each(path.child("lun"), lun, validation::in_range(lun, 0, 255));
}

/// What the two iSCSI structs share.
struct Iscsi<'a> {
    target_portal: &'a str,
    iqn: &'a str,
    lun: i32,
    lacks_chap_secret: bool,
    initiator_name: Option<&'a str>,
    /// The message about a name of no known type.
    unknown_type: &'a str,
}

impl Source for Iscsi<'_> {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        let problems = |name: &str| match name.get(..3) {
            _ if ISCSI_NAME.is_match(name) => Vec::new(),
            Some("iqn" | "eui" | "naa") => vec!["must be valid format".to_owned()],
            _ => vec![self.unknown_type.to_owned()],
        };
        require(&[("targetPortal", self.target_portal), ("iqn", self.iqn)], path, errors);
        if !self.iqn.is_empty() {
            errors.invalid_each(path.child("iqn"), self.iqn, problems(self.iqn));
        }
        validate_lun(self.lun, path, errors);
        if self.lacks_chap_secret {
            errors.required(path.child("secretRef"), "");
        }
        if let Some(name) = self.initiator_name {
            errors.invalid_each(path.child("initiatorname"), name, problems(name));
        }
    }
}

/// The problems of the interface name that a custom initiator gets from the volume's name and the portal.
pub(super) fn iscsi_interface_problems(
    volume: &str,
    portal: &str,
    initiator: &Option<String>,
) -> Vec<String> {
    let rule = "Total length of <volume name>:<iscsi.targetPortal> must be under 64 characters if \
                iscsi.initiatorName is specified.";
    let is_too_long = initiator.is_some() && volume.len() + 1 + portal.len() > MAX_ISCSI_INTERFACE_BYTES;
    is_too_long.then(|| rule.to_owned()).into_iter().collect()
}

impl Source for ISCSIVolumeSource {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        let uses_chap = [self.chap_auth_discovery, self.chap_auth_session].contains(&Some(true));
        let iscsi = Iscsi {
            target_portal: &self.target_portal,
            iqn: &self.iqn,
            lun: self.lun,
            lacks_chap_secret: uses_chap && self.secret_ref.is_none(),
            initiator_name: self.initiator_name.as_deref(),
            unknown_type: "must be valid format starting with iqn, eui, or naa",
        };
        iscsi.validate(path, errors);
    }
}

impl Source for ISCSIPersistentVolumeSource {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        let uses_chap = [self.chap_auth_discovery, self.chap_auth_session].contains(&Some(true));
        let iscsi = Iscsi {
            target_portal: &self.target_portal,
            iqn: &self.iqn,
            lun: self.lun,
            lacks_chap_secret: uses_chap && self.secret_ref.is_none(),
            initiator_name: self.initiator_name.as_deref(),
            unknown_type: "must be valid format",
        };
        iscsi.validate(path, errors);
        if let Some(secret) = &self.secret_ref {
            require(&[("secretRef.name", secret.name.text())], path, errors);
        }
    }
}

impl Source for FCVolumeSource {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        let (targets, targets_path) = (self.target_wwns.items(), path.child("targetWWNs"));
        match (targets, self.wwids.items()) {
            ([], []) => {
                errors.required(targets_path, "must specify either targetWWNs or wwids, but not both")
            }
            ([], _) | (_, []) => {}
            _ => errors.invalid(
                targets_path,
                targets,
                "targetWWNs and wwids can not be specified simultaneously",
            ),
        }
        match self.lun {
            _ if targets.is_empty() => {}
            None => errors.required(path.child("lun"), "lun is required if targetWWNs is specified"),
            Some(lun) => validate_lun(lun, path, errors),
        }
    }
}

impl Source for GlusterfsPersistentVolumeSource {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        require(&[("endpoints", &self.endpoints), ("path", &self.path)], path, errors);
        let path = path.child("endpointsNamespace");
        match self.endpoints_namespace.as_deref() {
            None => {}
            Some("") => {
                errors.invalid(path, "", "if the endpointnamespace is set, it must be a valid namespace name")
            }
            Some(namespace) => errors.invalid_each(path, namespace, validation::dns1123_label(namespace)),
        }
    }
}

impl Source for FlockerVolumeSource {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        let name = self.dataset_name.text();
        match (name, self.dataset_uuid.text()) {
            ("", "") => errors.required(path, "one of datasetName and datasetUUID is required"),
            ("", _) | (_, "") => {}
            _ => errors.invalid(
                path,
                "resource",
                "datasetName and datasetUUID can not be specified simultaneously",
            ),
        }
        if name.contains('/') {
            errors.invalid(path.child("datasetName"), name, "must not contain '/'");
        }
    }
}

/// Whether Go's `net.SplitHostPort` accepts it.
fn is_host_and_port(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let is_host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => !address.contains(['[', ']']),
        None => !host.contains(['[', ']', ':']),
    };
    is_host && !port.contains(['[', ']'])
}

impl Source for QuobyteVolumeSource {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        let rule = "must be a host:port pair or multiple pairs separated by commas";
        if self.registry.is_empty() {
            errors.required(path.child("registry"), rule);
        } else if self.tenant.text().len() > MAX_QUOBYTE_TENANT_BYTES {
            errors.required(
                path.child("tenant"),
                "must be a UUID and may not exceed a length of 64 characters",
            );
        } else if !self.registry.split(',').all(is_host_and_port) {
            errors.invalid(path.child("registry"), &self.registry, rule);
        }
        require(&[("volume", &self.volume)], path, errors);
    }
}

impl Source for CinderVolumeSource {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        require(&[("volumeID", &self.volume_id)], path, errors);
        if let Some(secret) = &self.secret_ref {
            require(&[("secretRef.name", &secret.name)], path, errors);
        }
    }
}

impl Source for CinderPersistentVolumeSource {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        require(&[("volumeID", &self.volume_id)], path, errors);
        if let Some(SecretReference { name, namespace }) = &self.secret_ref {
            require(
                &[("secretRef.name", name.text()), ("secretRef.namespace", namespace.text())],
                path,
                errors,
            );
        }
    }
}

fn validate_flex(
    driver: &str,
    options: &Option<BTreeMap<String, String>>,
    path: &Path,
    errors: &mut ErrorList,
) {
    require(&[("driver", driver)], path, errors);
    for key in options.iter().flat_map(BTreeMap::keys) {
        let domain = format!(".{}", key.split('/').next().unwrap_or_default().to_lowercase());
        if domain.ends_with(".kubernetes.io") || domain.ends_with(".k8s.io") {
            errors.invalid(
                path.child("options").key(key),
                key,
                "kubernetes.io and k8s.io namespaces are reserved",
            );
        }
    }
}

impl Source for FlexVolumeSource {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        validate_flex(&self.driver, &self.options, path, errors);
    }
}

impl Source for FlexPersistentVolumeSource {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        validate_flex(&self.driver, &self.options, path, errors);
    }

    fn may_follow(&self) -> bool {
        true
    }
}

impl Source for AzureFilePersistentVolumeSource {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        require(&[("secretName", &self.secret_name), ("shareName", &self.share_name)], path, errors);
        if let Some(namespace) = &self.secret_namespace {
            require(&[("secretNamespace", namespace)], path, errors);
        }
    }
}

impl Source for AzureDiskVolumeSource {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        require(&[("diskName", &self.disk_name), ("diskURI", &self.disk_uri)], path, errors);
        errors.one_of(
            path.child("cachingMode"),
            self.caching_mode.text(),
            &["None", "ReadOnly", "ReadWrite"],
        );
        errors.one_of(path.child("kind"), self.kind.text(), &["Dedicated", "Managed", "Shared"]);
        let (prefix, rest) = match self.kind.text() {
            "Managed" => (
                "/subscriptions/",
                "{sub-id}/resourcegroups/{group-name}/providers/microsoft.compute/disks/{disk-id}",
            ),
            _ => ("https://", "{account-name}.blob.core.windows.net/{container-name}/{disk-name}.vhd"),
        };
        if !self.disk_uri.starts_with(prefix) {
            errors.not_supported(path.child("diskURI"), &self.disk_uri, &[&[prefix, rest].concat()]);
        }
    }
}

impl Source for ScaleIOVolumeSource {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        let Self { gateway, system, volume_name, .. } = self;
        require(
            &[("gateway", gateway), ("system", system), ("volumeName", volume_name.text())],
            path,
            errors,
        );
    }
}

impl Source for ScaleIOPersistentVolumeSource {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        let Self { gateway, system, volume_name, .. } = self;
        require(
            &[("gateway", gateway), ("system", system), ("volumeName", volume_name.text())],
            path,
            errors,
        );
    }
}

fn validate_storageos(name: &str, namespace: &str, path: &Path, errors: &mut ErrorList) {
    errors.required_valid(path.child("volumeName"), name, validation::dns1123_label);
    if !namespace.is_empty() {
        errors.invalid_each(path.child("volumeNamespace"), namespace, validation::dns1123_label(namespace));
    }
}

impl Source for StorageOSVolumeSource {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        validate_storageos(self.volume_name.text(), self.volume_namespace.text(), path, errors);
        if let Some(secret) = &self.secret_ref {
            require(&[("secretRef.name", &secret.name)], path, errors);
        }
    }
}

impl Source for StorageOSPersistentVolumeSource {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        validate_storageos(self.volume_name.text(), self.volume_namespace.text(), path, errors);
        if let Some(ObjectReference { name, namespace, .. }) = &self.secret_ref {
            require(
                &[("secretRef.name", name.text()), ("secretRef.namespace", namespace.text())],
                path,
                errors,
            );
        }
    }
}
