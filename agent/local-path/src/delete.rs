//! Deletes the directory of a volume. Upstream: the script `teardown`.

use std::path::Path;

use crate::api::{self, Response};
use crate::directory::{self, Directory};
use crate::error::{Context, Error, optional};
use crate::records::{Record, State, VERSION};
use crate::{Volumes, mounts};

impl Volumes {
    pub(crate) fn delete(
        &self,
        volume: &str,
        path: &Path,
        adopt: bool,
        keep_seconds: u64,
    ) -> Result<Response, Error> {
        let kept = |reason: &str| Ok(Response::Kept(format!("{} {reason}", path.display())));
        let mut record = match self.records.get(volume)? {
            Some(record) if record.kept.is_some() => return Ok(Response::Done),
            Some(record) if record.path == path => record.relocated()?,
            Some(record) => return Err(Error::OtherPath { named: path.to_owned(), recorded: record.path }),
            None if optional(path.symlink_metadata()).context("inspect", path)?.is_none() => {
                return Ok(Response::Done);
            }
            None => match adopted(volume, path)?.filter(|_| adopt) {
                Some(record) => record,
                None => return kept("is not recorded as created for this volume"),
            },
        };
        if record.state == State::Existed {
            let _layout = self.layout.lock();
            self.forget(volume, &record)?;
            return kept("existed before the volume");
        }
        if record.real_path.is_symlink() {
            let _layout = self.layout.lock();
            self.forget(volume, &record)?;
            return kept("has been replaced by a symbolic link");
        }
        self.recover(volume, &record)?;
        let directory = Directory::open(&record.real_path)?;
        {
            let _layout = self.layout.lock();
            if let Some(other) = self.other_user(volume, &record)? {
                self.forget(volume, &record)?;
                return kept(&format!("is also used by volume {other}"));
            }
            directory.as_ref().map(mounts::check_unused).transpose()?;
            let is_intact = directory.is_some() && record.state == State::Created;
            if keep_seconds > 0 && is_intact && self.keep(volume, &record, keep_seconds)? {
                return Ok(Response::Done);
            }
            // From here on no new volume gets this directory.
            record.state = State::Deleting;
            let marked = self.records.prepare().and_then(|_| self.records.put(volume, &record));
            match marked {
                // Deleting a volume is how a full disk gets room again.
                Err(error) if error.is_storage_full() => {
                    directory::remove_tree(&record.real_path)?;
                }
                marked => marked?,
            }
        }
        directory::remove_tree(&record.real_path)?;
        let _layout = self.layout.lock();
        self.forget(volume, &record)?;
        tracing::info!(volume, path = %path.display(), "deleted the directory of a local-path volume");
        Ok(Response::Done)
    }

    /// Another volume at or below the directory of a record. Its own record may be from before a move.
    pub(crate) fn other_user(&self, volume: &str, record: &Record) -> Result<Option<String>, Error> {
        let before = self.records.get(volume)?;
        let is_inside = |other: &Record| {
            other.path.starts_with(&record.path)
                || before.iter().chain([record]).any(|own| other.real_path.starts_with(&own.real_path))
        };
        Ok(self.records.others(volume)?.into_iter().find(|(_, other)| is_inside(other)).map(|(name, _)| name))
    }

    /// Removes the parents of a volume that are empty, and then its record.
    pub(crate) fn forget(&self, volume: &str, record: &Record) -> Result<(), Error> {
        record.parents.iter().try_for_each(|parent| directory::remove_if_empty(parent))?;
        self.records.remove(volume)
    }
}

/// A record for a directory that rancher/local-path-provisioner has named after this volume.
fn adopted(volume: &str, path: &Path) -> Result<Option<Record>, Error> {
    let name = path.file_name().and_then(|name| name.to_str());
    let name = name.filter(|name| name.strip_prefix(volume).is_some_and(|rest| rest.starts_with('_')));
    let Some((base, name)) = path.parent().zip(name) else { return Ok(None) };
    let real_path = directory::resolve(&api::clean_base(base)?)?.join(name);
    let (path, parents) = (path.to_owned(), Vec::new());
    Ok(Some(Record {
        version: VERSION,
        state: State::Created,
        path,
        real_path,
        parents,
        base: Some(base.to_owned()),
        kept: None,
    }))
}
