//! Which commands take no more time than their size lets one expect.

use crate::mvcc::Entry;
use crate::mvcc::state::State;
use crate::pb::etcdserverpb as pb;
use crate::pb::etcdserverpb::compare::CompareTarget;
use crate::pb::etcdserverpb::request_op::Request;
use crate::pb::skiff::v1::command::Op;

/// Bytes of stored pairs that they may read.
const READ_BYTES: u64 = 256 << 10;

/// Each names all the keys that it touches, as they are now, and together they read little.
pub(super) fn are_light(state: &State, entries: &[Entry]) -> bool {
    let commands = entries.iter().flat_map(|entry| &entry.commands);
    let read = commands.map(|command| read_bytes(state, command.op.as_ref()?));
    read.sum::<Option<u64>>().is_some_and(|bytes| bytes <= READ_BYTES)
}

/// What a command may read; `None` where that is not known before.
fn read_bytes(state: &State, op: &Op) -> Option<u64> {
    let one = |key: &[u8], range_end: &[u8], is_read: bool| {
        let meta = is_read.then(|| state.index.get(key)).flatten();
        range_end.is_empty().then(|| meta.map_or(0, |meta| u64::from(meta.size)))
    };
    let put = |put: &pb::PutRequest| one(&put.key, &[], put.prev_kv || put.ignore_value);
    let delete = |delete: &pb::DeleteRangeRequest| one(&delete.key, &delete.range_end, delete.prev_kv);
    match op {
        Op::Put(request) => put(request),
        Op::DeleteRange(request) => delete(request),
        Op::Txn(txn) => {
            let compares =
                txn.compare.iter().map(|of| one(&of.key, &of.range_end, of.target() == CompareTarget::Value));
            let ops = txn.success.iter().chain(&txn.failure).map(|op| match op.request.as_ref()? {
                Request::RequestPut(request) => put(request),
                Request::RequestDeleteRange(request) => delete(request),
                Request::RequestRange(range) if range.revision == 0 => {
                    one(&range.key, &range.range_end, true)
                }
                _ => None,
            });
            compares.chain(ops).sum()
        }
        _ => None,
    }
}
