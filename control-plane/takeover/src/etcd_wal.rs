//! Applies the writes that etcd has logged but not yet committed to its database, as its next start would. It
//! commits every 100 ms, so a process that was killed leaves acknowledged writes in the log alone.
//!
//! Upstream: etcd's `server/storage/wal`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use prost::Message;
use skiff_store::bbolt::{Database, Value};
use skiff_store::mvcc::{Entry, Mvcc};
use skiff_store::pb::etcdserverpb as pb;
use skiff_store::pb::skiff::v1::{Command, LeaseRevoke, command::Op};

use crate::Error;

/// Record types: a Raft entry, and the checksum so far.
const ENTRY: i64 = 2;
const CRC: i64 = 4;
/// The largest record.
const MAX_RECORD: u64 = 128 << 20;

#[derive(Message)]
struct Record {
    #[prost(int64, tag = "1")]
    kind: i64,
    #[prost(uint32, tag = "2")]
    crc: u32,
    #[prost(bytes = "vec", tag = "3")]
    data: Vec<u8>,
}

#[derive(Message)]
struct RaftEntry {
    /// 0 unless it changes the membership.
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(uint64, tag = "3")]
    index: u64,
    #[prost(bytes = "vec", tag = "4")]
    data: Vec<u8>,
}

/// The fields of `InternalRaftRequest` that change keys.
#[derive(Message)]
struct Request {
    #[prost(message, optional, tag = "4")]
    put: Option<pb::PutRequest>,
    #[prost(message, optional, tag = "5")]
    delete_range: Option<pb::DeleteRangeRequest>,
    #[prost(message, optional, tag = "6")]
    txn: Option<pb::TxnRequest>,
    #[prost(message, optional, tag = "8")]
    lease_grant: Option<pb::LeaseGrantRequest>,
    #[prost(message, optional, tag = "9")]
    lease_revoke: Option<pb::LeaseRevokeRequest>,
}

impl Request {
    fn op(self) -> Option<Op> {
        let revoke = |request: pb::LeaseRevokeRequest| LeaseRevoke { id: request.id, expired_in_term: 0 };
        (self.put.map(Op::Put))
            .or(self.delete_range.map(Op::DeleteRange))
            .or(self.txn.map(Op::Txn))
            .or(self.lease_grant.map(Op::LeaseGrant))
            .or(self.lease_revoke.map(revoke).map(Op::LeaseRevoke))
    }
}

/// Applies the entries in `dir` that `database` lacks to its replica.
pub(crate) fn replay(dir: &Path, database: File, mvcc: &Mvcc) -> Result<(), Error> {
    for entry in unapplied(dir, consistent_index(database)?)? {
        // Entries of the v2 API do not decode, and change no key.
        let request = Request::decode(&entry.data[..]).ok().filter(|_| entry.kind == 0);
        let Some(op) = request.and_then(Request::op) else { continue };
        let (term, index) = (mvcc.export_view().stored().applied_term, mvcc.applied_index() + 1);
        // A request that fails here has failed in etcd too.
        mvcc.apply(&[Entry { term, index, position: mvcc.position(), commands: vec![Command::from(op)] }])?;
    }
    Ok(())
}

/// The entries in `dir` after the index `applied`, in order.
fn unapplied(dir: &Path, applied: u64) -> Result<Vec<RaftEntry>, Error> {
    let mut segments: Vec<(u64, PathBuf)> = Vec::new();
    for entry in fs::read_dir(dir).map_err(Error::io(dir))? {
        let path = entry.map_err(Error::io(dir))?.path();
        segments.extend(first_index(&path).map(|first| (first, path)));
    }
    segments.sort_by(|one, other| one.1.cmp(&other.1));
    let start = segments.iter().rposition(|(first, _)| *first <= applied).unwrap_or(0);
    let mut entries = BTreeMap::new();
    for (position, (first, path)) in segments.iter().enumerate().skip(start) {
        let mut last = first.saturating_sub(1);
        let is_whole = read(path, |entry| {
            last = entry.index;
            // A new leader overwrites the entries from this one on.
            entries.split_off(&entry.index);
            if entry.index > applied {
                entries.insert(entry.index, entry);
            }
        });
        // Only the last write can be torn, and etcd has not applied that.
        if !is_whole.map_err(Error::io(path))? && (position + 1 < segments.len() || last < applied) {
            return Err(Error::Wal(format!("{} is corrupt", path.display())));
        }
    }
    match entries.keys().zip(applied..=u64::MAX).find(|(index, previous)| *index - 1 != *previous) {
        Some((_, previous)) => Err(Error::Wal(format!("lacks the entries after {previous}"))),
        None => Ok(entries.into_values().collect()),
    }
}

