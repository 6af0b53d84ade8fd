//! Mounts the volumes whose data outlives the pod: local, hostPath and nfs. Upstream: pkg/volume/{local,hostpath,nfs}.
//!
//! Any call may hang on a dead disk or server, so each operation has a thread of its own. All state is in the pod's
//! directory: a mount counts only once its ready file exists, and one without it is undone and made again.

mod device;
mod local;
mod nfs;
mod ownership;
mod program;

use std::fs;
use std::io::ErrorKind;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use skiff_kube::core::{HostPathVolumeSource, LocalVolumeSource, NFSVolumeSource};
use tokio::sync::{RwLock, oneshot};

pub use ownership::FsGroup;

use crate::error::{Context, PathError, VolumeError};
use crate::{host_path, layout, mounts};

/// How a volume is to be mounted.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct MountOptions {
    /// The PersistentVolume's `mountOptions`.
    pub options: Vec<String>,
    /// The pod only reads it.
    pub read_only: bool,
    /// The group that is to own its files.
    pub fs_group: Option<FsGroup>,
}

impl MountOptions {
    /// One entry of `mountOptions` may hold several.
    fn each(&self) -> impl Iterator<Item = &str> {
        self.options.iter().flat_map(|entry| entry.split(',')).map(str::trim).filter(|one| !one.is_empty())
    }

    fn is_read_only(&self) -> bool {
        self.read_only || self.each().any(|option| option == "ro")
    }
}

/// A volume that is ready for containers.
#[derive(Debug)]
#[non_exhaustive]
pub struct Mounted {
    /// Where it is.
    pub path: PathBuf,
    /// Containers must get it read-only.
    pub read_only: bool,
    /// What was asked for and not done.
    pub warnings: Vec<MountWarning>,
}

/// A setting that a mounted volume does not honour. Displays as the message of an event.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MountWarning {
    /// Options of a filesystem, which a bind mount cannot change.
    #[error("mountOptions {0:?} have no effect on a directory")]
    IgnoredOptions(Vec<String>),
    /// Another pod has the volume mounted, so its ownership was left alone.
    #[error(
        "The requested fsGroup is {requested}, but the volume has GID {found}. The volume may not be shareable."
    )]
    AlreadyMounted {
        /// The pod's fsGroup.
        requested: u32,
        /// The group of the volume's root.
        found: u32,
    },
    /// The filesystem refused the group or mode for some files; this is the first refusal.
    #[error("fsGroup was not applied to all files: {0}")]
    Ownership(std::io::Error),
}

impl MountWarning {
    /// The reason of its event.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::IgnoredOptions(_) => "IgnoredMountOptions",
            Self::AlreadyMounted { .. } => "AlreadyMountedVolume",
            Self::Ownership(_) => "VolumePermissionChangeFailed",
        }
    }
}

/// Mounts persistent volumes into one pod's directory. [`crate::tear_down`] unmounts them.
///
/// Dropping a call cancels it at its next step. Every call adopts what an earlier one has finished.
#[derive(Clone)]
pub struct Mounter {
    pod_dir: PathBuf,
    /// Each thread holds it for reading.
    busy: Arc<RwLock<()>>,
}

impl Mounter {
    /// For the pod whose directory is `pod_dir`, `ROOT/pods/UID`.
    pub fn new(pod_dir: PathBuf) -> Self {
        Self { pod_dir, busy: Arc::default() }
    }

    /// Mounts the local PersistentVolume `name`: a directory, or the filesystem of a block device.
    pub async fn local(
        &self,
        name: &str,
        source: &LocalVolumeSource,
        options: &MountOptions,
    ) -> Result<Mounted, VolumeError> {
        let (target, source, options) = (self.target(layout::LOCAL, name)?, source.clone(), options.clone());
        self.run(move |cancel| local::set_up(&target, &source, &options, cancel)).await
    }

    /// Grows the filesystem that [`Mounter::local`] has mounted to the size of its device. A directory has none.
    pub async fn expand_local(&self, name: &str, source: &LocalVolumeSource) -> Result<(), VolumeError> {
        let (target, source) = (self.target(layout::LOCAL, name)?, source.clone());
        self.run(move |cancel| local::expand(&target, &source, cancel)).await
    }

    /// The device of a local PersistentVolume in volumeMode Block.
    pub async fn local_device(&self, source: &LocalVolumeSource) -> Result<PathBuf, VolumeError> {
        let source = source.clone();
        self.run(move |_| local::raw_device(&source)).await
    }

    /// [`Mounter::local_device`], with the link in the pod's directory by which backup tools find the device.
    pub async fn map_local_device(
        &self,
        name: &str,
        source: &LocalVolumeSource,
    ) -> Result<PathBuf, VolumeError> {
        let (target, source) = (self.target(layout::LOCAL, name)?, source.clone());
        self.run(move |_| local::map_device(&target, &source)).await
    }

