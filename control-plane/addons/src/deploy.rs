//! Applies one manifest file and prunes what was removed from it, or deletes a disabled one.
//!
//! Upstream: `deploy` and `delete` in K3s's `pkg/deploy`.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fmt::Display;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use sha2::{Digest, Sha256};
use skiff_apimachinery::limits::CAUSES;
use skiff_kube::controller::{ReconcileContext, delete_options};
use skiff_kube::recovery::Panicked;
use skiff_kube::{Error, Lister, ObjectKey};

use crate::addon::{Addon, Addons};
use crate::apply::{Applier, Revision};
use crate::directory::File;
use crate::manifest::{self, ManifestError, Unstructured};
use crate::objectset::{self, Gvk, HASH_LABEL, PRUNE_LABEL};
use crate::{CRD_TIMEOUT, Packaged, cluster_ip};

/// Why a file was not deployed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DeployError {
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    /// The kind and name of each object that was refused, with its error.
    #[error("{}", .0.iter().map(|(object, error)| format!("{object}: {error}")).collect::<Vec<_>>().join("; "))]
    Objects(Vec<(String, Error)>),
    #[error("failed to delete {}: {source}", path.display())]
    DeleteFile { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Api(#[from] Error),
    #[error(transparent)]
    Panicked(#[from] Panicked),
}

/// An object in any version: its resource's qualified name, and its key.
type ObjectId = (String, ObjectKey);

/// The deployment of one file.
pub(crate) struct Deploy<'a> {
    pub(crate) context: &'a ReconcileContext,
    pub(crate) addons: &'a Addons,
    pub(crate) file: &'a File,
    /// All files of the directory.
    pub(crate) files: &'a HashMap<PathBuf, File>,
    /// Apply it even if its Addon has the same checksum.
    pub(crate) force: bool,
    /// The packaged manifest of its name.
    pub(crate) packaged: Option<&'a Packaged>,
}

impl Deploy<'_> {
    /// Failures are also recorded as events, so the Addon is created first.
    pub(crate) async fn run(&self) -> Result<(), DeployError> {
        // Its objects were deleted after this start, and the file is still there.
        if self.file.disabled && self.file.linked && !self.force {
            return Ok(());
        }
        let addon = self.addons.get_or_create(self.context, self.file).await?;
        match self.file.disabled {
            true => self.delete(&addon).await?,
            false => self.deploy(&addon).await?,
        }
        Ok(self.context.wait_for_cache().await?)
    }

    fn normal(&self, addon: &Addon, reason: &str, action: &str) {
        let path = self.file.path.display().to_string();
        self.context.recorder().normal(&addon.reference(), reason, format!("{action} manifest at {path:?}"));
    }

    fn warning(&self, addon: &Addon, reason: &str, action: &str, error: &dyn Display) {
        let path = self.file.path.display().to_string();
        let message = format!("{action} manifest at {path:?} failed: {error}");
        self.context.recorder().warning(&addon.reference(), reason, message);
    }

    /// Logs and records what the user should know of a file that does not fail.
    fn notify(&self, addon: &Addon, reason: &str, summary: &str, details: &[String]) {
        if !details.is_empty() {
            let (file, details) = (self.file.path.display(), details[..details.len().min(CAUSES)].join("; "));
            tracing::warn!(%file, %details, "manifest {summary}");
            let message = format!("Manifest at \"{file}\" {summary}: {details}");
            self.context.recorder().warning(&addon.reference(), reason, message);
        }
    }

    /// Whether the file is a packaged manifest that a user's own installation has replaced.
    async fn is_replaced(&self, text: &str) -> Result<bool, Error> {
        match self.packaged {
            Some(packaged) => packaged.yields(&**self.context.client(), text).await,
            None => Ok(false),
        }
    }

    async fn deploy(&self, addon: &Addon) -> Result<(), DeployError> {
        let skipped = "has the Addon name of other files, which are skipped";
        self.notify(addon, "DuplicateManifest", skipped, &self.file.shadowed);
        let text = manifest::read(&self.file.path).await;
        let text = text.inspect_err(|error| self.warning(addon, "ReadManifestFailed", "Read", error))?;
        let checksum: String = Sha256::digest(&text).iter().map(|byte| format!("{byte:02x}")).collect();
        if !self.force && addon.checksum() == Some(&checksum) {
            return Ok(());
        }
        if self.is_replaced(&text).await? {
            tracing::info!(
                addon = self.file.addon(),
                "skipping a packaged manifest: its APIService has a Service"
            );
            self.normal(addon, "SkippedManifest", "Its APIService has a Service; skipped");
            return Ok(());
        }
        let revision = if Packaged::has_header(&text) {
            Revision::Packaged
        } else if addon.checksum() == Some(&checksum) {
            Revision::Unchanged
        } else {
            Revision::Changed
        };
        let objects = manifest::parse(text).await;
        let objects =
            objects.inspect_err(|error| self.warning(addon, "ParseManifestFailed", "Parse", error))?;
        self.normal(addon, "ApplyingManifest", "Applying");
        let applied = self.apply(addon, &objects, revision).await;
        applied.inspect_err(|error| self.warning(addon, "ApplyManifestFailed", "Applying", error))?;
        self.addons.record(self.context, addon, self.file, &checksum, &manifest::gvks(&objects)).await?;
        self.normal(addon, "AppliedManifest", "Applied");
        Ok(())
    }

    /// Applies the objects, and prunes those that the file no longer has.
    async fn apply(
        &self,
        addon: &Addon,
        objects: &[Unstructured],
        revision: Revision,
    ) -> Result<(), DeployError> {
        let (mut applied, mut errors) = (HashSet::new(), Vec::new());
        let mut applier = Applier::new(&**self.context.client(), revision);
        let mut defined: HashSet<&str> = objects.iter().map(Unstructured::defined_kind).collect();
        for object in objects {
            // A kind that this file defines is served in a moment. Only its first object waits for that.
            let timeout = if defined.remove(object.kind()) { CRD_TIMEOUT } else { Duration::ZERO };
            match self.apply_object(&mut applier, object, timeout).await {
                Ok(id) => _ = applied.insert(id),
                Err(_) if errors.len() == CAUSES => {}
                Err(error) => errors.push((format!("{} {}", object.kind(), object.name()), error)),
            }
        }
        self.notify(addon, "IgnoredField", "has fields that are ignored", &applier.ignored);
        self.notify(addon, "ReplacedObject", "changes immutable fields, and replaces", &applier.replaced);
        for other in self.files.values().filter(|other| !other.disabled) {
            if let Some(overwritten) = applier.overwritten.get(other.addon()) {
                let summary = format!("overwrites objects of {}", other.path.display());
                self.notify(addon, "OverwrittenObject", &summary, overwritten);
            }
        }
        // An object that was refused may exist, and must not be pruned.
        if !errors.is_empty() {
            return Err(DeployError::Objects(errors));
        }
        Ok(self.prune(addon, objects, &applied).await?)
    }

    async fn apply_object(
        &self,
        applier: &mut Applier<'_>,
        object: &Unstructured,
        timeout: Duration,
    ) -> Result<ObjectId, Error> {
        let (client, version, kind) = (self.context.client(), object.api_version(), object.kind());
        let resource = client.wait_for_kind(version, kind, timeout).await;
        let resource = resource.ok_or_else(|| {
            Error::not_found(format!("no matches for kind {kind:?} in version {version:?}"))
        })?;
        let namespace = match (resource.namespaced, object.namespace()) {
            (false, _) => "",
            (true, "") => "default",
            (true, namespace) => namespace,
        };
        if self.packaged.is_some() {
            cluster_ip::reserve(client, object, self.file.addon()).await?;
        }
        let (key, mut configuration) = (ObjectKey::new(namespace, object.name()), object.0.clone());
        objectset::set_owner(&mut configuration, self.file.addon());
        applier.apply(&resource, &key, configuration).await?;
        Ok((resource.qualified_name(), key))
    }

    /// Deletes the Addon's objects, except `keep` and those that opt out, of the kinds that the file has or had.
    async fn prune(
        &self,
        addon: &Addon,
        objects: &[Unstructured],
        keep: &HashSet<ObjectId>,
    ) -> Result<(), Error> {
        let (client, hash) = (self.context.client(), objectset::hash(self.file.addon()));
        let gvks: BTreeSet<Gvk> = manifest::gvks(objects).into_iter().chain(addon.gvks()).collect();
        for (version, kind) in gvks {
            // A kind that is no longer served has no objects.
            let Some(resource) = client.resource_for_kind(&version, &kind) else { continue };
            let (name, lister) = (resource.qualified_name(), Lister::dynamic(client, resource)?);
            let (cached, _) = lister.snapshot().await?;
            for object in cached.iter().filter(|object| object.label(HASH_LABEL) == Some(&hash)) {
                let key = object.key();
                let is_kept =
                    object.label(PRUNE_LABEL) == Some("false") || keep.contains(&(name.clone(), key.clone()));
                if !object.is_deleting() && !is_kept {
                    let addon = self.file.addon();
                    tracing::info!(kind, object = %key, addon, "pruning an object that is no longer in its manifest");
                    // The cache may not show yet that it has moved to another file, or has opted out.
                    let mut options = delete_options(&object.uid()?);
                    options.preconditions.get_or_insert_default().resource_version =
                        Some(object.revision().to_string());
                    self.context.delete(&lister, &key, &options).await?;
                }
            }
        }
        Ok(())
    }

    /// Deletes a disabled component: its objects, its Addon, and its file unless that is linked.
    async fn delete(&self, addon: &Addon) -> Result<(), DeployError> {
        let path = &self.file.path;
        let text = manifest::read(path).await.unwrap_or_default();
        self.normal(addon, "DeletingManifest", "Deleting");
        if !self.is_replaced(&text).await? {
            self.prune(addon, &manifest::parse(text).await.unwrap_or_default(), &HashSet::new()).await?;
        }
        let removed = if self.file.linked { Ok(()) } else { tokio::fs::remove_file(path).await };
        match removed {
            Err(source) if source.kind() != io::ErrorKind::NotFound => {
                Err(DeployError::DeleteFile { path: path.clone(), source })
            }
            _ => Ok(self.addons.delete(self.context, addon).await?),
        }
    }
}
