//! Snapshot verification.

use std::fs::File;
use std::io::Seek;

use skiff_store::etcd_snapshot::{Checksum, EtcdSnapshot};

use super::{Progress, Repository};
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
        let snapshot = self.opened(place, &info, progress).await?;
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

    /// A backend's file, unwrapped into an anonymous file that is deleted on drop.
    pub(super) async fn opened(
        &self,
        place: &dyn Backend,
        info: &Info,
        progress: &dyn Progress,
    ) -> Result<EtcdSnapshot> {
        let failed = |error| Error::place(self.scratch.display(), error);
        let mut file: File = tempfile::tempfile_in(&self.scratch).map_err(failed)?;
        self.open(place, info, file.try_clone().map_err(failed)?, &self.scratch, progress).await?;
        file.rewind().map_err(failed)?;
        let location = info.location.clone();
        let open =
            move || EtcdSnapshot::open(file, Checksum::Compare).map_err(|error| inside(&location, error));
        tokio::task::spawn_blocking(open).await.map_err(|error| Error::place(&info.location, error))?
    }
}

/// An error in a file's content.
pub(super) fn inside(location: &str, error: skiff_store::Error) -> Error {
    match error {
        skiff_store::Error::Corruption(what) => Error::damaged(location, what),
        error => Error::place(location, error),
    }
}
