//! Where snapshots are stored, and how they are compressed and encrypted.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use skiff_backup::envelope::{Compression, Key};
use skiff_backup::place::{Backend, Folder};
use skiff_backup::{Error, Info, Repository, Result};

use super::S3;
use super::config_secret::ConfigSecrets;
use super::s3_url::S3Url;
use crate::identity::ClusterIdentity;
use crate::layout::Layout;

/// The file in the server directory that records the mount of the snapshot directory.
const MOUNT_RECORD: &str = "snapshot-mount.json";

/// A local directory, and optionally an S3 bucket.
#[derive(Debug, Clone)]
pub struct SnapshotStorage {
    /// The directory.
    pub dir: PathBuf,
    /// How new snapshots are compressed.
    pub compression: Compression,
    /// Encryption key files: the first encrypts new snapshots, and any of them can decrypt.
    pub key_files: Vec<PathBuf>,
    /// The bucket. One from a [config Secret](S3::from_config_secret) is in no repository.
    pub s3: Option<S3>,
}

impl SnapshotStorage {
    /// A repository of all backends; the directory is searched first.
    ///
    /// # Errors
    /// The configuration is invalid, or a key file is unreadable.
    pub fn repository(&self) -> Result<Repository> {
        Ok(self.open()?.all())
    }

    /// A repository of only the bucket, if there is one.
    ///
    /// # Errors
    /// As [`SnapshotStorage::repository`].
    pub fn bucket_repository(&self) -> Result<Option<Repository>> {
        let open = self.open()?;
        Ok(open.bucket.as_ref().map(|bucket| open.only(bucket)))
    }

    /// The directory, if it may vanish with a share: the default one only if something was mounted there.
    pub(super) fn share(&self, layout: &Layout) -> Option<Folder> {
        let is_mount_point = || {
            let device = |dir: &Path| dir.metadata().ok().map(|data| data.dev());
            device(&self.dir).zip(device(&layout.db())).is_some_and(|(own, outer)| own != outer)
        };
        let record = layout.server().join(MOUNT_RECORD);
        let may_vanish = self.dir != layout.snapshots() || is_mount_point() || record.exists();
        may_vanish.then(|| Folder::new(&self.dir).with_mount_record(record))
    }

    /// A config Secret is not read: see [`Backends::with_config_secret`].
    pub(super) fn open(&self) -> Result<Backends> {
        let s3 = self.s3.clone().filter(|s3| s3.config_secret().is_none());
        let bucket = s3.as_ref().map(S3::open).transpose()?;
        Ok(Backends {
            dir: self.dir.clone(),
            folder: Arc::new(Folder::new(&self.dir)),
            bucket: bucket.map(|bucket| Arc::new(bucket) as Arc<dyn Backend>),
            s3,
            secret_retention: None,
            bucket_error: None,
            keys: self.key_files.iter().map(|file| Key::from_file(file)).collect::<Result<_>>()?,
        })
    }
}

/// The opened storage backends.
#[derive(Clone)]
pub(super) struct Backends {
    pub(super) dir: PathBuf,
    pub(super) folder: Arc<dyn Backend>,
    pub(super) bucket: Option<Arc<dyn Backend>>,
    /// The bucket's configuration.
    pub(super) s3: Option<S3>,
    /// The S3 retention, if a config Secret sets it.
    pub(super) secret_retention: Option<usize>,
    /// Why the config Secret yields no bucket.
    pub(super) bucket_error: Option<String>,
    keys: Vec<Key>,
}

impl Backends {
    /// Adds the bucket of the config Secret, if `s3` names one. The directory stays usable if that fails.
    pub(super) async fn with_config_secret(mut self, s3: Option<&S3>, secrets: &ConfigSecrets) -> Backends {
        let Some(name) = s3.and_then(S3::config_secret) else { return self };
        match secrets.open(name).await {
            Ok((config, bucket)) => {
                (self.bucket, self.s3, self.secret_retention) =
                    (Some(bucket), Some(config.s3), config.retention);
            }
            Err(error) => self.bucket_error = Some(error),
        }
        self
    }

    /// Fails if there should be a bucket, and its config Secret is unusable.
    pub(super) fn check_bucket(&self) -> Result<()> {
        self.bucket_error.clone().map_or(Ok(()), |error| Err(Error::Refused(error)))
    }

    /// A repository of all backends.
    pub(super) fn all(&self) -> Repository {
        self.of(self.places().cloned().collect())
    }

    /// A repository of one backend.
    pub(super) fn only(&self, place: &Arc<dyn Backend>) -> Repository {
        self.of(vec![place.clone()])
    }

    pub(super) fn places(&self) -> impl Iterator<Item = &Arc<dyn Backend>> {
        std::iter::once(&self.folder).chain(&self.bucket)
    }

    /// The directory alone.
    pub(super) fn without_bucket(&self) -> Backends {
        Backends { bucket: None, ..self.clone() }
    }

    /// The backend that holds a copy.
    pub(super) fn place_of(&self, copy: &Info) -> Option<&Arc<dyn Backend>> {
        self.places().find(|place| place.location(&copy.name) == copy.location)
    }

    fn of(&self, places: Vec<Arc<dyn Backend>>) -> Repository {
        let repository = Repository::new(places).with_keys(self.keys.clone());
        // The system's temporary directory may be a tmpfs. This one exists after the first write.
        match self.dir.is_dir() {
            true => repository.with_scratch(&self.dir),
            false => repository,
        }
    }
}

/// As [`repository_of`], and aware of the cluster that a data directory holds and of the share that it has used.
///
/// # Errors
/// The same.
pub fn repository_for(
    storage: &SnapshotStorage,
    layout: &Layout,
    snapshot: &str,
) -> std::result::Result<Repository, String> {
    let mut repository = repository_of(storage, snapshot)?;
    if let Some(share) = storage.share(layout).filter(|_| matches!(S3Url::parse(snapshot), Ok(None))) {
        let backends = storage.open().map_err(|problem| problem.to_string())?;
        repository = Backends { folder: Arc::new(share), ..backends }.all();
        // A new machine has no record of the mount.
        if !storage.dir.read_dir().is_ok_and(|mut files| files.next().is_some()) {
            repository = repository.with_warning(format!(
                "the snapshot directory {} is missing or empty: if it is on a share, mount that",
                storage.dir.display()
            ));
        }
    }
    // A data directory that is damaged or unreadable must not prevent a restore.
    let held = ClusterIdentity::held(layout).ok().flatten();
    Ok(repository.with_cluster(held.as_ref().map(|held| held.id.as_str())))
}

/// The repository to search for `snapshot`: only the bucket for an `s3://` URL, otherwise all of `storage`.
///
/// # Errors
/// The URL or the storage configuration is invalid.
pub fn repository_of(storage: &SnapshotStorage, snapshot: &str) -> std::result::Result<Repository, String> {
    let bucket = match S3Url::parse(snapshot).map_err(|problem| problem.to_string())? {
        Some(_) => storage.bucket_repository().map_err(|problem| problem.to_string())?,
        None => None,
    };
    bucket.map_or_else(|| storage.repository().map_err(|problem| problem.to_string()), Ok)
}
