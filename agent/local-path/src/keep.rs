//! Keeps the directory of a deleted volume for a time, and brings it back. Upstream has no counterpart.
//!
//! The directory is renamed to `.deleted-VOLUME` in its parent, which frees its path and stays on its filesystem. Its
//! record follows it. The record changes after the rename on the way out, and before it on the way back. So an
//! interruption leaves one state, an ordinary record with a renamed directory, which [`Volumes::recover`] undoes.

use std::ffi::OsStr;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::api::{self, KeptEntry, Response};
use crate::directory::{self, Directory};
use crate::error::Error;
use crate::records::{Kept, Record, State};
use crate::{Volumes, inspect};

const PREFIX: &str = ".deleted-";

/// The Unix time in seconds.
pub(crate) fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |elapsed| elapsed.as_secs())
}

fn kept_name(volume: &str) -> String {
    format!("{PREFIX}{volume}")
}

/// The volume whose kept directory a path would lead into.
pub(crate) fn reserved_for(path: &Path) -> Option<&str> {
    path.iter().find_map(|name| name.to_str()?.strip_prefix(PREFIX).filter(|rest| rest.starts_with("pvc-")))
}

fn renamed(record: &Record, name: &OsStr, kept: Option<Kept>) -> Record {
    Record {
        // No new volume gets the directory of one that is being deleted.
        state: if kept.is_some() { State::Deleting } else { State::Created },
        path: record.path.with_file_name(name),
        real_path: record.real_path.with_file_name(name),
        kept,
        ..record.clone()
    }
}

impl Volumes {
    /// False if the disk is too full even for that. The caller holds the layout lock.
    pub(crate) fn keep(&self, volume: &str, record: &Record, seconds: u64) -> Result<bool, Error> {
        let since = now();
        let kept =
            Kept { path: record.path.clone(), since, until: since.saturating_add(seconds), cluster: None };
        let moved = renamed(record, OsStr::new(&kept_name(volume)), Some(kept));
        let steps = || -> Result<(), Error> {
            // An adopted volume has no record yet.
            self.records.prepare()?;
            self.records.put(volume, record)?;
            directory::rename(&record.real_path, &moved.real_path)?;
            self.records.put(volume, &moved)
        };
        let result = steps();
        self.may_have_kept.store(true, Ordering::SeqCst);
        match result {
            Ok(()) => {
                tracing::info!(volume, path = %moved.path.display(), seconds, "keeping the directory of a deleted local-path volume");
                Ok(true)
            }
            Err(error) if error.is_storage_full() => {
                tracing::warn!(
                    volume,
                    "not keeping the directory of a deleted local-path volume: the disk is full"
                );
                self.recover(volume, record).map(|()| false)
            }
            Err(error) => Err(error),
        }
    }

    pub(crate) fn list_kept(&self, cluster: &str) -> Result<Response, Error> {
        let (at, mut entries) = (now(), Vec::new());
        for (volume, record) in self.records.others("")? {
            let Some(kept) = record.kept.filter(Kept::is_intact) else { continue };
            if kept.cluster.is_none()
                && let Err(error) = self.set_cluster(&volume, cluster)
            {
                tracing::debug!(volume, %error, "failed to record the cluster of a kept directory; retrying");
            }
            let foreign = kept.cluster.is_some_and(|owner| owner != cluster);
            if !foreign || inspect::exists(&record.path).unwrap_or(true) {
                let expired = kept.until <= at;
                entries.push(KeptEntry { volume, path: kept.path, directory: record.path, expired, foreign });
            }
        }
        Ok(Response::ListedKept { entries, at })
    }

    fn set_cluster(&self, volume: &str, cluster: &str) -> Result<(), Error> {
        let _busy = self.mark_busy(volume)?;
        let Some(mut record) = self.records.get(volume)? else { return Ok(()) };
        let Some(kept) = &mut record.kept else { return Ok(()) };
        kept.cluster = Some(cluster.to_owned());
        self.records.put(volume, &record)
    }

    /// Moves a renamed directory back to where its ordinary record has it.
    pub(crate) fn recover(&self, volume: &str, record: &Record) -> Result<(), Error> {
        let moved = record.real_path.with_file_name(kept_name(volume));
        match record.state == State::Created && Directory::open(&moved)?.is_some() {
            true => directory::rename(&moved, &record.real_path),
            false => Ok(()),
        }
    }

    pub(crate) fn undelete(&self, volume: &str, path: &Path, dry_run: bool) -> Result<Response, Error> {
        let path = api::clean_base(path)?;
        let Some(record) = self.records.get(volume)? else {
            // A `pathPattern` may have given the path to another volume since.
            let is_taken = self.records.others(volume)?.iter().any(|(_, other)| other.path == path);
            return Ok(Response::Exists(!is_taken && inspect::exists(&path)?));
        };
        let record = record.relocated()?;
        if record.volume_path() != path {
            return Err(Error::OtherPath { named: path, recorded: record.volume_path().to_owned() });
        }
        let is_intact = record.kept.as_ref().map_or(record.state != State::Deleting, Kept::is_intact);
        if !is_intact {
            return Ok(Response::Exists(false));
        }
        if Directory::open(&record.real_path.with_file_name(kept_name(volume)))?.is_none() {
            return Ok(Response::Exists(record.kept.is_none() && inspect::exists(&path)?));
        }
        let restored = renamed(&record, path.file_name().unwrap_or_default(), None);
        let _layout = self.layout.lock();
        if let Some(volume) = self.other_user(volume, &restored)? {
            return Err(Error::Overlaps { path, volume });
        }
        // The kubelet creates the missing directory of a hostPath volume, and a rename replaces an empty one.
        if restored.real_path.read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
            return Err(Error::NotEmpty(path));
        }
        if dry_run {
            return Ok(Response::Recoverable);
        }
        self.confirmed.lock().remove(volume);
        self.records.put(volume, &restored)?;
        self.recover(volume, &restored)?;
        tracing::info!(volume, path = %path.display(), "restored the directory of a deleted local-path volume");
        Ok(Response::Exists(true))
    }
}
