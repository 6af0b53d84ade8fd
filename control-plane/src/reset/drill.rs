//! `skiff etcd-snapshot drill`: whether a snapshot can be restored, by restoring it.
//!
//! A member is made of it in a scratch folder and started, on Unix sockets alone. What it then
//! serves is compared with what stands in the snapshot, and with the running cluster, if this
//! server takes part in one and its history still reaches back that far. Nothing is left.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use skiff_backup::Repository;
use skiff_control_plane::files;
use skiff_control_plane::layout::Layout;
use skiff_control_plane::pki::{Ca, Names, Pki};
use skiff_raft::offline::{MemberFiles, MemberState};
use skiff_remote::{Options, RemoteStore};
use skiff_sql::endpoint::{EtcdEndpoint, TlsFiles};
use skiff_store::engine::rocks::{RocksEngine, RocksOptions, mirror};
use skiff_store::pb::etcdserverpb as pb;
use skiff_store::scratch::Scratch;
use skiff_store::{Read, ReadReply, Store, StoreExt};
use tokio::sync::watch;

use super::reset::{Restore, Source};
use crate::cli::{Request, Settings};
use crate::config::Config as EtcdConfig;
use crate::datastore::blocking;
use crate::etcd::Running;
use crate::kine::upstream;
use crate::process;
use crate::util::arguments::Arguments;
use crate::util::restore::{self, Unmade};
use crate::util::scratch;

/// Below the server's databases.
const FOLDER: &str = "drill";
/// The member has this long until it answers.
const STARTING: Duration = Duration::from_secs(120);
/// The running cluster has this long to answer.
const ASKING: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(50);

/// What a store holds at a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Holding {
    revision: i64,
    compacted: i64,
    keys: i64,
    hash: u32,
}

/// Restores a snapshot on trial; answers what was found.
///
/// # Errors
/// A sentence: it could not be restored, or holds something else than it should.
pub(crate) async fn drill(
    repository: &Repository,
    layout: &Layout,
    wanted: &Restore,
) -> Result<Value, String> {
    let begun = Instant::now();
    let dir = layout.db().join(FOLDER);
    let _lock = process::lock_dir("restore drill directory", &dir)?;
    clear(&dir)?;
    let _scratch = Scratch::new(dir.clone());
    let sockets = scratch::Scratch::new(&Arguments::default())?;
    let mut source = Source::snapshot(repository, &dir.join("fetched"), wanted).await?;
    let config = settings(&dir.join("etcd"), sockets.path())?;
    let (source, config, expected) = blocking(move || {
        restore::make(&config, None, |dir| source.fill(dir)).map_err(|unmade| match unmade {
            Unmade::Contents(error) => source.explain(&error),
            Unmade::Place(problem) => problem,
        })?;
        let expected = at_rest(&config.data_dir).map_err(|error| source.explain(&error))?;
        Ok((source, config, expected))
    })
    .await?;
    let mut member = Running::start(config).await?;
    let served = tokio::time::timeout(STARTING, serving(&*member.node(), expected.revision)).await;
    let compared = match &served {
        Ok(found) if *found == expected => compare(layout, &*member.node(), expected).await,
        _ => Ok(None),
    };
    member.stop().await;
    let found = served.map_err(|_| "timed out waiting for the restored member".to_owned())?;
    if found != expected {
        return Err(format!(
            "{}: the restored member serves {found:?}, but the snapshot contains {expected:?}",
            source.name()
        ));
    }
    let cluster = match compared {
        Ok(Some(())) => "equal".to_owned(),
        Ok(None) => "not compared: no cluster runs here, or it has compacted that revision".to_owned(),
        Err(problem) => return Err(format!("{}: {problem}", source.name())),
    };
    Ok(json!({
        "snapshot": source.name(),
        "revision": expected.revision,
        "compactRevision": expected.compacted,
        "keys": expected.keys,
        "hash": expected.hash,
        "cluster": cluster,
        "seconds": begun.elapsed().as_secs_f64(),
    }))
}

/// Deletes what a drill left that was killed.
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

