//! etcd's WAL: a segment is replayed or refused, and the zeros of preallocation change nothing.

#[path = "../../../control-plane/takeover/src/etcd_wal.rs"]
mod etcd_wal;

use std::io;
use std::path::Path;
use std::sync::{Arc, LazyLock};

use prost::encoding::{bytes, uint64};

use crate::{bbolt, file_with};

/// What `etcd_wal` uses of its crate's error.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("{0}")]
    Wal(String),
    #[error(transparent)]
    Store(#[from] skiff_store::Error),
}

impl Error {
    fn io(_: &Path) -> fn(io::Error) -> Error {
        Error::convert
    }

    fn convert(problem: impl ToString) -> Error {
        Error::Wal(problem.to_string())
    }
}

/// A protobuf message of numbers and one field of bytes, each with its tag.
fn message(numbers: &[(u32, u64)], tag: u32, data: &[u8]) -> Vec<u8> {
    let mut message = Vec::new();
    numbers.iter().for_each(|(tag, number)| uint64::encode(*tag, number, &mut message));
    bytes::encode(tag, &data.to_vec(), &mut message);
    message
}

/// The entries as records with valid checksums, which no mutation of a segment would have.
fn segment(entries: &[u8]) -> Vec<u8> {
    let (mut segment, mut crc) = (Vec::new(), 0);
    for entry in crate::split(entries) {
        crc = crc32c::crc32c_append(crc, entry);
        let record = message(&[(1, 2), (2, crc.into())], 3, entry);
        let padding = record.len().next_multiple_of(8) - record.len();
        segment.extend((record.len() as u64 | ((0x80 | padding as u64) << 56)).to_le_bytes());
        segment.extend([record, vec![0; padding]].concat());
    }
    segment
}

/// How many entries were applied, unless the segment was refused.
fn replay(segment: &[u8]) -> Option<u64> {
    static DATABASE: LazyLock<Vec<u8>> = LazyLock::new(|| bbolt::database(0));
    let dir = tempfile::tempdir().expect("a temporary directory");
    std::fs::write(dir.path().join("0-0.wal"), segment).expect("room for the input");
    let mvcc = bbolt::open(Arc::default()).expect("an empty store");
    etcd_wal::replay(dir.path(), file_with(&DATABASE), &mvcc).ok().map(|()| mvcc.applied_index())
}

pub(crate) fn check(input: &[u8]) -> bool {
    let segment = segment(input);
    let applied = replay(&segment);
    assert_eq!(replay(&[segment, vec![0; 20]].concat()), applied);
    replay(input).max(applied) > Some(0)
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let put = [message(&[(3, 7)], 1, b"key"), message(&[], 2, b"value")].concat();
    let compare = message(&[(2, 2), (6, 2)], 3, b"key");
    let txn = [message(&[], 1, &compare), message(&[], 2, &message(&[], 2, &put))].concat();
    let (grant, revoke, delete) = (vec![8, 60, 16, 7], vec![8, 7], message(&[], 1, b"key"));
    // The index, and a field of InternalRaftRequest. A new leader overwrites entry 5.
    let requests = [
        (1, 4, &put),
        (2, 8, &grant),
        (3, 4, &put),
        (4, 6, &txn),
        (5, 4, &put),
        (5, 5, &delete),
        (6, 9, &revoke),
    ];
    let entries =
        requests.map(|(index, tag, request)| message(&[(3, index)], 4, &message(&[], tag, request)));
    let entries = crate::join(&entries);
    vec![segment(&entries), entries]
}
