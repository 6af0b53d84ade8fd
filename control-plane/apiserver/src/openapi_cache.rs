//! Caches the OpenAPI documents, each built on first use, until the served resources change. They are kept
//! compressed: with their descriptions they have megabytes, and clients accept gzip.
//!
//! Upstream: `k8s.io/kube-openapi/pkg/cached`.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::sync::Arc;

use bytes::Bytes;
use flate2::Compression;
use flate2::bufread::{GzDecoder, GzEncoder};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};

/// The cached documents, by path.
#[derive(Default)]
pub(crate) struct OpenApiCache(Mutex<State>);

#[derive(Default)]
struct State {
    documents: BTreeMap<String, Arc<Document>>,
    /// The number of invalidations.
    cleared: u64,
}

pub(crate) struct Document {
    pub(crate) gzip: Bytes,
    /// Of the uncompressed text.
    pub(crate) hash: String,
}

impl Document {
    pub(crate) fn text(&self) -> io::Result<Vec<u8>> {
        read_all(GzDecoder::new(&*self.gzip))
    }
}

fn read_all(mut reader: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    reader.read_to_end(&mut bytes)?;
    bytes.shrink_to_fit();
    Ok(bytes)
}

impl OpenApiCache {
    /// Invalidates all documents, because the served resources changed.
    pub(crate) fn clear(&self) {
        let mut state = self.0.lock();
        state.documents.clear();
        state.cleared += 1;
    }

    /// The document at `path`, if it is cached. All others that start with `family` are dropped.
    pub(crate) fn only(&self, family: &str, path: &str) -> Option<Arc<Document>> {
        let mut state = self.0.lock();
        state.documents.retain(|known, _| known == path || !known.starts_with(family));
        state.documents.get(path).cloned()
    }

    pub(crate) fn get(&self, path: &str, make: impl FnOnce() -> Vec<u8>) -> io::Result<Arc<Document>> {
        let cleared = {
            let state = self.0.lock();
            if let Some(document) = state.documents.get(path) {
                return Ok(document.clone());
            }
            state.cleared
        };
        let text = make();
        let hash = Sha256::digest(&text).iter().map(|byte| format!("{byte:02X}")).collect();
        let gzip = read_all(GzEncoder::new(&*text, Compression::new(2)))?.into();
        let document = Arc::new(Document { gzip, hash });
        let mut state = self.0.lock();
        // The cache may have been invalidated while the document was built.
        if state.cleared == cleared {
            state.documents.insert(path.to_owned(), document.clone());
        }
        Ok(document)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_invalidated_while_being_built_is_not_cached() {
        let documents = OpenApiCache::default();
        let making = || {
            documents.clear();
            b"old".to_vec()
        };
        assert_eq!(documents.get("a", making).unwrap().text().unwrap(), b"old");
        assert_eq!(documents.get("a", || b"new".to_vec()).unwrap().text().unwrap(), b"new");
        assert_eq!(documents.get("a", || b"newer".to_vec()).unwrap().text().unwrap(), b"new");
    }
}
