//! Paginated lists and continue tokens; all pages are read at one revision.
//!
//! Upstream: `k8s.io/apiserver/pkg/storage/continue.go`.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures::TryStreamExt;
use serde::{Deserialize, Serialize};
use skiff_store_api::pb::etcdserverpb as pb;
use skiff_store_api::pb::mvccpb::KeyValue;
use skiff_store_api::{ApiError, StoreExt};

use super::{Storage, key_prefix, prefix_end, start_span};
use crate::budget::{RESPONSES, UNMETERED};
use crate::error::{Error, Result};
use crate::offload;

/// The encoding of a continue token. It is upstream's, so that a list can continue on another API server.
#[derive(Debug, Serialize, Deserialize)]
struct EncodedToken {
    v: String,
    /// The revision, or -1 for the newest one.
    rv: i64,
    /// The next key, relative to the resource's prefix.
    start: String,
}

const VERSION: &str = "meta.k8s.io/v1";
/// A page with a limit ends at about this size, however few keys it has by then.
const PAGE_BYTES: usize = 4 << 20;

/// The position and revision at which a paginated list continues.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContinueToken {
    /// The next key, relative to the resource's prefix; empty for the first page.
    pub start: String,
    /// The revision; 0 for the newest one.
    pub revision: i64,
}

impl ContinueToken {
    /// Decodes a continue token.
    ///
    /// # Errors
    /// 400 if it is invalid.
    pub fn from_token(token: &str) -> Result<ContinueToken> {
        let invalid = |_| Error::bad_request("continue key is not valid");
        let json = URL_SAFE_NO_PAD.decode(token.trim_end_matches('=')).map_err(|_| invalid(()))?;
        let token: EncodedToken = serde_json::from_slice(&json).map_err(|_| invalid(()))?;
        if token.v != VERSION || token.start.is_empty() || token.start.contains("..") || token.rv == 0 {
            return Err(invalid(()));
        }
        Ok(ContinueToken { start: token.start, revision: token.rv.max(0) })
    }

    /// Encodes the continue token.
    #[must_use]
    pub fn token(&self) -> String {
        let rv = if self.revision == 0 { -1 } else { self.revision };
        let token = EncodedToken { v: VERSION.to_owned(), rv, start: self.start.clone() };
        URL_SAFE_NO_PAD.encode(serde_json::to_vec(&token).unwrap_or_default())
    }
}

/// One page of a range, in key order.
#[derive(Debug)]
pub struct Page {
    /// The key-values.
    pub pairs: Vec<KeyValue>,
    /// The revision of the read.
    pub revision: i64,
    /// The number of keys from the start of this page to the end of the range.
    pub left: i64,
    /// The start of the next page; `None` on the last.
    pub next: Option<ContinueToken>,
}

impl Storage {
    /// Reads one page of a resource's keys that start with `part`. `limit` 0 means no limit; otherwise a page
    /// of large values may have fewer.
    ///
    /// # Errors
    /// Datastore errors; 410 if the revision is compacted, with a token for an inconsistent continuation.
    pub async fn page(
        &self,
        prefix: &str,
        part: &str,
        position: &ContinueToken,
        limit: usize,
    ) -> Result<Page> {
        let root = key_prefix(prefix);
        let part = format!("{root}{part}");
        let start = format!("{root}{}", position.start);
        let request = pb::RangeRequest {
            key: if start > part { start } else { part.clone() }.into(),
            range_end: prefix_end(&part),
            limit: i64::try_from(limit).unwrap_or(i64::MAX),
            revision: position.revision,
            ..Default::default()
        };
        let failed = |error: skiff_store_api::Error| match error {
            skiff_store_api::Error::Api(ApiError::Compacted) if !position.start.is_empty() => {
                let token = ContinueToken { revision: 0, ..position.clone() }.token();
                Error::expired(
                    "The provided continue parameter is too old to display a consistent list result: its revision \
                     has been compacted. Start a new list, or continue with the token in this response; the \
                     remaining items are then from a newer revision than those already listed.",
                )
                .with_continue(token)
            }
            skiff_store_api::Error::Api(ApiError::FutureRevision) => {
                Error::future_version(position.revision, self.store.vitals().revision)
            }
            error => error.into(),
        };
        let span = start_span("Range", &request.key);
        let mut reply = match limit {
            0 => span.end(self.store.range(request).await).map_err(failed)?,
            _ => span.end(self.bounded_range(request, failed).await)?,
        };
        for kv in &mut reply.kvs {
            self.decrypt(kv).await?;
        }
        let header = reply.header.map_or(0, |header| header.revision);
        let revision = if position.revision > 0 { position.revision } else { header };
        let last = reply.kvs.last().filter(|_| reply.more);
        let next = last.map(|last| {
            let key = String::from_utf8_lossy(&last.key);
            let after = format!("{}\0", key.strip_prefix(&root).unwrap_or(&key));
            ContinueToken { start: after, revision }
        });
        Ok(Page { pairs: reply.kvs, revision, left: reply.count, next })
    }

    /// A range that ends at [`PAGE_BYTES`] as it would at its limit.
    async fn bounded_range(
        &self,
        mut request: pb::RangeRequest,
        failed: impl Fn(skiff_store_api::Error) -> Error + Copy,
    ) -> Result<pb::RangeResponse> {
        // A stream may name its revision and count only at its end; one that is cut short needs a second read.
        let mut counted: Option<pb::RangeResponse> = None;
        loop {
            let mut chunks = self.store.read_stream(None, request.clone()).await.map_err(failed)?;
            let (mut kvs, mut bytes, mut share, mut last) =
                (Vec::new(), 0, None, pb::RangeResponse::default());
            loop {
                let Some(mut chunk) = chunks.try_next().await.map_err(failed)? else {
                    let header = counted.map_or(last.header, |counted| counted.header);
                    return Ok(pb::RangeResponse { kvs, header, ..last });
                };
                if bytes >= PAGE_BYTES && !chunk.kvs.is_empty() {
                    break;
                }
                let size: usize = chunk.kvs.iter().map(|kv| kv.value.len()).sum();
                if let Some(flow) = offload::flow().filter(|_| size > UNMETERED) {
                    RESPONSES.try_acquire(flow, size)?.add_to(&mut share);
                }
                bytes += size;
                kvs.append(&mut chunk.kvs);
                last = chunk;
            }
            drop(chunks);
            let count = match counted {
                Some(count) => count,
                None => self
                    .store
                    .range(pb::RangeRequest { count_only: true, ..request.clone() })
                    .await
                    .map_err(failed)?,
            };
            if request.revision > 0 {
                return Ok(pb::RangeResponse { kvs, more: true, ..count });
            }
            request.revision = count.header.map_or(1, |header| header.revision);
            counted = Some(count);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_those_of_other_servers() {
        let theirs = "eyJ2IjoibWV0YS5rOHMuaW8vdjEiLCJydiI6NSwic3RhcnQiOiJhL2JcdTAwMDAifQ";
        let position = ContinueToken { start: "a/b\0".to_owned(), revision: 5 };
        assert_eq!(ContinueToken::from_token(theirs).unwrap(), position);
        assert_eq!(position.token(), theirs);
        let newest = ContinueToken { revision: 0, ..position };
        assert_eq!(ContinueToken::from_token(&newest.token()).unwrap(), newest);
        for wrong in ["", "x", "e30", "eyJ2IjoidjIiLCJydiI6NSwic3RhcnQiOiJhIn0"] {
            assert_eq!(ContinueToken::from_token(wrong).unwrap_err().code(), 400, "{wrong}");
        }
    }
}
