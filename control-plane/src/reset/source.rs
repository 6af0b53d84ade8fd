//! The source of a reset: this server's own data, or a chain of snapshots.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use skiff_backup::place::{Backend, Folder, check_name};
use skiff_backup::{Info, Notes, Repository, Silent};
use skiff_net::process::{DirLock, lock_for_reading};
use skiff_raft::offline::{MemberFiles, MemberState};
use skiff_store::engine::Engine;
use skiff_store::engine::rocks::{RocksEngine, RocksOptions, mirror};
use skiff_store::etcd_snapshot::{EtcdSnapshot, fill_chain};
use skiff_store::mvcc::{Entry, Mvcc, MvccConfig};
use skiff_store::pb::etcdserverpb as pb;
use skiff_store::pb::mvccpb::KeyValue;
use skiff_store::pb::skiff::v1::{Command, command::Op};
use skiff_store::scratch::Scratch;
use skiff_store::{Error, Read, ReadReply};

use super::disk_space;
use super::encrypted::EncryptedObjects;
use super::request::{Restore, Until};
use crate::bootstrap::is_ours;
use crate::files;
use crate::layout::Layout;
use crate::snapshots::{Selection, rfc3339};

/// The key range of bootstrap data, in both K3s and Skiff.
const BOOTSTRAP: (&[u8], &[u8]) = (b"/bootstrap/", b"/bootstrap0");

/// The data that a new member is created from.
pub enum Source {
    /// This server's own data, locked against writers.
    Own {
        /// Its data directory.
        dir: PathBuf,
        /// Holds the copy that is opened in its place.
        stand_in: Scratch,
        /// Keeps a member from starting there.
        _lock: Option<DirLock>,
    },
    /// Snapshots.
    Snapshot(Box<SnapshotChain>),
}

/// A full snapshot and its increments, verified and open.
pub struct SnapshotChain {
    /// The location of the last one.
    pub(super) name: String,
    names: Vec<String>,
    files: Vec<EtcdSnapshot>,
    until: Until,
    /// The revision of the restored data, before it is bumped.
    pub(super) revision: i64,
    /// The number of K3s bootstrap records that were dropped.
    pub(super) k3s_records: usize,
    /// Objects whose key is not restored.
    pub(super) encrypted: Option<EncryptedObjects>,
    /// The time that the restored data reaches, in Unix milliseconds, if the snapshots record it.
    pub(super) reached: Option<i64>,
    /// Why these snapshots may not be the ones that the user expects.
    pub(super) warnings: Vec<String>,
    _fetched: Scratch,
}

impl Source {
    /// This server's own data; `scratch` must not exist yet.
    ///
    /// # Errors
    /// There is no complete data, it is in use, or the disk is too full.
    pub(super) fn own(layout: &Layout, scratch: &Path) -> Result<Source, String> {
        if !layout.has_member() {
            return Err(format!(
                "no datastore found in {}: specify a snapshot with --cluster-reset-restore-path, or start without \
                 --cluster-reset to create a new cluster",
                layout.etcd().display()
            ));
        }
        if layout.joining().exists() {
            return Err("this server had not finished joining, so its data is incomplete: reset another server, and join \
                 this one to it"
                .to_owned());
        }
        let lock = lock_for_reading(&layout.etcd()).map_err(|problem| format!("{problem}; stop it first"))?;
        disk_space::check(&layout.db(), 0)?;
        Ok(Source::Own { dir: layout.etcd(), stand_in: Scratch::new(scratch.to_owned()), _lock: lock })
    }

    /// Fetches a snapshot chain from `repository` or from a file into `scratch`, which must not exist yet,
    /// and checks that there is disk space to restore it.
    ///
    /// # Errors
    /// The snapshot is not found, or does not fit.
    pub(crate) async fn snapshot(
        repository: &Repository,
        scratch: &Path,
        restore: &Restore,
    ) -> Result<Source, String> {
        // Beside a running server, an increment may be merged into another between the listing and the read.
        match Source::fetch(repository, scratch, restore).await? {
            Ok(source) => Ok(source),
            Err(_) => Source::fetch(repository, scratch, restore).await?,
        }
    }

