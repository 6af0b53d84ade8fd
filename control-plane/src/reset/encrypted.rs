//! Detects objects that another API server encrypted at rest. Its keys are in its own config file or in K3s's
//! bootstrap data, and so are not restored.

use std::fmt;

use bytes::Bytes;
use skiff_store::mvcc::Mvcc;
use skiff_store::pb::etcdserverpb as pb;
use skiff_store::{Error, Read, ReadReply};

/// The key range of Kubernetes objects, and the value prefix of every encryption provider.
const REGISTRY: (&[u8], &[u8]) = (b"/registry/", b"/registry0");
const PREFIX: &[u8] = b"k8s:enc:";
/// The page size of the scan.
const PAGE: i64 = 1000;

/// The encrypted objects of a snapshot.
pub(super) struct EncryptedObjects {
    count: usize,
    first: String,
}

impl EncryptedObjects {
    /// `None` where there is none. Blocks.
    pub(super) fn find(mvcc: &Mvcc) -> Result<Option<EncryptedObjects>, Error> {
        let (mut key, range_end) = (Bytes::from_static(REGISTRY.0), Bytes::from_static(REGISTRY.1));
        let mut found: Option<EncryptedObjects> = None;
        loop {
            let request =
                pb::RangeRequest { key, range_end: range_end.clone(), limit: PAGE, ..Default::default() };
            let ReadReply::Range(page) = mvcc.read(None, &Read::Range(request))? else { return Ok(found) };
            for kv in page.kvs.iter().filter(|kv| kv.value.starts_with(PREFIX)) {
                let first = || EncryptedObjects { count: 0, first: kv.key.escape_ascii().to_string() };
                found.get_or_insert_with(first).count += 1;
            }
            match page.kvs.last() {
                Some(last) if page.more => key = [&last.key[..], b"\0"].concat().into(),
                _ => return Ok(found),
            }
        }
    }
}

impl fmt::Display for EncryptedObjects {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "WARNING: objects in the snapshot are encrypted with a key that is not restored: {} in all, the first is \
             {}. The API server cannot read or list them. For a snapshot of K3s, use `skiff takeover` \
             instead, which has its keys.",
            self.count, self.first
        )
    }
}
