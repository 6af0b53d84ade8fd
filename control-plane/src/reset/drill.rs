//! `skiff etcd-snapshot drill`: verifies a snapshot by test-restoring it. K3s has no counterpart.
//!
//! The snapshot is restored into a scratch directory, and must pass the checks of a restore. The caller then starts
//! a member there. What that serves is compared with the snapshot, and with the running cluster if that is in the
//! snapshot's epoch and has not compacted its revision. Nothing is left behind.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use skiff_backup::Repository;
use skiff_net::process::{DirLock, lock_dir};
use skiff_raft::offline::{MemberFiles, MemberState};
use skiff_remote::RemoteStore;
use skiff_store::engine::rocks::{RocksEngine, RocksOptions, mirror};
use skiff_store::pb::etcdserverpb as pb;
use skiff_store::scratch::Scratch;
use skiff_store::{Read, ReadReply, Store, StoreExt};

use super::checks::{Candidate, check_directory};
use super::error::Error;
use super::report::reached;
use super::{CreateMember, ResetOptions, ResetPolicy, Restore, Source};
use crate::blocking;
use crate::etcd::{etcdctl, remote};
use crate::identity::ClusterIdentity;
use crate::layout::Layout;
use crate::pki::{Names, Pki};

/// The scratch directory, under `server/db`.
const DIR: &str = "drill";
/// The timeout for the restored member to respond.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// The timeout for the running cluster to respond.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A summary of a store's contents at a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct StoreState {
    revision: i64,
    compacted: i64,
    keys: i64,
    hash: u32,
}

/// A snapshot that was restored into a scratch directory, which is deleted on drop.
pub struct Drill {
    layout: Layout,
    started: Instant,
    source: Source,
    expected: StoreState,
    /// The cluster and epoch of the snapshot, once it is checked.
    origin: Option<ClusterIdentity>,
    is_of_other_epoch: bool,
    warnings: Vec<String>,
    _scratch: Scratch,
    _lock: DirLock,
}

/// How the restored member compares with the running cluster, if it does not differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    /// Both have the same data at the snapshot's revision.
    Equal,
    /// No cluster is running here, it is in another epoch, or it has compacted that revision.
    Skipped,
}

/// Where the [`CreateMember`] of a drill must create the data directory.
#[must_use]
pub fn data_dir(layout: &Layout) -> PathBuf {
    layout.db().join(DIR).join("etcd")
}

impl Drill {
    /// Fetches a snapshot and restores it into [`data_dir`].
    ///
    /// # Errors
    /// Another drill is running, or the snapshot is missing or corrupt.
    pub async fn restore(
        repository: &Repository,
        layout: &Layout,
        request: &Restore,
        create_member: impl CreateMember,
    ) -> Result<Drill, String> {
        let started = Instant::now();
        let dir = layout.db().join(DIR);
        let _lock = lock_dir("restore drill directory", &dir)?;
        clear(&dir)?;
        let _scratch = Scratch::new(dir.clone());
        let mut source = Source::snapshot(repository, &dir.join("fetched"), request).await?;
        let data_dir = data_dir(layout);
        let (source, expected) = blocking(move || {
            create_member(&mut source)?;
            let expected = offline_state(&data_dir).map_err(|error| source.explain(&error))?;
            Ok((source, expected))
        })
        .await?;
        Ok(Drill {
            layout: layout.clone(),
            started,
            source,
            expected,
            origin: None,
            is_of_other_epoch: false,
            warnings: Vec::new(),
            _scratch,
            _lock,
        })
    }

    /// Runs the checks of a restore on this server, except that its servers are stopped. Call it before a member is
    /// started.
    ///
    /// # Errors
    /// What the restore would fail with.
    pub async fn check(&mut self, options: &ResetOptions<'_>, policy: &ResetPolicy) -> Result<(), String> {
        check_directory(&self.layout).map_err(Error::refusal)?;
        let candidate = Candidate { layout: &self.layout, options, policy, source: &self.source };
        let member = data_dir(&self.layout);
        let checked = candidate.check(&member, &member.with_file_name("look")).await;
        let checked = checked.map_err(|error| candidate.refusal(error))?;
        let held = ClusterIdentity::held(&self.layout).ok().flatten();
        self.is_of_other_epoch = held.is_some() && held != checked.origin;
        (self.origin, self.warnings) = (checked.origin, checked.warnings);
        Ok(())
    }

    /// Compares `member`, started from [`data_dir`], with the snapshot and with the running cluster.
    ///
    /// # Errors
    /// The member does not respond, or its data differs.
    pub async fn verify(&self, member: &dyn Store) -> Result<Comparison, String> {
        let (name, expected) = (self.source.name(), self.expected);
        let served = tokio::time::timeout(START_TIMEOUT, wait_for_state(member, expected.revision)).await;
        let found = served.map_err(|_| "timed out waiting for the restored member".to_owned())?;
        if found != expected {
            return Err(format!(
                "{name}: the restored member serves {found:?}, but the snapshot contains {expected:?}"
            ));
        }
        if self.is_of_other_epoch {
            return Ok(Comparison::Skipped);
        }
        compare(&self.layout, member, expected).await.map_err(|problem| format!("{name}: {problem}"))
    }