/// The index in a segment's name, `SEQUENCE-INDEX.wal`.
fn first_index(path: &Path) -> Option<u64> {
    let (_, index) = path.file_name()?.to_str()?.strip_suffix(".wal")?.split_once('-')?;
    u64::from_str_radix(index, 16).ok()
}

/// The last entry that a database contains.
fn consistent_index(file: File) -> Result<u64, Error> {
    let length = file.metadata().map_err(Error::convert)?.len();
    let database = Database::open(file, length)?;
    let Some(meta) = database.bucket(b"meta")? else { return Ok(0) };
    let mut items = database.cursor(&meta)?;
    while let Some(item) = items.next()? {
        if let (b"consistent_index", Value::Bytes(value)) = (&item.key[..], &item.value) {
            return value[..].try_into().map(u64::from_be_bytes).map_err(Error::convert);
        }
    }
    Ok(0)
}

/// Visits the entries of a segment; false if it ends at an invalid record.
fn read(path: &Path, mut visit: impl FnMut(RaftEntry)) -> io::Result<bool> {
    let (mut file, mut crc) = (BufReader::new(File::open(path)?), 0);
    loop {
        let mut header = [0; 8];
        match file.read_exact(&mut header) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(true),
            other => other?,
        }
        // The top byte has the padding, the others the length. Segments are preallocated with zeros.
        let padding = u64::from(std::mem::take(&mut header[7]) & 7);
        let (length, mut bytes) = (u64::from_le_bytes(header), Vec::new());
        if length == 0 || length > MAX_RECORD {
            return Ok(length == 0);
        }
        file.by_ref().take(length + padding).read_to_end(&mut bytes)?;
        let Some(Ok(record)) = bytes.get(..length as usize).map(Record::decode) else { return Ok(false) };
        crc = if record.kind == CRC { record.crc } else { crc32c::crc32c_append(crc, &record.data) };
        if crc != record.crc {
            return Ok(false);
        }
        if record.kind == ENTRY {
            let Ok(entry) = RaftEntry::decode(&record.data[..]) else { return Ok(false) };
            visit(entry);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records of entries with these indexes; each one's data is its position.
    fn segment(indexes: &[u64]) -> Vec<u8> {
        let (mut bytes, mut crc) = (Vec::new(), 0);
        for (position, index) in (0..).zip(indexes) {
            let data = RaftEntry { kind: 0, index: *index, data: vec![position] }.encode_to_vec();
            crc = crc32c::crc32c_append(crc, &data);
            let record = Record { kind: ENTRY, crc, data }.encode_to_vec();
            let padding = record.len().next_multiple_of(8) - record.len();
            bytes.extend((record.len() as u64 | (0x80 | padding as u64) << 56).to_le_bytes());
            bytes.extend(record.into_iter().chain(vec![0; padding]));
        }
        bytes
    }

    /// The indexes and positions of the entries after `applied`, in segments that start at these indexes.
    fn after(applied: u64, segments: &[(u64, &[u8])]) -> Result<Vec<(u64, u8)>, String> {
        let dir = tempfile::tempdir().unwrap();
        for (sequence, (first, bytes)) in segments.iter().enumerate() {
            fs::write(dir.path().join(format!("{sequence:016x}-{first:016x}.wal")), bytes).unwrap();
        }
        let entries = unapplied(dir.path(), applied).map_err(|error| error.to_string())?;
        Ok(entries.iter().map(|entry| (entry.index, entry.data[0])).collect())
    }

    #[test]
    fn entries_that_a_new_leader_overwrote_are_left_out() {
        let preallocated = [segment(&[5, 6, 7, 6]), vec![0; 64]].concat();
        assert_eq!(
            after(3, &[(0, &segment(&[1, 2, 3, 4])), (5, &preallocated)]),
            Ok(vec![(4, 3), (5, 0), (6, 3)])
        );
        assert_eq!(after(u64::MAX, &[(5, &preallocated)]), Ok(vec![]));
    }

    #[test]
    fn only_the_last_write_may_be_torn() {
        let whole = segment(&[1, 2, 3]);
        let torn = &whole[..whole.len() - 9];
        assert_eq!(after(1, &[(0, torn)]), Ok(vec![(2, 1)]));
        assert!(after(1, &[(0, torn), (4, &segment(&[4]))]).unwrap_err().contains("is corrupt"));
        let mut damaged = whole.clone();
        damaged[12] ^= 1;
        assert!(after(2, &[(0, &damaged)]).unwrap_err().contains("is corrupt"));
        assert!(after(1, &[(3, &segment(&[3, 4]))]).unwrap_err().contains("lacks the entries after 1"));
    }
}
