//! A range as bytes: pairs are stored as a `RangeResponse` carries them, and go out as they lie.

use bytes::Bytes;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};

use crate::error::{Error, Result};
use crate::mvcc::range::KeyRange;
use crate::mvcc::state::{Key, Meta};
use crate::mvcc::view::{Fetcher, View};
use crate::pb::etcdserverpb as pb;

/// The number of `kvs` in a `RangeResponse`.
const KVS: u32 = 2;

/// Pieces of an encoded answer, all of one state.
pub(crate) struct Encoded {
    view: View,
    rest: Rest,
    /// What follows the pairs.
    tail: Bytes,
    /// Bytes of all pieces.
    pub(crate) size: u64,
    piece_bytes: usize,
    pub(crate) done: bool,
}

/// The pairs that are still to be answered.
enum Rest {
    /// Of the state as it is: so many of a range, which the index has.
    Now(KeyRange, usize),
    /// Of the state at an earlier revision.
    Then(std::vec::IntoIter<(Key, Meta)>),
}

impl Encoded {
    /// Prepares the pairs of a range, in the order of their keys.
    pub(crate) fn new(view: View, request: &pb::RangeRequest, piece_bytes: usize) -> Result<Self> {
        let revision = view.resolve_revision(request.revision)?;
        let range = KeyRange::new(&request.key, &request.range_end);
        let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        let (rest, pairs, left, count) = if revision == view.state.stored.revision {
            let (start, end) = range.bounds();
            let count = view.state.index.count_range(start, end);
            let left = limit.min(count);
            let pairs: u64 =
                view.state.index.range(start, end).take(left).map(|(_, meta)| pair_bytes(meta) as u64).sum();
            (Rest::Now(range, left), pairs, left, count)
        } else {
            let picked = view.pick(&range, revision, limit)?;
            let pairs: u64 = picked.keys.iter().map(|(_, meta)| pair_bytes(meta) as u64).sum();
            let left = picked.keys.len();
            (Rest::Then(picked.keys.into_iter()), pairs, left, picked.count)
        };
        let tail = pb::RangeResponse { more: left < count, count: count as i64, ..Default::default() }
            .encode_to_vec();
        let size = pairs + tail.len() as u64;
        Ok(Self { view, rest, tail: tail.into(), size, piece_bytes, done: false })
    }

    fn piece(&mut self) -> Result<Bytes> {
        let (view, most) = (&self.view, self.piece_bytes);
        let mut piece = Vec::with_capacity(self.size.min(most as u64) as usize + self.tail.len());
        let left = match &mut self.rest {
            Rest::Now(range, left) => {
                let (start, end) = range.bounds();
                let pairs = view.state.index.range(start, end).take(*left);
                if let Some((count, last)) = fill(&mut piece, most, view, pairs)? {
                    (*range, *left) = (range.after(last), *left - count);
                }
                *left
            }
            Rest::Then(pairs) => {
                let rest = pairs.as_slice().iter().map(|(key, meta)| (key, meta));
                let count = fill(&mut piece, most, view, rest)?.map_or(0, |(count, _)| count);
                pairs.by_ref().take(count).for_each(drop);
                pairs.len()
            }
        };
        if left == 0 {
            piece.extend_from_slice(&self.tail);
            self.done = true;
        }
        Ok(piece.into())
    }
}

/// Puts as many pairs into a piece as fit in `most` bytes, but at least one; answers how many, and the last key.
fn fill<'a>(
    piece: &mut Vec<u8>,
    most: usize,
    view: &View,
    pairs: impl Iterator<Item = (&'a Key, &'a Meta)>,
) -> Result<Option<(usize, &'a Key)>> {
    let (mut rows, mut taken) = (Fetcher::new(view), None);
    for (count, (key, meta)) in (1..).zip(pairs) {
        if taken.is_some() && piece.len() + pair_bytes(meta) > most {
            break;
        }
        let pair = rows.stored(key, meta)?;
        // The answer's length has been told.
        if pair.len() != meta.size as usize {
            let key = String::from_utf8_lossy(key);
            return Err(Error::Corruption(format!("the size of key {key:?} does not match the index")));
        }
        encode_key(KVS, WireType::LengthDelimited, piece);
        encode_varint(pair.len() as u64, piece);
        piece.extend_from_slice(pair);
        taken = Some((count, key));
    }
    Ok(taken)
}

/// Bytes of a pair in the answer.
fn pair_bytes(meta: &Meta) -> usize {
    key_len(KVS) + encoded_len_varint(meta.size.into()) + meta.size as usize
}

impl Iterator for Encoded {
    type Item = Result<Bytes>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.done {
            return None;
        }
        let piece = self.piece();
        self.done |= piece.is_err();
        Some(piece)
    }
}
