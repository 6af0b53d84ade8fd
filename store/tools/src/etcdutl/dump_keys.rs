//! `dump keys`: writes out the keyspace.
//!
//! Upstream: `iterate-bucket` of etcd's `tools/etcd-dump-db`.

use std::io::Write;

use bytes::Bytes;
use skiff_store::mvcc::{Export, KeyRange};

use super::{Error, Input, ReadOptions, Source, json};

/// Which keys to dump.
#[derive(Debug, Clone, Default)]
pub struct DumpKeysOptions {
    /// Only keys with this prefix.
    pub prefix: Vec<u8>,
    /// The revision to read at; 0 means the latest.
    pub revision: i64,
    /// Includes every retained version and tombstone, newest first within a key.
    pub history: bool,
}

/// Writes keys to `out` in key order, one JSON object per line.
///
/// # Errors
/// The input cannot be read, the revision is not available, or `out` fails ([`Error::Output`]).
pub fn dump_keys(
    input: &Input,
    read: &ReadOptions,
    options: &DumpKeysOptions,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let export =
        Export { range: prefix_range(&options.prefix), revision: options.revision, history: options.history };
    let source = Source::open(input, read)?;
    let state = source.state()?;
    let mut write_error = None;
    let result = state.mvcc.export(&export, &mut |version| {
        out.write_all(format!("{}\n", json::version(&version)).as_bytes()).map_err(|error| {
            write_error = Some(error);
            skiff_store::Error::Other("output closed".to_owned())
        })
    });
    match write_error {
        Some(error) => Err(Error::Output(error)),
        None => result.map(drop).map_err(|error| source.translate(error).into()),
    }
}

/// The range of the keys with a prefix.
fn prefix_range(prefix: &[u8]) -> KeyRange {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return KeyRange::Between(Bytes::copy_from_slice(prefix), end.into());
        }
    }
    KeyRange::From(Bytes::copy_from_slice(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_range_ends_after_its_last_key() {
        let range = prefix_range(b"a\xff");
        assert!(range.contains(b"a\xff") && range.contains(b"a\xff\xffz"));
        assert!(!range.contains(b"a\xfe") && !range.contains(b"b"));
        assert!(prefix_range(b"").contains(b"") && prefix_range(b"\xff").contains(b"\xff\xff"));
    }
}
