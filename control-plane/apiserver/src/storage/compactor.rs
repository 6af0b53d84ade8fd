//! Compacts the datastore's history. API servers agree on which one compacts by the version of `compact_rev_key`,
//! as upstream's do.
//!
//! Upstream: `k8s.io/apiserver/pkg/storage/etcd3/compact.go`.

use std::time::Duration;

use skiff_store_api::pb::etcdserverpb as pb;
use skiff_store_api::{ApiError, StoreExt};

use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request;
use pb::response_op::Response;

use super::Storage;

const KEY: &[u8] = b"compact_rev_key";
/// History is retained for one to two intervals.
const INTERVAL: Duration = Duration::from_secs(5 * 60);

/// State carried over from the previous round.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct Round {
    /// The version of the compaction key. The server that increments it compacts.
    version: i64,
    /// The revision seen in the previous round, which is the next to compact to.
    revision: i64,
}

impl Storage {
    /// Runs the compactor until dropped.
    pub(crate) async fn compact(&self) {
        let mut round = Round::default();
        loop {
            tokio::time::sleep(INTERVAL).await;
            match self.compact_once(round).await {
                Ok(next) => round = next,
                Err(error) => {
                    tracing::warn!(%error, "failed to compact the datastore's history; retrying")
                }
            }
        }
    }

    async fn compact_once(&self, Round { version, revision }: Round) -> skiff_store_api::Result<Round> {
        let compare = pb::Compare {
            result: CompareResult::Equal.into(),
            target: CompareTarget::Version.into(),
            key: KEY.into(),
            target_union: Some(TargetUnion::Version(version)),
            ..Default::default()
        };
        let put =
            pb::PutRequest { key: KEY.into(), value: revision.to_string().into(), ..Default::default() };
        let look = pb::RangeRequest { key: KEY.into(), ..Default::default() };
        let operation = |request| vec![pb::RequestOp { request: Some(request) }];
        let request = pb::TxnRequest {
            compare: vec![compare],
            success: operation(Request::RequestPut(put)),
            failure: operation(Request::RequestRange(look)),
        };
        let mut reply = self.store.txn(request).await?;
        let now = reply.header.map_or(0, |header| header.revision);
        if !reply.succeeded {
            let found = match reply.responses.pop().and_then(|response| response.response) {
                Some(Response::ResponseRange(mut found)) => found.kvs.pop(),
                _ => None,
            };
            return Ok(Round { version: found.map_or(0, |kv| kv.version), revision: now });
        }
        if revision > 0 {
            match self.store.compact(pb::CompactionRequest { revision, physical: false }).await {
                // Already compacted further.
                Ok(_) | Err(skiff_store_api::Error::Api(ApiError::Compacted)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(Round { version: version + 1, revision: now })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn of_two_servers_one_compacts_and_only_what_is_old() {
        let store = crate::testing::store();
        let (one, other) = (Storage::new(store.clone()), Storage::new(store.clone()));
        let first = one.compact_once(Round::default()).await.unwrap();
        let late = other.compact_once(Round::default()).await.unwrap();
        assert_eq!(late.version, first.version, "the other one learns of it");
        assert!(store.status().compact_revision <= 0, "nothing is old yet");
        one.put("configmaps", "a/b", 0, b"{}".to_vec(), 0).await.unwrap();
        let second = other.compact_once(late).await.unwrap();
        assert_eq!(store.status().compact_revision, late.revision);
        assert!(second.revision > late.revision);
        one.compact_once(first).await.unwrap();
        assert_eq!(store.status().compact_revision, late.revision, "once a round");
    }
}
