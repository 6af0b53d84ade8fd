//! Downloads a snapshot.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use skiff_store::etcd_snapshot::EtcdSnapshot;

use super::save::{counted, telling};
use super::{Progress, Repository};
use crate::envelope::unwrap;
use crate::place::Backend;
use crate::stream::Incoming;
use crate::sums::compared;
use crate::{Error, Info, Result};

impl Repository {
    /// Unwraps a snapshot into a new file that etcd's tools can read. Every part is verified
    /// against its checksum; if one backend's copy is corrupt, the next is used. Returns its
    /// metadata.
    ///
    /// A foreign file has no known checksums: its content is verified when it is opened, by
    /// [`skiff_store::etcd_snapshot`].
    ///
    /// # Errors
    /// [`Error::Refused`] if no backend has it, or no key matches; [`Error::Damaged`]; disk errors.
    pub async fn fetch(&self, name: &str, into: &Path, progress: &dyn Progress) -> Result<Info> {
        if into.exists() {
            return Err(Error::Refused(format!("{} already exists", into.display())));
        }
        let mut problem = None;
        for place in &self.places {
            match self.fetch_from(place.as_ref(), name, into, progress).await {
                Ok(Some(info)) => return Ok(info),
                Ok(None) => {}
                Err(error) => {
                    tracing::warn!(location = place.location(name), %error, "failed to fetch a snapshot from this location");
                    problem.get_or_insert(error);
                }
            }
        }
        Err(problem.unwrap_or_else(|| Error::Refused(format!("snapshot {name} not found"))))
    }

    /// Opens the first intact copy of a snapshot: a plain local file in place, any other unwrapped into an
    /// anonymous file. `None` if no backend has it.
    ///
    /// # Errors
    /// As [`Repository::fetch`].
    pub async fn unpack(&self, name: &str, progress: &dyn Progress) -> Result<Option<EtcdSnapshot>> {
        Ok(self.unpack_with_size(name, progress).await?.map(|(snapshot, _)| snapshot))
    }

    /// As [`Repository::unpack`], with its unwrapped size in bytes.
    ///
    /// # Errors
    /// The same.
    pub async fn unpack_with_size(
        &self,
        name: &str,
        progress: &dyn Progress,
    ) -> Result<Option<(EtcdSnapshot, u64)>> {
        let mut problem: Option<Error> = None;
        for place in &self.places {
            let opened = match self.copy_in(place.as_ref(), name).await {
                Ok(Some(info)) => self.opened(place.as_ref(), &info, progress).await,
                Ok(None) => continue,
                Err(error) => Err(error),
            };
            match opened {
                Ok(opened) => {
                    if let Some(error) = problem {
                        tracing::warn!(location = place.location(name), %error, "using another copy of a snapshot");
                    }
                    return Ok(Some(opened));
                }
                // Deleted meanwhile.
                Err(_) if matches!(place.find(name).await, Ok(None)) => {}
                Err(error) => problem = problem.or(Some(error)),
            }
        }
        problem.map_or(Ok(None), Err)
    }

    async fn fetch_from(
        &self,
        place: &dyn Backend,
        name: &str,
        into: &Path,
        progress: &dyn Progress,
    ) -> Result<Option<Info>> {
        let Some(info) = self.copy_in(place, name).await? else { return Ok(None) };
        let dir = folder_of(into);
        let failed = |error: io::Error| Error::place(into.display(), error);
        let part = tempfile::Builder::new()
            .prefix(".snapshot-")
            .suffix(".part")
            .tempfile_in(&dir)
            .map_err(failed)?;
        let file = part.as_file().try_clone().map_err(failed)?;
        self.open(place, &info, file, &dir, progress).await?;
        part.as_file().sync_all().map_err(failed)?;
        part.persist_noclobber(into).map_err(|error| failed(error.error))?;
        File::open(&dir).and_then(|dir| dir.sync_all()).map_err(failed)?;
        Ok(Some(info))
    }

    /// Unwraps a backend's file into an empty file. `scratch` is a directory with free space.
    pub(super) async fn open(
        &self,
        place: &dyn Backend,
        info: &Info,
        file: File,
        scratch: &Path,
        progress: &dyn Progress,
    ) -> Result<()> {
        let done = Arc::new(AtomicU64::new(0));
        let content = counted(compared(place.read(&info.name).await?, info), done.clone());
        let (source, keys) = (Incoming::new(content), self.keys.clone());
        let _reading = source.reading();
        let (location, scratch) = (info.location.clone(), scratch.to_owned());
        let work = tokio::task::spawn_blocking(move || {
            let mut out = Target { file, dir: scratch.clone() };
            unwrap(&location, source, &keys, &scratch, &mut out)
        });
        let work = async { work.await.map_err(|error| Error::place(&info.location, error))? };
        telling(progress, "read", info.size, &done, work).await
    }
}

/// A file's parent directory.
fn folder_of(file: &Path) -> PathBuf {
    match file.parent() {
        Some(dir) if !dir.as_os_str().is_empty() => dir.to_owned(),
        _ => PathBuf::from("."),
    }
}

/// A file writer whose errors are distinguished from read errors.
struct Target {
    file: File,
    dir: PathBuf,
}

impl Write for Target {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes).map_err(|error| match error.kind() {
            io::ErrorKind::Interrupted => error,
            _ => io::Error::other(Error::place(self.dir.display(), error)),
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
