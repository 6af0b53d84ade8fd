//! The cluster-wide snapshot index. It is stored in the datastore so that any server can list all snapshots;
//! the storage backends are the source of truth. K3s: `ReconcileSnapshotData` of `pkg/etcd/snapshot.go`.

use bytes::Bytes;
use skiff_store::Error;
use skiff_store::watch::Watcher;

use super::file::SnapshotFile;
use crate::records::{Change, Record, Records};

/// The key prefix of the entries.
const PREFIX: &str = "/skiff/snapshots/";
/// The maximum number of entries per backend; older snapshots are not listed.
pub(super) const MAX_ENTRIES: usize = 500;
/// The maximum number of changes per transaction.
const BATCH: usize = 64;

/// The index at the time it was read.
pub(super) struct SnapshotIndex {
    records: Records,
    entries: Vec<(SnapshotFile, Record)>,
}

impl SnapshotIndex {
    /// Reads the index, skipping entries that do not parse: another version may have written them.
    ///
    /// # Errors
    /// The datastore request failed.
    pub(super) async fn read(records: &Records) -> Result<SnapshotIndex, Error> {
        let listed = records.list(PREFIX).await?;
        let entry = |(key, record): (String, Record)| match serde_json::from_slice(&record.value) {
            Ok(file) => Some((file, record)),
            Err(error) => {
                tracing::debug!(%error, key, "failed to parse a snapshot record");
                None
            }
        };
        Ok(SnapshotIndex {
            records: records.clone(),
            entries: listed.into_iter().filter_map(entry).collect(),
        })
    }

    /// All entries.
    pub(super) fn files(&self) -> impl Iterator<Item = &SnapshotFile> {
        self.entries.iter().map(|(file, _)| file)
    }

    /// Replaces the entries selected by `ours` with `found`, writing only differences. Returns the number of
    /// changes.
    ///
    /// # Errors
    /// The datastore request failed; some changes may have been written.
    pub(super) async fn settle(
        &self,
        found: Vec<SnapshotFile>,
        ours: impl Fn(&SnapshotFile) -> bool,
    ) -> Result<usize, Error> {
        let mut changes = Vec::new();
        for (file, record) in self.entries.iter().filter(|(file, _)| ours(file)) {
            if !found.iter().any(|other| other.metadata.name == file.metadata.name) {
                // A concurrent update of the entry wins.
                changes.push(Change::DeleteAt(key_of(file), record.revision));
            }
        }
        for mut file in found {
            let known = self.files().find(|known| known.metadata.name == file.metadata.name);
            if let Some(known) = known {
                file.keep_annotations(known);
            }
            if known != Some(&file) {
                changes.push(put(&file)?);
            }
        }
        for batch in changes.chunks(BATCH) {
            if !self.records.change(batch).await? {
                tracing::debug!("another server changed the snapshot list concurrently; reconciling later");
            }
        }
        Ok(changes.len())
    }
}

/// As [`all_here`], without other clusters' snapshots: they are no backup of this one. Nor is a file of no known
/// cluster that its node took before one of those.
pub(crate) async fn listed_here(records: &Records) -> Result<Vec<SnapshotFile>, Error> {
    let (foreign, mut files): (Vec<_>, Vec<_>) =
        all_here(records).await?.into_iter().partition(SnapshotFile::is_foreign);
    files.retain(|file| {
        let follows = |other: &SnapshotFile| {
            other.spec.node_name == file.spec.node_name
                && other.status.creation_time >= file.status.creation_time
        };
        !file.status.ready_to_use || file.origin().is_some() || !foreign.iter().any(follows)
    });
    Ok(files)
}

/// The entries that parse, from this server's possibly stale copy of the data.
pub(super) async fn all_here(records: &Records) -> Result<Vec<SnapshotFile>, Error> {
    let listed = records.list_here(PREFIX).await?;
    Ok(listed.iter().filter_map(|(_, record)| serde_json::from_slice(&record.value).ok()).collect())
}

/// Adds entries, or replaces them.
///
/// # Errors
/// The datastore request failed.
pub(super) async fn add(records: &Records, files: &[SnapshotFile]) -> Result<(), Error> {
    let changes = files.iter().map(put).collect::<Result<Vec<_>, _>>()?;
    match changes.is_empty() {
        true => Ok(()),
        false => records.change(&changes).await.map(drop),
    }
}

/// Deletes an entry if it exists.
///
/// # Errors
/// The datastore request failed.
pub(super) async fn forget(records: &Records, file: &SnapshotFile) -> Result<(), Error> {
    records.delete(&key_of(file)).await.map(drop)
}

/// Watches the entries from a revision on.
pub(super) fn watch(records: &Records, start_revision: i64) -> Watcher {
    records.watch(PREFIX, start_revision)
}

fn put(file: &SnapshotFile) -> Result<Change, Error> {
    let text = serde_json::to_vec(file).map_err(|error| Error::Other(error.to_string()))?;
    Ok(Change::Put(key_of(file), Bytes::from(text)))
}

fn key_of(file: &SnapshotFile) -> String {
    format!("{PREFIX}{}", file.metadata.name)
}

#[cfg(test)]
mod tests {
    use skiff_backup::Kind;

    use super::*;
    use crate::records::in_memory;

    fn file(node: &str, name: &str) -> SnapshotFile {
        let mut file = SnapshotFile::failed(node, name, Kind::Scheduled, 0, "");
        file.metadata.name = name.to_owned();
        file
    }

    async fn names(records: &Records) -> Vec<String> {
        SnapshotIndex::read(records).await.unwrap().files().map(|file| file.metadata.name.clone()).collect()
    }

    #[tokio::test]
    async fn each_server_settles_its_own_and_writes_nothing_where_nothing_changed() {
        let records = in_memory();
        add(&records, &[file("s1", "a").with_token("t"), file("s1", "b"), file("s2", "c")]).await.unwrap();
        let of_first = |file: &SnapshotFile| file.storage() == "s1";
        let index = SnapshotIndex::read(&records).await.unwrap();
        let found = || vec![file("s1", "a"), file("s1", "d")];
        assert_eq!(index.settle(found(), of_first).await.unwrap(), 2);
        assert_eq!(names(&records).await, ["a", "c", "d"]);
        let index = SnapshotIndex::read(&records).await.unwrap();
        assert_eq!(index.settle(found(), of_first).await.unwrap(), 0, "idle");
        assert_eq!(index.files().next().and_then(SnapshotFile::token), Some("t"));
    }

    #[tokio::test]
    async fn a_concurrently_rewritten_entry_stays() {
        let records = in_memory();
        add(&records, &[file("s3", "a")]).await.unwrap();
        let index = SnapshotIndex::read(&records).await.unwrap();
        add(&records, &[file("s3", "a").with_token("new")]).await.unwrap();
        index.settle(Vec::new(), |_| true).await.unwrap();
        assert_eq!(names(&records).await, ["a"]);
    }
}
