//! Snapshot verification.

use std::fs::File;
use std::io::Seek;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use skiff_store::etcd_snapshot::{Checksum, EtcdSnapshot};

use super::save::telling;
use super::{Progress, Repository, in_place};
use crate::envelope::Compression;
use crate::place::Backend;
use crate::{Error, Info, Notes, Result};

/// Snapshot statistics, as in `etcdutl snapshot status`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// The copies that were read, all intact and identical.
    pub copies: Vec<Info>,
    /// CRC-32C of everything in it.
    pub hash: u32,
    /// Revision of the store in it.
    pub revision: i64,
    /// If incremental: it holds the changes after this revision.
    pub since: Option<i64>,
    /// Its notes; `None` if skiff did not take it.
    pub notes: Option<Notes>,
    /// Entries, including key versions.
    pub total_keys: u64,
    /// Bytes of the database.
    pub total_size: u64,
}

impl Repository {
    /// Verifies a snapshot in every backend that has it: checks each part's checksum, then opens
    /// and scans it.
    ///
    /// # Errors
    /// [`Error::Damaged`] if any copy is corrupt; [`Error::Refused`] if no backend has it, or no
    /// key matches; the error of an unreadable backend.
    pub async fn verify(&self, name: &str, progress: &dyn Progress) -> Result<Report> {
        let mut found: Option<Report> = None;
        for place in &self.places {
            let Some(info) = self.copy_in(place.as_ref(), name).await? else { continue };
            let mut report = self.verify_copy(place.as_ref(), info, progress).await?;
            if let Some(other) = &mut found {
                other.copies.append(&mut report.copies);
                report.copies.clone_from(&other.copies);
                if report != *other {
                    return Err(Error::damaged(name, "its copies differ"));
                }
            } else {
                found = Some(report);
            }
        }
        found.ok_or_else(|| Error::Refused(format!("snapshot {name} not found")))
    }

    async fn verify_copy(&self, place: &dyn Backend, info: Info, progress: &dyn Progress) -> Result<Report> {
        let (snapshot, _) = self.opened(place, &info, progress).await?;
        let (revision, since) = (snapshot.revision(), snapshot.since());
        let notes = Notes::decode(&info.location, &snapshot.notes())?;
        let location = info.location.clone();
        let failed = move |error| inside(&location, error);
        let summary = tokio::task::spawn_blocking(move || snapshot.summary()).await;
        let summary = summary.map_err(|error| Error::place(&info.location, error))?.map_err(failed)?;
        Ok(Report {
            copies: vec![info],
            hash: summary.hash,
            revision,
            since,
            notes,
            total_keys: summary.total_key,
            total_size: summary.total_size,
        })
    }

    /// A backend's file and its size: in place, or unwrapped into an anonymous file that is deleted on drop.
    pub(super) async fn opened(
        &self,
        place: &dyn Backend,
        info: &Info,
        progress: &dyn Progress,
    ) -> Result<(EtcdSnapshot, u64)> {
        let failed = |error| Error::place(self.scratch.display(), error);
        let (mut file, checksum) = match checked_in_place(place, info, progress).await? {
            Some(checked) => checked,
            None => {
                let file = tempfile::tempfile_in(&self.scratch).map_err(failed)?;
                self.open(place, info, file.try_clone().map_err(failed)?, &self.scratch, progress).await?;
                (file, Checksum::Compare)
            }
        };
        file.rewind().map_err(failed)?;
        let (location, size) = (info.location.clone(), file.metadata().map_err(failed)?.len());
        let open = move || {
            EtcdSnapshot::open(file, checksum)
                .map(|snapshot| (snapshot, size))
                .map_err(|error| inside(&location, error))
        };
        tokio::task::spawn_blocking(open).await.map_err(|error| Error::place(&info.location, error))?
    }
}

/// See [`in_place::checked`].
async fn checked_in_place(
    place: &dyn Backend,
    info: &Info,
    progress: &dyn Progress,
) -> Result<Option<(File, Checksum)>> {
    let is_wrapped = info.encrypted || info.compression != Compression::None;
    let Some(path) = place.local_path(&info.name).filter(|_| !is_wrapped) else { return Ok(None) };
    let done = Arc::new(AtomicU64::new(0));
    let (counter, expected) = (Arc::downgrade(&done), info.clone());
    let work = tokio::task::spawn_blocking(move || in_place::checked(&path, &expected, &counter));
    let work = async { work.await.map_err(|error| Error::place(&info.location, error))? };
    telling(progress, "read", info.size, &done, work).await
}

/// An error in a file's content.
pub(super) fn inside(location: &str, error: skiff_store::Error) -> Error {
    match error {
        skiff_store::Error::Corruption(what) => Error::damaged(location, what),
        error => Error::place(location, error),
    }
}
