//! Decides the directory and the PersistentVolume for a claim, without changing anything.
//!
//! Upstream: `provisionFor` of rancher/local-path-provisioner.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};

use skiff_kube::api::storage::v1::StorageClass;
use skiff_kube::core::{
    HostPathVolumeSource, LocalVolumeSource, Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm,
    PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec, VolumeNodeAffinity,
};
use skiff_kube::meta::ObjectMeta;
use skiff_kube::{Object, storage};
use skiff_local_path::api::{MAX_NAME, clean_base, clean_directory};

use crate::config::Config;
use crate::error::Failure;
use crate::objects::{self, RECORDED, VOLUME_FINALIZER, VOLUME_NODE, volume_name};
use crate::{PROVISIONER, keep, pattern};

const HOSTNAME: &str = "kubernetes.io/hostname";
const ALLOW_UNSAFE: &str = "allowUnsafePathPattern";
const PARAMETERS: [&str; 5] = ["nodePath", "pathPattern", "nodeAffinityKey", ALLOW_UNSAFE, keep::PARAMETER];

/// A claim that its class and the configuration can serve.
pub(crate) struct Plan<'a> {
    claim: &'a PersistentVolumeClaim,
    class: &'a StorageClass,
    config: &'a Config,
    is_local: bool,
    /// Relative to a base.
    pub(crate) directory: PathBuf,
}

pub(crate) fn parameter<'a>(class: &'a StorageClass, name: &str) -> Option<&'a str> {
    class.parameters.as_ref()?.get(name).map(String::as_str).filter(|value| !value.is_empty())
}

impl<'a> Plan<'a> {
    pub(crate) fn new(
        claim: &'a PersistentVolumeClaim,
        class: &'a StorageClass,
        config: &'a Config,
    ) -> Result<Plan<'a>, Failure> {
        check_claim(claim, config)?;
        keep::of_class(class)?;
        let kind =
            claim.annotation("volumeType").or(class.annotation("defaultVolumeType")).unwrap_or("hostPath");
        let is_local = kind.eq_ignore_ascii_case("local");
        if !is_local && !kind.eq_ignore_ascii_case("hostPath") {
            return Err(Failure::VolumeType(kind.to_owned()));
        }
        if is_local && config.is_shared() && claim.annotation("volumeType").is_some() {
            return Err(Failure::Unsupported("volumeType local with a sharedFileSystemPath"));
        }
        // A local volume needs a node affinity.
        let is_local = is_local && !config.is_shared();
        Ok(Plan { claim, class, config, is_local, directory: directory(claim, class)? })
    }

    pub(crate) fn has_pattern(&self) -> bool {
        parameter(self.class, "pathPattern").is_some()
    }

    /// The settings that have no effect.
    pub(crate) fn ignored(&self) -> Vec<String> {
        let parameters = self.class.parameters.iter().flat_map(|all| all.keys());
        let unknown = parameters.filter(|name| !PARAMETERS.contains(&name.as_str()));
        let mut ignored = self.config.ignored.clone();
        ignored.extend(unknown.map(|name| format!("parameter {name}")));
        let annotations = ["userPattern", "groupPattern", "permPattern"].into_iter();
        ignored.extend(annotations.filter(|name| self.class.annotation(name).is_some()).map(str::to_owned));
        if self.class.mount_options.as_ref().is_some_and(|options| !options.is_empty()) {
            ignored.push("mountOptions".to_owned());
        }
        ignored
    }

    /// The base on a node. Among several, each attempt takes the next, in case one is not writable.
    pub(crate) fn base(&self, node: &str, attempt: usize) -> Result<&'a PathBuf, Failure> {
        let bases = self.config.bases(node);
        match parameter(self.class, "nodePath").filter(|_| !self.config.is_shared()) {
            Some(path) => {
                let wanted = clean_base(Path::new(path)).ok();
                let found = bases.iter().find(|base| Some(*base) == wanted.as_ref());
                found.ok_or_else(|| Failure::NodePath { path: path.to_owned(), node: node.to_owned() })
            }
            None => pick(bases, self.claim, attempt).ok_or_else(|| Failure::NoPath(node.to_owned())),
        }
    }

    pub(crate) fn volume(&self, node: &Node, path: &Path) -> PersistentVolume {
        let (claim, path) = (self.claim.spec.clone().unwrap_or_default(), path.display().to_string());
        let requests = claim.resources.and_then(|resources| resources.requests).unwrap_or_default();
        let spec = PersistentVolumeSpec {
            access_modes: claim.access_modes,
            capacity: Some(requests.into_iter().filter(|(name, _)| name == "storage").collect()),
            claim_ref: Some(self.claim.versioned_reference()),
            persistent_volume_reclaim_policy: self.class.reclaim_policy.clone(),
            storage_class_name: Some(self.class.name().to_owned()),
            volume_mode: Some("Filesystem".to_owned()),
            node_affinity: (!self.config.is_shared()).then(|| self.affinity(node)),
            local: self.is_local.then(|| LocalVolumeSource { path: path.clone(), fs_type: None }),
            host_path: (!self.is_local)
                .then(|| HostPathVolumeSource { path, type_: Some("DirectoryOrCreate".to_owned()) }),
            ..PersistentVolumeSpec::default()
        };
        let annotations =
            [(storage::PROVISIONED_BY, PROVISIONER), (VOLUME_NODE, node.name()), (RECORDED, "true")];
        let kept_for = parameter(self.class, keep::PARAMETER).map(|time| (keep::ANNOTATION, time));
        let annotations = annotations.into_iter().chain(kept_for);
        let metadata = ObjectMeta {
            name: Some(volume_name(self.claim)),
            annotations: Some(annotations.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()),
            ..ObjectMeta::default()
        };
        let mut volume = PersistentVolume { metadata, spec: Some(spec), status: None };
        let wanted = objects::wants_finalizer(&volume);
        objects::set_finalizer(&mut volume, VOLUME_FINALIZER, wanted);
        volume
    }

    fn affinity(&self, node: &Node) -> VolumeNodeAffinity {
        let key = parameter(self.class, "nodeAffinityKey").unwrap_or(HOSTNAME);
        // For a node without the label upstream requires it all the same, so that no pod can use the volume.
        let hostname = (HOSTNAME, node.label(HOSTNAME).unwrap_or(node.name()));
        let (key, value) = node.label(key).map_or(hostname, |value| (key, value));
        let (key, values) = (key.to_owned(), Some(vec![value.to_owned()]));
        let requirement = NodeSelectorRequirement { key, operator: "In".to_owned(), values };
        let term = NodeSelectorTerm { match_expressions: Some(vec![requirement]), match_fields: None };
        VolumeNodeAffinity { required: Some(NodeSelector { node_selector_terms: vec![term] }) }
    }
}