    /// The inner error is a listed file that has vanished.
    async fn fetch(
        repository: &Repository,
        scratch: &Path,
        restore: &Restore,
    ) -> Result<Result<Source, String>, String> {
        let fetched = Scratch::new(scratch.to_owned());
        files::make_dir(scratch)?;
        let (selection, chain) =
            select_chain(&repository.clone().with_scratch(scratch), scratch, restore).await?;
        let name = chain.last().map(|info| info.location.clone()).unwrap_or_default();
        // A compressed file can be much larger once unpacked, so check again afterwards.
        disk_space::check(scratch, chain.iter().map(|info| info.size).sum())?;
        let (mut files, mut size) = (Vec::new(), 0_u64);
        for info in &chain {
            let failed = |cause: String| {
                let older = selection.before(info).map(|older| {
                    format!(
                        ". To use the older {} of {}, specify that name",
                        older.name,
                        rfc3339(older.created)
                    )
                });
                format!("{cause}; nothing was changed{}", older.unwrap_or_default())
            };
            let opened = selection.repository.unpack_with_size(&info.name, &Silent).await;
            let opened = opened.map_err(|error| failed(error.to_string()))?;
            let Some((file, bytes)) = opened else {
                return Ok(Err(failed(format!("snapshot {} not found", info.name))));
            };
            size += bytes;
            files.push(file);
        }
        disk_space::check(scratch, size.saturating_mul(3) / 2)?;
        let until = restore.until;
        Ok(Ok(Source::Snapshot(Box::new(SnapshotChain {
            name,
            names: chain.into_iter().map(|info| info.name).collect(),
            files,
            until,
            revision: 0,
            k3s_records: 0,
            encrypted: None,
            reached: None,
            warnings: selection.warnings,
            _fetched: fetched,
        }))))
    }

    /// Its path or URL, for messages.
    pub(crate) fn name(&self) -> String {
        match self {
            Source::Own { dir, .. } => dir.display().to_string(),
            Source::Snapshot(chain) => chain.name.clone(),
        }
    }

    /// Prefixes an error with the source's name.
    pub fn explain(&self, error: &Error) -> String {
        format!("{}: {error}; nothing was changed", self.name())
    }

    /// Creates the database in `dir`, which must not exist yet. Blocks.
    ///
    /// # Errors
    /// The source is corrupt, or a write failed.
    pub fn fill(&mut self, dir: &Path) -> Result<(), Error> {
        match self {
            Source::Own { dir: own, stand_in, .. } => {
                let files = MemberFiles::open(own)?;
                mirror(&files.state, stand_in.path())?;
                let state = MemberState::of_survivor(&files, open(stand_in.path())?)?;
                state.mvcc.checkpoint(dir).map(drop)
            }
            Source::Snapshot(chain) => chain.fill(dir),
        }
    }
}

/// The snapshots that lead to the target, oldest first, and their repository, which may use the directory `scratch`.
///
/// # Errors
/// The snapshot or one that it builds on is not found.
pub async fn find_chain(
    repository: &Repository,
    scratch: &Path,
    restore: &Restore,
) -> Result<(Repository, Vec<Info>), String> {
    let (selection, chain) = select_chain(repository, scratch, restore).await?;
    selection.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    Ok((selection.repository, chain))
}

async fn select_chain(
    repository: &Repository,
    scratch: &Path,
    restore: &Restore,
) -> Result<(Selection, Vec<Info>), String> {
    let path = Path::new(restore.path.strip_prefix("file://").unwrap_or(&restore.path));
    let failed = |e: std::io::Error| format!("{}: {e}", path.display());
    if path.is_file() {
        let path = std::path::absolute(path).map_err(failed)?;
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        // Its parents are in the same directory. Other tools may use names that a backend rejects.
        let (folder, name) = match check_name(&name) {
            Ok(()) if name != NEWEST => (path.parent().unwrap_or(Path::new("/")).to_owned(), name),
            _ => {
                std::os::unix::fs::symlink(&path, scratch.join("named")).map_err(failed)?;
                (scratch.to_owned(), "named".to_owned())
            }
        };
        let folder = Folder::new(folder);
        // Another cluster may have a file of the same name in the repository.
        let entry = folder.entry(&name).await.map_err(|error| error.to_string())?;
        let cluster = entry.as_ref().and_then(skiff_backup::Entry::cluster);
        let beside = repository.clone().with_first(Arc::new(folder)).with_cluster(cluster);
        let selection =
            Selection::new(&beside, &name, Until::End).await.map_err(|error| error.to_string())?;
        let chain = selection.chain().map_err(|error| error.to_string())?;
        return Ok((selection, chain));
    }
    let is_url = restore.path.contains("://");
    if restore.path.contains('/') && !is_url {
        return Err(format!("file {} not found; list snapshots with skiff etcd-snapshot ls", path.display()));
    }
    let with_hint = |error: skiff_backup::Error| match is_url {
        true => {
            format!("{error}. A snapshot in S3 requires the S3 flags: --etcd-s3, --etcd-s3-endpoint, ...")
        }
        false => error.to_string(),
    };
    let name = restore.path.rsplit('/').next().unwrap_or_default();
    let selection =
        Selection::new(repository, name, restore.until).await.map_err(|error| error.to_string())?;
    let chain = selection.chain().map_err(with_hint)?;
    Ok((selection, chain))
}

/// The snapshot name that selects the newest snapshot, or whichever reaches the target revision or time.
pub const NEWEST: &str = "newest";

