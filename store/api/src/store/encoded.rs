//! Large ranges as bytes.

use bytes::Bytes;
use futures::{StreamExt, stream};

use super::pieces::{Pieces, pieces};
use super::reading::{is_cheap_range, unfiltered};
use crate::error::Result;
use crate::pb::etcdserverpb as pb;

/// A range's answer as a [`pb::RangeResponse`] without its header, encoded. Its memory is that of some
/// pieces, however large the range is.
pub struct EncodedRange {
    /// Bytes of all pieces.
    pub size: u64,
    /// The revision that the header is to tell.
    pub revision: i64,
    /// The bytes.
    pub pieces: Pieces<Bytes>,
}

impl EncodedRange {
    /// Whether a request may be answered so: one for many whole pairs, in the order of their keys.
    pub fn serves(request: &pb::RangeRequest) -> bool {
        let whole = !request.keys_only && !request.count_only;
        whole && unfiltered(request) && request.sort_target == 0 && !is_cheap_range(request)
    }

    /// Puts the first piece, which was made before the answer began, in front of the others.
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