/// A member of its own cluster, which nobody reaches.
fn settings(data_dir: &Path, sockets: &Path) -> Result<EtcdConfig, String> {
    let flags = [
        format!("--data-dir={}", data_dir.display()),
        format!("--listen-client-urls=unix://{}", sockets.join("client").display()),
        format!("--listen-peer-urls=unix://{}", sockets.join("peer").display()),
        "--advertise-client-urls=http://localhost:2379".to_owned(),
        "--initial-cluster-token=drill".to_owned(),
    ];
    match Settings::parse(flags, []) {
        Ok(Request::Run(settings)) => EtcdConfig::from_settings(&settings),
        _ => Err("invalid configuration for the restored member".to_owned()),
    }
}

/// What a member holds that does not run.
fn at_rest(data_dir: &Path) -> Result<Holding, skiff_store::Error> {
    let look = Scratch::new(data_dir.with_file_name("look"));
    let files = MemberFiles::open(data_dir)?;
    mirror(&files.state, look.path())?;
    let options = RocksOptions { compact: false, ..RocksOptions::default() };
    let engine = Arc::new(RocksEngine::open(look.path(), &options)?);
    let mvcc = MemberState::of_member(&files, engine)?.mvcc;
    let ReadReply::HashKv(hash) = mvcc.read(None, &Read::HashKv(pb::HashKvRequest::default()))? else {
        return Err(skiff_store::Error::Other("unexpected response to HashKV".to_owned()));
    };
    Ok(Holding {
        revision: hash.hash_revision,
        compacted: hash.compact_revision,
        keys: mvcc.key_count() as i64,
        hash: hash.hash,
    })
}

/// What a store serves at a revision, as soon as it answers.
async fn serving(store: &dyn Store, revision: i64) -> Holding {
    loop {
        match holding(store, revision).await {
            Ok(holding) => return holding,
            Err(error) => tracing::debug!(%error, "waiting for the restored member"),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn holding(store: &dyn Store, revision: i64) -> Result<Holding, skiff_store::Error> {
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
    Ok(Holding { revision: hash.hash_revision, compacted: hash.compact_revision, keys, hash: hash.hash })
}

/// Compares the restored member with the running cluster; `None` where that cannot be.
async fn compare(layout: &Layout, member: &dyn Store, expected: Holding) -> Result<Option<()>, String> {
    let Some(cluster) = running(layout) else { return Ok(None) };
    let live = tokio::time::timeout(ASKING, holding(&*cluster, expected.revision)).await;
    cluster.stop();
    let Ok(Ok(live)) = live else { return Ok(None) };
    // A hash covers what compaction leaves: the copy is brought to where the cluster is.
    if live.compacted > expected.compacted {
        let request = pb::CompactionRequest { revision: live.compacted, ..Default::default() };
        member.compact(request).await.map_err(|error| error.to_string())?;
    }
    let restored = holding(member, expected.revision).await.map_err(|error| error.to_string())?;
    match restored == live {
        true => Ok(Some(())),
        false => Err(format!(
            "the running cluster has different data at that revision: {live:?}, restored: {restored:?}. This is \
             expected after restoring an older snapshot; otherwise compare the members with `etcdctl endpoint hashkv \
             --cluster`"
        )),
    }
}

/// The store of the server that runs here, if there is one.
fn running(layout: &Layout) -> Option<Arc<RemoteStore>> {
    let pki = Pki::new(layout.tls(), Names::default());
    let environment = files::read_line(&layout.etcdctl()).ok()??;
    let url =
        environment.lines().find_map(|line| line.split_once("ETCDCTL_ENDPOINTS=").map(|(_, url)| url))?;
    let tls = TlsFiles {
        ca_file: Some(pki.file(Ca::EtcdServer.path(), "crt")),
        cert_file: Some(pki.file("etcd/client", "crt")),
        key_file: Some(pki.file("etcd/client", "key")),
        skip_verify: false,
    };
    let addresses = url.trim_matches(['\'', '"']).split(',').map(str::to_owned).collect();
    let (endpoints, tls) = upstream::endpoints(&EtcdEndpoint { addresses, tls }).ok()?;
    RemoteStore::connect(watch::channel(endpoints).1, Options { tls, ..Options::default() }).ok()
}
