//! Reports which directories exist, and changes nothing. Upstream has no counterpart.

use std::path::Path;

use crate::Volumes;
use crate::api::{Entry, Response};
use crate::error::{Context, Error, optional};
use crate::records::State;

impl Volumes {
    pub(crate) fn list(&self) -> Result<Response, Error> {
        let records = self.records.others("")?.into_iter().filter(|(_, record)| record.kept.is_none());
        let entries = records.map(|(volume, record)| Entry {
            volume,
            // One that cannot be inspected is not known to be missing.
            exists: exists(&record.path).unwrap_or(true),
            created: record.state != State::Existed,
            path: record.path,
        });
        Ok(Response::Listed(entries.collect()))
    }
}

pub(crate) fn exists(path: &Path) -> Result<bool, Error> {
    Ok(optional(path.metadata()).context("inspect", path)?.is_some_and(|metadata| metadata.is_dir()))
}