/// One of several, spread evenly over claims.
pub(crate) fn pick<'a, T>(items: &'a [T], claim: &PersistentVolumeClaim, attempt: usize) -> Option<&'a T> {
    let mut hasher = DefaultHasher::new();
    claim.uid().hash(&mut hasher);
    items.get((hasher.finish() as usize).wrapping_add(attempt).checked_rem(items.len())?)
}

fn check_claim(claim: &PersistentVolumeClaim, config: &Config) -> Result<(), Failure> {
    let Some(spec) = &claim.spec else { return Ok(()) };
    let unsupported = [
        (spec.volume_mode.as_deref() == Some("Block"), "volumeMode Block"),
        (spec.selector.is_some() && !config.is_shared(), "spec.selector"),
        (spec.data_source.is_some() || spec.data_source_ref.is_some(), "spec.dataSource"),
        (
            spec.volume_attributes_class_name.as_ref().is_some_and(|name| !name.is_empty()),
            "spec.volumeAttributesClassName",
        ),
    ];
    if let Some((_, name)) = unsupported.into_iter().find(|(is_set, _)| *is_set) {
        return Err(Failure::Unsupported(name));
    }
    let mut modes = spec.access_modes.iter().flatten();
    match modes
        .find(|mode| !config.is_shared() && !matches!(mode.as_str(), "ReadWriteOnce" | "ReadWriteOncePod"))
    {
        Some(mode) => Err(Failure::AccessMode(mode.clone())),
        None => Ok(()),
    }
}

fn directory(claim: &PersistentVolumeClaim, class: &StorageClass) -> Result<PathBuf, Failure> {
    let volume = volume_name(claim);
    let Some(pattern) = parameter(class, "pathPattern") else {
        let name = format!("{volume}_{}_{}", claim.namespace(), claim.name());
        return Ok(name[..name.floor_char_boundary(MAX_NAME)].into());
    };
    // Upstream joins it to the base, whatever it starts with.
    let directory =
        clean_directory(Path::new(pattern::expand(pattern, &volume, claim)?.trim_start_matches('/')))?;
    let allow_unsafe = parameter(class, ALLOW_UNSAFE).or(class.annotation(ALLOW_UNSAFE)).unwrap_or_default();
    let allow_unsafe = ["1", "t", "true"].iter().any(|yes| yes.eq_ignore_ascii_case(allow_unsafe));
    match allow_unsafe || directory.starts_with(Path::new(claim.namespace()).join(claim.name())) {
        true => Ok(directory),
        false => Err(Failure::UnsafePattern(directory)),
    }
}
