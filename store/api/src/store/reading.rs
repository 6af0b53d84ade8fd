//! Classifies read requests.

use super::Read;
use crate::pb::etcdserverpb as pb;
use crate::pb::etcdserverpb::request_op::Request;

/// A range up to this limit is read inline.
const INLINE_LIMIT: i64 = 16;

impl Read {
    /// True if the response must include every write acknowledged before the request; false if this
    /// member's local state is requested.
    pub fn is_linearizable(&self) -> bool {
        match self {
            Read::Range(request) => !request.serializable,
            Read::Txn(request) => !is_serializable(request),
            Read::Hash(_) | Read::HashKv(_) => false,
            Read::LeaseTimeToLive(_)
            | Read::LeaseLeases(_)
            | Read::Alarms
            | Read::AuthStatus
            | Read::UserGet(_)
            | Read::UserList
            | Read::RoleGet(_)
            | Read::RoleList
            | Read::Credentials(_) => true,
        }
    }

    /// True for a small read, which is cheaper to serve inline than on another thread.
    pub fn is_cheap(&self) -> bool {
        match self {
            Read::Range(range) => is_cheap_range(range),
            Read::Txn(txn) if txn.compare.iter().any(|compare| !compare.range_end.is_empty()) => false,
            Read::Txn(txn) => txn.success.iter().chain(&txn.failure).all(|op| match &op.request {
                Some(Request::RequestRange(range)) => is_cheap_range(range),
                _ => false,
            }),
            Read::Alarms
            | Read::LeaseTimeToLive(_)
            | Read::AuthStatus
            | Read::UserGet(_)
            | Read::RoleGet(_)
            | Read::Credentials(_) => true,
            _ => false,
        }
    }
}

/// A read-only transaction is serializable if each of its ranges is, as in etcd.
fn is_serializable(request: &pb::TxnRequest) -> bool {
    request.success.iter().chain(&request.failure).all(|op| match &op.request {
        Some(Request::RequestRange(range)) => range.serializable,
        Some(Request::RequestTxn(txn)) => is_serializable(txn),
        _ => false,
    })
}

/// As [`Read::is_cheap`].
pub(super) fn is_cheap_range(range: &pb::RangeRequest) -> bool {
    let is_short = range.count_only || (1..=INLINE_LIMIT).contains(&range.limit);
    // A read at an earlier revision scans all changes since.
    range.range_end.is_empty() || (is_short && range.revision <= 0 && unfiltered(range))
}

/// Has no custom sort order or filter, which would need a full scan.
pub(super) fn unfiltered(range: &pb::RangeRequest) -> bool {
    range.sort_order == 0
        && range.min_mod_revision == 0
        && range.max_mod_revision == 0
        && range.min_create_revision == 0
        && range.max_create_revision == 0
}
