//! bbolt: every walk ends, with rising keys, and a snapshot of etcd is restored or refused.

use std::sync::Arc;

use prost::Message;
use skiff_store::Result;
use skiff_store::bbolt::{Database, Layout, Value, Writer};
use skiff_store::engine::mem::MemEngine;
use skiff_store::etcd_snapshot::{Checksum, EtcdSnapshot};
use skiff_store::mvcc::{Mvcc, MvccConfig};
use skiff_store::pb::mvccpb::KeyValue;

use crate::file_with;

/// The first meta page's fields, which its checksum follows.
const META: std::ops::Range<usize> = 16..72;

pub(crate) fn check(input: &[u8]) -> bool {
    let input = with_checksum(input);
    let is_walked = walk(&input).is_ok();
    restore(&input).is_ok() && is_walked
}

/// Corrects the checksum of the first meta page, which no mutation would pass.
fn with_checksum(input: &[u8]) -> Vec<u8> {
    let mut file = input.to_vec();
    if let Some(checksum) = file.get_mut(META.end..META.end + 8) {
        let fnv1a = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
        checksum.copy_from_slice(&input[META].iter().fold(0xcbf2_9ce4_8422_2325, fnv1a).to_le_bytes());
    }
    file
}

fn walk(input: &[u8]) -> Result<()> {
    let database = Database::open(file_with(input), input.len() as u64)?;
    let mut buckets = database.buckets()?;
    while let Some(item) = buckets.next()? {
        let Value::Bucket(bucket) = item.value else { continue };
        let (mut cursor, mut last) = (database.cursor(&bucket)?, None);
        while let Some(item) = cursor.next()? {
            assert!(last.as_ref() < Some(&item.key));
            last = Some(item.key);
        }
        assert_eq!(database.last_key(&bucket).expect("the walk has read these pages"), last);
    }
    Ok(())
}

fn restore(input: &[u8]) -> Result<()> {
    let snapshot = EtcdSnapshot::open(file_with(input), Checksum::Ignore)?;
    snapshot.summary()?;
    snapshot.storage_version()?;
    let engine = Arc::new(MemEngine::new());
    snapshot.fill(engine.clone())?;
    open(engine).map(drop)
}

pub(crate) fn open(engine: Arc<MemEngine>) -> Result<Arc<Mvcc>> {
    Mvcc::open(engine, MvccConfig { watch_threads: false, ..MvccConfig::default() })
}

/// A database of etcd with so many keys, whose consistent index is 1.
pub(crate) fn database(keys: i64) -> Vec<u8> {
    let revision = |main: i64| [&main.to_be_bytes()[..], b"_", &[0; 8]].concat();
    let content = |writer: &mut Writer<'_>| {
        writer.bucket("auth", |auth| auth.put(b"authRevision", &1_u64.to_be_bytes()))?;
        writer.bucket("authRoles", |roles| roles.put(b"root", b"\x0a\x04root"))?;
        writer.bucket("authUsers", |users| users.put(b"root", b"\x0a\x04root\x1a\x04root"))?;
        writer.bucket("key", |bucket| {
            (2..keys + 2).try_for_each(|at| {
                let (key, value) = (format!("key{at}").into(), vec![b'v'; 100].into());
                let stored =
                    KeyValue { key, value, create_revision: at, mod_revision: at, version: 1, lease: at % 2 };
                bucket.put(&revision(at), &stored.encode_to_vec())
            })
        })?;
        writer.bucket("lease", |leases| leases.put(&1_i64.to_be_bytes(), b"\x08\x01\x10\x3c"))?;
        writer.bucket("meta", |meta| {
            meta.put(b"consistent_index", &1_u64.to_be_bytes())?;
            meta.put(b"finishedCompactRev", &revision(2))
        })
    };
    let mut file = Vec::new();
    Layout::of(content).and_then(|layout| layout.write(&mut file, content)).expect("sorted keys");
    file
}

/// With an inline bucket, a leaf and a branch.
pub(crate) fn seeds() -> Vec<Vec<u8>> {
    [2, 10, 30].map(database).into()
}