impl SnapshotChain {
    fn fill(&mut self, dir: &Path) -> Result<(), Error> {
        let (mut moments, mut ends) = (Vec::new(), Vec::new());
        let mut origins = Vec::new();
        for (name, snapshot) in self.names.iter().zip(&self.files) {
            let notes =
                Notes::decode(name, &snapshot.notes()).map_err(|error| Error::Other(error.to_string()))?;
            if let Some(notes) = notes {
                moments.extend(notes.moments.iter().map(|moment| (moment.at, moment.revision)));
                moments.push((notes.created + MAX_QUEUE_MILLIS, snapshot.revision()));
                ends.push((notes.created, snapshot.revision()));
                origins.extend(notes.origin);
            }
        }
        if origins.windows(2).any(|pair| !pair[0].is_same_history(&pair[1])) {
            return Err(Error::Other("it builds on a snapshot of another cluster or epoch".to_owned()));
        }
        let until = match self.until {
            Until::End => None,
            Until::Revision(revision) => Some(revision),
            Until::Time(at) => Some(revision_at(&moments, at)?),
        };
        let end = ends.last().map(|(created, _)| *created);
        self.reached = match self.until {
            Until::End => end,
            Until::Time(at) => end.min(Some(at)),
            Until::Revision(revision) => time_of(&[moments, ends].concat(), revision),
        };
        if let (Until::Time(at), Some(end)) = (self.until, end)
            && at - end > 1000
        {
            self.warnings.push(format!(
                "the data reaches only {}, not the requested {}",
                rfc3339(end),
                rfc3339(at)
            ));
        }
        std::fs::create_dir(dir).map_err(|e| Error::Storage(format!("{}: {e}", dir.display())))?;
        let engine = open(dir)?;
        fill_chain(&self.files, until, engine.clone())?;
        engine.flush()?;
        let mvcc = Mvcc::open(engine.clone(), MvccConfig::default())?;
        let (ours, k3s_records) =
            bootstrap(&mvcc)?.into_iter().partition::<Vec<_>, _>(|kv| is_ours(&kv.value));
        // Skiff's own encryption keys are restored with the data.
        if ours.is_empty() {
            self.encrypted = EncryptedObjects::find(&mvcc)?;
        }
        self.k3s_records = k3s_records.len();
        delete_k3s_bootstrap(&mvcc, &engine, k3s_records)?;
        self.revision = mvcc.revision();
        Ok(())
    }
}

/// How long after its creation time a snapshot is certainly complete; it may have been queued.
const MAX_QUEUE_MILLIS: i64 = 5 * 60 * 1000;

/// The latest revision at a point in time.
fn revision_at(moments: &[(i64, i64)], at: i64) -> Result<i64, Error> {
    let before = moments.iter().filter(|(then, _)| *then <= at).map(|(_, revision)| *revision);
    before.max().ok_or_else(|| {
        Error::Other("it does not go back to that time; try an earlier snapshot, or --to-revision".to_owned())
    })
}

/// When a revision was first seen to be written; unknown if it is older than all moments.
fn time_of(moments: &[(i64, i64)], revision: i64) -> Option<i64> {
    let first = moments.iter().filter(|(_, seen)| *seen >= revision).map(|(then, _)| *then).min();
    first.filter(|_| moments.iter().any(|(_, seen)| *seen <= revision))
}

pub(super) fn open(dir: &Path) -> Result<Arc<RocksEngine>, Error> {
    let options = RocksOptions { compact: false, ..RocksOptions::default() };
    RocksEngine::open(dir, &options).map(Arc::new)
}

/// The bootstrap records, whether Skiff's or K3s's.
fn bootstrap(mvcc: &Mvcc) -> Result<Vec<KeyValue>, Error> {
    let (key, range_end) = (Bytes::from_static(BOOTSTRAP.0), Bytes::from_static(BOOTSTRAP.1));
    let request = pb::RangeRequest { key, range_end, ..Default::default() };
    let ReadReply::Range(found) = mvcc.read(None, &Read::Range(request))? else { return Ok(Vec::new()) };
    Ok(found.kvs)
}

/// Deletes K3s's bootstrap data, which occupies the same keys as Skiff's and only K3s can decrypt.
fn delete_k3s_bootstrap(mvcc: &Mvcc, engine: &RocksEngine, k3s_records: Vec<KeyValue>) -> Result<(), Error> {
    let delete = |kv: KeyValue| {
        Command::from(Op::DeleteRange(pb::DeleteRangeRequest { key: kv.key, ..Default::default() }))
    };
    let commands: Vec<Command> = k3s_records.into_iter().map(delete).collect();
    if !commands.is_empty() {
        let (term, index) = (mvcc.export_view().stored().applied_term, mvcc.applied_index() + 1);
        mvcc.apply(&[Entry { term, index, position: mvcc.position(), commands }])?;
        engine.flush()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_has_the_newest_revision_before_it() {
        let moments = [(10, 100), (20, 100), (30, 150), (30, 160)];
        for (at, revision) in [(10, 100), (29, 100), (30, 160), (99, 160)] {
            assert_eq!(revision_at(&moments, at).unwrap(), revision, "{at}");
        }
        assert!(revision_at(&moments, 9).is_err());
        assert_eq!([99, 100, 101].map(|revision| time_of(&moments, revision)), [None, Some(10), Some(30)]);
    }
}
