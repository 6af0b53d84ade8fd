//! Pre-encoded large ranges.

use bytes::Bytes;
use futures::{StreamExt, stream};

use super::pieces::{Pieces, pieces};
use super::reading::{is_cheap_range, unfiltered};
use crate::error::Result;
use crate::pb::etcdserverpb as pb;

/// An encoded [`pb::RangeResponse`] without its header. Only a few chunks are in memory at a time,
/// however large the range is.
pub struct EncodedRange {
    /// Total size in bytes.
    pub size: u64,
    /// The revision for the response header.
    pub revision: i64,
    /// The bytes.
    pub pieces: Pieces<Bytes>,
}

impl EncodedRange {
    /// Whether a request can be served this way: it asks for many full key-values, in key order.
    pub fn serves(request: &pb::RangeRequest) -> bool {
        let whole = !request.keys_only && !request.count_only;
        whole && unfiltered(request) && request.sort_target == 0 && !is_cheap_range(request)
    }

    /// Prepends the first chunk, which was built before the response started, to the rest.
    pub fn new(
        size: u64,
        revision: i64,
        first: Bytes,
        others: Option<impl Iterator<Item = Result<Bytes>> + Send + 'static>,
    ) -> Self {
        let first = stream::iter([Ok(first)]);
        let pieces: Pieces<Bytes> = match others {
            Some(others) => Box::pin(first.chain(pieces(others))),
            None => Box::pin(first),
        };
        Self { size, revision, pieces }
    }
}
