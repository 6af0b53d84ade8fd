//! Transactions as the API server makes them, and clients of kine's: the only ones kine takes.

use bytes::Bytes;
use skiff_store::pb::etcdserverpb as pb;
use skiff_store::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use skiff_store::pb::etcdserverpb::request_op::Request;
use skiff_store::pb::etcdserverpb::response_op::Response;

use crate::client::{Client, Failure, Method};

/// How often a change is tried where others are faster.
const TRIES: usize = 16;

fn op(request: Request) -> Vec<pb::RequestOp> {
    vec![pb::RequestOp { request: Some(request) }]
}

fn is_at(key: Bytes, revision: i64) -> Vec<pb::Compare> {
    vec![pb::Compare {
        key,
        target: CompareTarget::Mod as i32,
        result: CompareResult::Equal as i32,
        target_union: Some(TargetUnion::ModRevision(revision)),
        ..Default::default()
    }]
}

fn put(key: Bytes, value: Bytes, lease: i64) -> Vec<pb::RequestOp> {
    op(Request::RequestPut(pb::PutRequest { key, value, lease, ..Default::default() }))
}

fn get(key: Bytes) -> Vec<pb::RequestOp> {
    op(Request::RequestRange(pb::RangeRequest { key, ..Default::default() }))
}

/// Writes a key that is not there.
pub(super) fn create(key: Bytes, value: Bytes, lease: i64) -> pb::TxnRequest {
    pb::TxnRequest { compare: is_at(key.clone(), 0), success: put(key, value, lease), failure: Vec::new() }
}

/// Writes a key that is still as it was at a revision; else reads it.
fn update(key: Bytes, revision: i64, value: Bytes) -> pb::TxnRequest {
    pb::TxnRequest {
        compare: is_at(key.clone(), revision),
        success: put(key.clone(), value, 0),
        failure: get(key),
    }
}

/// Deletes a key that is still as it was at a revision; else reads it.
pub(super) fn delete(key: Bytes, revision: i64) -> pb::TxnRequest {
    let request = pb::DeleteRangeRequest { key: key.clone(), ..Default::default() };
    pb::TxnRequest {
        compare: is_at(key.clone(), revision),
        success: op(Request::RequestDeleteRange(request)),
        failure: get(key),
    }
}

/// Creates a key; answers its revision.
pub(super) async fn add(client: &mut Client, key: Bytes, value: Bytes, lease: i64) -> Result<i64, Failure> {
    let answer: pb::TxnResponse = client.call(Method::Txn, &create(key, value, lease)).await?;
    answer.succeeded.then(|| revision(&answer)).ok_or(Failure::Odd("the key to create already exists"))
}

/// Changes a key that was last seen at a revision, 0 for never; answers its new one. Where it is at another, that is
/// learnt and tried, as the API server does.
pub(super) async fn change(
    client: &mut Client,
    key: Bytes,
    mut seen: i64,
    value: Bytes,
) -> Result<i64, Failure> {
    for _ in 0..TRIES {
        let answer: pb::TxnResponse =
            client.call(Method::Txn, &update(key.clone(), seen, value.clone())).await?;
        seen = revision(&answer);
        if answer.succeeded {
            return Ok(seen);
        }
    }
    Err(Failure::Odd("repeated conflicts: another writer is updating this client's key"))
}

/// The revision a key is at after a transaction on it; 0 where there is none.
fn revision(answer: &pb::TxnResponse) -> i64 {
    if answer.succeeded {
        return answer.header.as_ref().map_or(0, |header| header.revision);
    }
    let found = answer.responses.iter().find_map(|op| match &op.response {
        Some(Response::ResponseRange(range)) => range.kvs.first(),
        _ => None,
    });
    found.map_or(0, |kv| kv.mod_revision)
}
