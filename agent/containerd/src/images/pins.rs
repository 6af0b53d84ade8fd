//! Which file has pinned which images, kept across restarts. K3s: `images/.cache.json`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use tracing::warn;

use super::ImportError;
use super::ctr::Ctr;
use super::source::Fingerprint;
use crate::files::{self, blocking};

/// What an import has left in containerd.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Record {
    /// Of the file as it was imported; none if that succeeded only in part.
    pub(super) fingerprint: Option<Fingerprint>,
    /// The extra registries under which its images were tagged.
    pub(super) registries: Vec<String>,
    /// All names that are pinned.
    pub(super) names: BTreeSet<String>,
}

/// The records, by file name.
#[derive(Debug)]
pub(super) struct Pins {
    path: PathBuf,
    pub(super) records: BTreeMap<String, Record>,
}

impl Pins {
    /// A missing or damaged file only means that everything is imported again.
    pub(super) async fn load(path: PathBuf) -> Pins {
        blocking(move || {
            let records = std::fs::read(&path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
            Pins { path, records: records.unwrap_or_default() }
        })
        .await
    }

    /// Replaces or removes a file's record, and unpins the names that no file has any more.
    pub(super) async fn set(
        &mut self,
        ctr: &Ctr,
        file: &str,
        record: Option<Record>,
    ) -> Result<(), ImportError> {
        if self.records.get(file) == record.as_ref() {
            return Ok(());
        }
        let others = self.records.iter().filter(|(name, _)| *name != file).map(|(_, other)| other);
        let kept: BTreeSet<&String> = others.chain(&record).flat_map(|record| &record.names).collect();
        for name in self.records.get(file).into_iter().flat_map(|old| &old.names) {
            if !kept.contains(name) {
                ctr.set_pinned(name, false).await?;
            }
        }
        match record {
            Some(record) => self.records.insert(file.to_owned(), record),
            None => self.records.remove(file),
        };
        let (path, text) = (self.path.clone(), serde_json::to_string(&self.records).unwrap_or_default());
        if let Err(error) = blocking(move || files::replace(&path, &text)).await {
            warn!(%error, "image archives will be imported again at the next start");
        }
        Ok(())
    }
}
