//! Stored pairs, read where they lie.

use prost::Message;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, encoded_len_varint, skip_field};

use crate::error::{Error, Result};
use crate::mvcc::state::Meta;
use crate::pb::mvccpb::KeyValue;

/// A [`KeyValue`] that borrows from its message: many are looked at where few are kept.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct StoredPair<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) create_revision: i64,
    pub(crate) mod_revision: i64,
    pub(crate) version: i64,
    value_len: usize,
    pub(crate) lease: i64,
}

impl<'a> StoredPair<'a> {
    /// Reads the value of a `kv` row; `None` for a tombstone.
    pub(crate) fn read(row: &[u8], value: &'a [u8]) -> Result<Option<Self>> {
        if value.is_empty() {
            return Ok(None);
        }
        let damaged = || {
            let why =
                KeyValue::decode(value).map_or_else(|e| e.to_string(), |_| "not a key-value pair".to_owned());
            Error::Corruption(format!("row kv/{row:02x?}: {why}"))
        };
        Self::decode(value).map(Some).ok_or_else(damaged)
    }

    /// Reads a message; `None` where [`KeyValue::decode`] fails.
    pub(crate) fn decode(mut rest: &'a [u8]) -> Option<Self> {
        let mut pair = Self::default();
        while !rest.is_empty() {
            let (tag, wire_type) = decode_key(&mut rest).ok()?;
            let number = match (tag, wire_type) {
                (1 | 5, WireType::LengthDelimited) => {
                    let len = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
                    let (bytes, after) = rest.split_at_checked(len)?;
                    rest = after;
                    match tag {
                        1 => pair.key = bytes,
                        _ => pair.value_len = len,
                    }
                    continue;
                }
                (2, WireType::Varint) => &mut pair.create_revision,
                (3, WireType::Varint) => &mut pair.mod_revision,
                (4, WireType::Varint) => &mut pair.version,
                (6, WireType::Varint) => &mut pair.lease,
                (1..=6, _) => return None,
                _ => {
                    skip_field(wire_type, tag, &mut rest, DecodeContext::default()).ok()?;
                    continue;
                }
            };
            *number = decode_varint(&mut rest).ok()? as i64;
        }
        Some(pair)
    }

    /// As [`KeyValue::encoded_len`]: without unknown, repeated and zero fields.
    pub(crate) fn encoded_len(&self) -> usize {
        let field = |number: u64| if number == 0 { 0 } else { 1 + encoded_len_varint(number) };
        let numbers =
            [self.create_revision, self.mod_revision, self.version, self.lease].map(|n| field(n as u64));
        let bytes = [self.key.len(), self.value_len].map(|len| field(len as u64) + len);
        numbers.into_iter().chain(bytes).sum()
    }

    /// What the index knows of it: `size` is that of the message.
    pub(crate) fn meta(&self, sub: u32, size: usize) -> Meta {
        Meta {
            sub,
            size: size as u32,
            create_revision: self.create_revision,
            mod_revision: self.mod_revision,
            version: self.version,
            lease: self.lease,
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;
    use crate::conformance::fuzz::mutated;

    fn pair() -> impl Strategy<Value = KeyValue> {
        let bytes = || prop::collection::vec(any::<u8>(), 0..200).prop_map(Bytes::from);
        let number = || prop_oneof![Just(0), Just(1), any::<i64>()];
        (bytes(), number(), number(), number(), bytes(), number()).prop_map(
            |(key, create_revision, mod_revision, version, value, lease)| KeyValue {
                key,
                create_revision,
                mod_revision,
                version,
                value,
                lease,
            },
        )
    }

    proptest! {
        /// Both take the same messages, and read the same in them.
        #[test]
        fn it_reads_what_the_message_says(kv in pair(), seed in any::<u64>(), change in any::<bool>()) {
            let mut message = kv.encode_to_vec();
            if change {
                message = mutated(&message, seed);
            }
            let expected = KeyValue::decode(&message[..]).ok();
            let found = StoredPair::decode(&message);
            prop_assert_eq!(found.as_ref().map(StoredPair::encoded_len), expected.as_ref().map(Message::encoded_len));
            let found = found.map(|p| (p.key, p.create_revision, p.mod_revision, p.version, p.lease));
            let expected = expected.as_ref().map(|p| (&p.key[..], p.create_revision, p.mod_revision, p.version, p.lease));
            prop_assert_eq!(found, expected);
        }
    }
}