    /// Checks the path of a hostPath PersistentVolume, which containers mount directly.
    pub async fn host_path(&self, source: &HostPathVolumeSource) -> Result<PathBuf, VolumeError> {
        let source = source.clone();
        self.run(move |_| host_path::set_up(&source)).await
    }

    /// Mounts an NFS export with the host's `mount`. `name` is the PersistentVolume's, or the inline volume's.
    pub async fn nfs(
        &self,
        name: &str,
        source: &NFSVolumeSource,
        options: &MountOptions,
    ) -> Result<Mounted, VolumeError> {
        let (target, source, options) = (self.target(layout::NFS, name)?, source.clone(), options.clone());
        self.run(move |cancel| nfs::set_up(&target, &source, options, cancel)).await
    }

    /// Applies an fsGroup to a volume that something else has mounted.
    pub async fn set_ownership(
        &self,
        dir: &Path,
        group: FsGroup,
    ) -> Result<Option<MountWarning>, VolumeError> {
        let dir = dir.to_owned();
        self.run(move |cancel| Ok(ownership::set(&dir, group, cancel)?)).await
    }

    /// Waits for the threads of calls that were dropped, so that none mounts anything after a tear-down.
    pub async fn idle(&self) {
        drop(self.busy.write().await);
    }

    fn target(&self, plugin: &'static str, name: &str) -> Result<Target, VolumeError> {
        if name.is_empty() || name.starts_with('.') || name.contains('/') {
            return Err(VolumeError::invalid("volume name", name, "must be a lowercase RFC 1123 subdomain"));
        }
        Ok(Target::new(&self.pod_dir, plugin, name))
    }

    /// Not on tokio's blocking pool, which hung calls would exhaust and which a shutdown waits for.
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Cancel) -> Result<T, VolumeError> + Send + 'static,
    ) -> Result<T, VolumeError> {
        let busy = self.busy.clone().read_owned().await;
        let (on_drop, (sender, result)) = (CancelOnDrop(Cancel::default()), oneshot::channel());
        let cancel = on_drop.0.clone();
        let thread = std::thread::Builder::new().name("volume".to_owned()).spawn(move || {
            let _busy = busy;
            let _ = sender.send(work(&cancel));
        });
        thread.context("start a thread for", &self.pod_dir)?;
        result.await.map_err(std::io::Error::other).context("set up a volume in", &self.pod_dir)?
    }
}

/// Set once nobody waits for an operation.
#[derive(Clone, Default)]
struct Cancel(Arc<AtomicBool>);

impl Cancel {
    fn check(&self) -> std::io::Result<()> {
        if self.0.load(Ordering::Relaxed) { Err(ErrorKind::Interrupted.into()) } else { Ok(()) }
    }
}

struct CancelOnDrop(Cancel);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.0.store(true, Ordering::Relaxed);
    }
}

/// A mount point in a pod's directory.
struct Target {
    pod_dir: PathBuf,
    name: String,
    dir: PathBuf,
    ready_file: PathBuf,
}

impl Target {
    fn new(pod_dir: &Path, plugin: &str, name: &str) -> Self {
        let (dir, ready_file) =
            (layout::volume_dir(pod_dir, plugin, name), layout::ready_file(pod_dir, plugin, name));
        Self { pod_dir: pod_dir.to_owned(), name: name.to_owned(), dir, ready_file }
    }

    fn is_mounted(&self) -> Result<bool, PathError> {
        match mounts::is_mount_point(&self.dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            found => found.context("inspect", &self.dir),
        }
    }

    /// Runs `mount` on an empty mount point, unless an earlier call has completed.
    fn mount_once(
        &self,
        read_only: bool,
        mount: impl FnOnce() -> Result<Vec<MountWarning>, VolumeError>,
    ) -> Result<Mounted, VolumeError> {
        let mounted = |warnings| Ok(Mounted { path: self.dir.clone(), read_only, warnings });
        if self.ready_file.exists() {
            if self.is_mounted()? {
                return mounted(Vec::new());
            }
            fs::remove_file(&self.ready_file).context("remove", &self.ready_file)?;
        }
        // No container has been given a mount that is not ready.
        while self.is_mounted()? {
            mounts::isolate(&self.dir)?;
            mounts::detach(&self.dir)?;
        }
        layout::create_parents(&self.dir)?;
        fs::create_dir_all(&self.dir).context("create", &self.dir)?;
        let warnings = mount()?;
        // With `nofail`, mount(8) reports success for a mount that it has not made.
        if !self.is_mounted()? {
            return Err(VolumeError::NotMounted(self.dir.clone()));
        }
        layout::create_parents(&self.ready_file)?;
        fs::File::create(&self.ready_file).context("create", &self.ready_file)?;
        mounted(warnings)
    }
}

fn absolute(field: &'static str, path: &str) -> Result<PathBuf, VolumeError> {
    // Upstream takes a relative path as one below the root.
    let absolute = Path::new("/").join(path);
    if path.is_empty() || absolute.components().any(|part| part == Component::ParentDir) {
        return Err(VolumeError::invalid(field, path, "must not be empty or contain '..'"));
    }
    Ok(absolute)
}