    /// The report of a successful drill.
    #[must_use]
    pub fn report(&self, comparison: Comparison) -> Value {
        json!({
            "snapshot": self.source.name(),
            "revision": self.expected.revision,
            "compactRevision": self.expected.compacted,
            "keys": self.expected.keys,
            "hash": self.expected.hash,
            "cluster": match comparison {
                Comparison::Equal => "equal",
                Comparison::Skipped if self.is_of_other_epoch => "not compared: it is in another epoch",
                Comparison::Skipped => "not compared: no cluster runs here on the embedded etcd, or it has compacted that revision",
            },
            "seconds": self.started.elapsed().as_secs_f64(),
            "clusterID": self.origin.as_ref().map(|origin| &origin.id),
            "epoch": self.origin.as_ref().map(|origin| origin.epoch),
            "reached": reached(&self.source),
            "warnings": self.warnings,
        })
    }
}

/// Deletes the leftovers of a killed drill.
fn clear(dir: &Path) -> Result<(), String> {
    for name in ["fetched", "etcd", "etcd.restoring", "look"] {
        match std::fs::remove_dir_all(dir.join(name)) {
            Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
                return Err(format!("failed to delete {}: {e}", dir.join(name).display()));
            }
            _ => {}
        }
    }
    Ok(())
}

/// The state in the files of a stopped member.
fn offline_state(data_dir: &Path) -> Result<StoreState, skiff_store::Error> {
    let copy = Scratch::new(data_dir.with_file_name("look"));
    let files = MemberFiles::open(data_dir)?;
    mirror(&files.state, copy.path())?;
    let options = RocksOptions { compact: false, ..RocksOptions::default() };
    let engine = Arc::new(RocksEngine::open(copy.path(), &options)?);
    let mvcc = MemberState::of_member(&files, engine)?.mvcc;
    let ReadReply::HashKv(hash) = mvcc.read(None, &Read::HashKv(pb::HashKvRequest::default()))? else {
        return Err(skiff_store::Error::Other("unexpected response to HashKV".to_owned()));
    };
    Ok(StoreState {
        revision: hash.hash_revision,
        compacted: hash.compact_revision,
        keys: mvcc.key_count() as i64,
        hash: hash.hash,
    })
}

/// Polls a store until it returns its state at a revision.
async fn wait_for_state(store: &dyn Store, revision: i64) -> StoreState {
    loop {
        match state_at(store, revision).await {
            Ok(state_at) => return state_at,
            Err(error) => tracing::debug!(%error, "waiting for the restored member"),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn state_at(store: &dyn Store, revision: i64) -> Result<StoreState, skiff_store::Error> {
    let all = bytes::Bytes::from_static(b"\0");
    let count = pb::RangeRequest {
        key: all.clone(),
        range_end: all,
        revision,
        count_only: true,
        ..Default::default()
    };
    let keys = store.range(count).await?.count;
    let hash = store.hash_kv(pb::HashKvRequest { revision }).await?;
    Ok(StoreState { revision: hash.hash_revision, compacted: hash.compact_revision, keys, hash: hash.hash })
}

/// Compares the restored member with the running cluster.
async fn compare(layout: &Layout, member: &dyn Store, expected: StoreState) -> Result<Comparison, String> {
    let Some(cluster) = connect_to_cluster(layout) else { return Ok(Comparison::Skipped) };
    let live = tokio::time::timeout(CLUSTER_TIMEOUT, state_at(&*cluster, expected.revision)).await;
    cluster.stop();
    let Ok(Ok(live)) = live else { return Ok(Comparison::Skipped) };
    // The hash depends on the compact revision, so compact the copy to match the cluster.
    if live.compacted > expected.compacted {
        let request = pb::CompactionRequest { revision: live.compacted, ..Default::default() };
        member.compact(request).await.map_err(|error| error.to_string())?;
    }
    let restored = state_at(member, expected.revision).await.map_err(|error| error.to_string())?;
    match restored == live {
        true => Ok(Comparison::Equal),
        false => Err(format!(
            "the running cluster has different data at that revision: {live:?}, restored: {restored:?}. Compare \
             the members with `etcdctl endpoint hashkv --cluster`"
        )),
    }
}

/// A client of the etcd that the local server uses, if there is one.
fn connect_to_cluster(layout: &Layout) -> Option<Arc<RemoteStore>> {
    let pki = Pki::new(layout.tls(), Names::default());
    remote::connect(&pki, &etcdctl::endpoints(layout)?).ok().map(|(store, _)| store)
}
