//! `hashkv`: the keyspace hash that members compare.
//!
//! Upstream: `etcdutl/etcdutl/hashkv_command.go`.

use serde::Serialize;
use skiff_raft::offline::MemberState;
use skiff_store::api::{Read, ReadReply};
use skiff_store::pb::etcdserverpb::HashKvRequest;

use super::{Error, Input, ReadOptions, Source};

/// The hash of the keyspace. Serializes to the JSON of `etcdutl hashkv`.
#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct HashKv {
    /// The hash.
    pub hash: u32,
    /// The revision it was computed at.
    pub hash_revision: i64,
    /// The compacted revision.
    pub compact_revision: i64,
}

/// Hashes the keyspace at a revision; 0 means the latest.
///
/// # Errors
/// The input cannot be read, or the revision is compacted or in the future.
pub fn hashkv(input: &Input, options: &ReadOptions, revision: i64) -> Result<HashKv, Error> {
    let source = Source::open(input, options)?;
    hash(&source, &source.state()?, revision)
}

pub(super) fn hash(source: &Source, state: &MemberState, revision: i64) -> Result<HashKv, Error> {
    let reply = state.mvcc.read(None, &Read::HashKv(HashKvRequest { revision }));
    match reply.map_err(|error| source.translate(error))? {
        ReadReply::HashKv(reply) => Ok(HashKv {
            hash: reply.hash,
            hash_revision: reply.hash_revision,
            compact_revision: reply.compact_revision,
        }),
        _ => Err(Error::UnexpectedResponse),
    }
}
