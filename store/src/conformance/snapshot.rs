//! Snapshots: what is read back answers as the store did.

use std::io::{Seek, Write};
use std::sync::Arc;

use bytes::Bytes;
use futures::TryStreamExt;

use super::Make;
use super::auth::set_up;
use super::maintenance::write_some;
use super::support::*;
use crate::api::{SnapshotSpec, SnapshotStream, Store, StoreExt};
use crate::clock::ManualClock;
use crate::engine::mem::MemEngine;
use crate::error::ApiError;
use crate::etcd_snapshot::{Checksum, EtcdSnapshot, fill_chain};
use crate::local::{LocalConfig, LocalStore};
use crate::pb::etcdserverpb as pb;

/// Reads a stream to its end, which must be as long as it said.
async fn opened(mut snapshot: SnapshotStream) -> EtcdSnapshot {
    let mut file = tempfile::tempfile().expect("a file");
    while let Some(chunk) = snapshot.chunks.try_next().await.expect("a piece") {
        file.write_all(&chunk).expect("room");
    }
    let len = file.stream_position().expect("a file");
    assert_eq!(len, snapshot.size);
    // What etcd's client checks: blocks, and a checksum behind them.
    assert_eq!(len % 512, 32);
    let opened = EtcdSnapshot::open(file, Checksum::Compare).expect("a snapshot");
    assert_eq!(opened.revision(), snapshot.revision);
    opened
}

async fn taken<S: Store + ?Sized>(s: &S, since: Option<i64>) -> EtcdSnapshot {
    let spec = SnapshotSpec { since, notes: Bytes::from_static(b"notes"), ..Default::default() };
    let snapshot = opened(s.snapshot(spec).await.expect("a snapshot")).await;
    assert_eq!((snapshot.since(), &snapshot.notes()[..]), (since, &b"notes"[..]));
    snapshot
}

/// A store made of snapshots.
fn restored(chain: &[EtcdSnapshot], until: Option<i64>) -> Arc<LocalStore> {
    let engine = Arc::new(MemEngine::new());
    fill_chain(chain, until, engine.clone()).expect("a state");
    LocalStore::open(engine, LocalConfig::default(), Arc::new(ManualClock::default())).expect("a store")
}

async fn assert_same<S: Store + ?Sized>(s: &S, again: &LocalStore) {
    let (now, then) = (s.range(everything()).await.unwrap(), again.range(everything()).await.unwrap());
    assert_eq!((then.kvs, then.count), (now.kvs, now.count));
    assert_eq!(again.vitals().revision, revision(&now.header));
    let ids =
        |leases: pb::LeaseLeasesResponse| leases.leases.iter().map(|lease| lease.id).collect::<Vec<_>>();
    let leases = ids(s.lease_leases(pb::LeaseLeasesRequest {}).await.unwrap());
    assert_eq!(ids(again.lease_leases(pb::LeaseLeasesRequest {}).await.unwrap()), leases);
    for id in leases {
        assert_eq!(lease_keys(again, id).await, lease_keys(s, id).await);
    }
}

/// Keys, leases and history are in it; what is written meanwhile is not, and does not wait.
pub async fn whole(make: &dyn Make) {
    let s = make.make().await;
    let last = write_some(&*s).await;
    let snapshot = s.snapshot(SnapshotSpec::default()).await.unwrap();
    assert_eq!(snapshot.revision, last);
    // Nobody has read any of it yet.
    put(&*s, "meanwhile", "").await;
    let chain = [opened(snapshot).await];
    delete(&*s, "meanwhile").await;
    let again = restored(&chain, None);
    assert_eq!(again.vitals().revision, last);
    for at in 1..=last {
        let then = pb::RangeRequest { revision: at, ..everything() };
        let (expected, found) = (s.range(then.clone()).await.unwrap(), again.range(then).await.unwrap());
        assert_eq!((found.kvs, found.count), (expected.kvs, expected.count), "at {at}");
    }
    assert_eq!(put(&*again, "next", "").await, last + 1);
    assert_same(&*s, &restored(&[opened(s.snapshot(SnapshotSpec::default()).await.unwrap()).await], None))
        .await;
}

/// Several at once wait for each other, and end.
pub async fn several(make: &dyn Make) {
    let s = make.make().await;
    let last = write_some(&*s).await;
    let one = async || opened(s.snapshot(SnapshotSpec::default()).await.unwrap()).await.revision();
    let all = futures::join!(one(), one(), one(), one(), one());
    assert_eq!(all, (last, last, last, last, last));
    // Of one that is given up nothing is left that others would wait for.
    for _ in 0..5 {
        drop(s.snapshot(SnapshotSpec::default()).await.unwrap());
    }
    assert_eq!(one().await, last);
}

/// A whole one and what changed since lead to the same state, users and hashes included.
pub async fn increments(make: &dyn Make) {
    let s = make.make().await;
    let first = write_some(&*s).await;
    let mut chain = vec![taken(&*s, None).await];
    compact(&*s, first - 3, true).await;
    set_up(&*s).await;
    grant(&*s, 4, 600).await;
    put_leased(&*s, "k5", 4).await;
    s.txn(txn_of(vec![op_delete("k1", "k2"), op_put("k7", "7")])).await.unwrap();
    chain.push(taken(&*s, Some(first)).await);
    s.lease_revoke(pb::LeaseRevokeRequest { id: 4 }).await.unwrap();
    let last = put(&*s, "last", "").await;
    chain.push(taken(&*s, Some(last - 2)).await);
    // Nothing changed since.
    chain.push(taken(&*s, Some(last)).await);
    let again = restored(&chain, None);
    assert_same(&*s, &again).await;
    assert_eq!(again.hash(pb::HashRequest {}).await.unwrap(), s.hash(pb::HashRequest {}).await.unwrap());
    for at in first - 3..=last {
        let of = pb::HashKvRequest { revision: at };
        assert_eq!(again.hash_kv(of).await.unwrap().hash, s.hash_kv(of).await.unwrap().hash, "at {at}");
    }
    assert_eq!(again.vitals().auth_revision, s.vitals().auth_revision);

    let then = restored(&chain, Some(last - 2));
    let before = pb::RangeRequest { revision: last - 2, ..everything() };
    assert_eq!(then.range(everything()).await.unwrap().kvs, s.range(before).await.unwrap().kvs);

    compact(&*s, last, false).await;
    let spec = |since| SnapshotSpec { since: Some(since), ..Default::default() };
    assert_error(s.snapshot(spec(last - 1)).await.map(|s| s.revision), ApiError::Compacted);
    assert_error(s.snapshot(spec(last + 1)).await.map(|s| s.revision), ApiError::FutureRevision);
    assert_eq!(taken(&*s, Some(last)).await.revision(), last);
}
