//! API objects in the datastore, in the layout that etcd's tools and other API servers expect: one key each under
//! `/registry/`, whose mod revision is the `resourceVersion`.
//!
//! Objects are written as JSON; what kube-apiserver wrote is read too (`codec`). Secrets are encrypted at rest
//! if there are [`Keys`], and any resource if an [`EncryptionConfig`] says so.
//!
//! Upstream: `k8s.io/apiserver/pkg/storage/etcd3`.

pub(crate) mod codec;
mod compactor;
mod encryption;
mod encryption_at_rest;
mod master_leases;
mod pagination;
mod serialized;
mod stored;
mod watch;

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLock;
use skiff_store_api::pb::etcdserverpb as pb;
use skiff_store_api::pb::mvccpb::KeyValue;
use skiff_store_api::{Store, StoreExt};
use skiff_tracing::{Span, SpanKind};

use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request;
use pb::response_op::Response;

pub use codec::decode;
pub use encryption::{EncryptionConfig, EncryptionConfigError};
pub use encryption_at_rest::Keys;
pub(crate) use master_leases::MasterLease;
pub use pagination::{ContinueToken, Page};
pub(crate) use serialized::Serialized;
pub(crate) use stored::Uncommitted;
pub use stored::{Controller, Stored};
pub(crate) use watch::Watch;

use crate::error::{Error, Result};

#[doc(hidden)]
pub use self::ContinueToken as Place;

/// The prefix of all keys.
pub(crate) const ROOT: &str = "/registry/";

/// The result of a conditional write.
#[derive(Debug)]
pub enum Outcome {
    /// Committed at this revision.
    Done(i64),
    /// Not written: the key has another revision or was deleted. Holds its current key-value.
    Changed(Option<KeyValue>),
}

/// Reads and writes API objects in the datastore.
#[derive(Clone)]
pub struct Storage {
    store: Arc<dyn Store>,
    encryption: Arc<RwLock<encryption_at_rest::Encryption>>,
    key_changes: tokio::sync::watch::Sender<()>,
    /// Held for reading from a Secret's encryption to its commit.
    secret_writes: Arc<tokio::sync::RwLock<()>>,
    /// See [`Storage::require_stored_keys`].
    stored_keys: Arc<RwLock<Option<pb::Compare>>>,
}

impl Storage {
    /// Wraps a datastore.
    #[must_use]
    pub fn new(store: Arc<dyn Store>) -> Storage {
        Storage {
            store,
            encryption: Arc::default(),
            key_changes: Default::default(),
            secret_writes: Arc::default(),
            stored_keys: Arc::default(),
        }
    }

    /// As [`Store::storage_fault`].
    pub(crate) fn fault(&self) -> Option<String> {
        self.store.storage_fault()
    }

    /// As [`Store::write_fault`].
    pub(crate) fn write_fault(&self) -> Option<String> {
        self.store.write_fault()
    }

    /// Reads a value; `stale` allows a serializable read.
    ///
    /// # Errors
    /// Datastore errors.
    pub async fn get(&self, prefix: &str, key: &str, stale: bool) -> Result<Option<KeyValue>> {
        let request = pb::RangeRequest { key: full(prefix, key), serializable: stale, ..Default::default() };
        let span = start_span("Range", &request.key);
        let found = span.end(self.store.range(request).await)?.kvs.pop();
        self.decrypted(found).await
    }

    /// The current revision, by a linearizable read.
    ///
    /// # Errors
    /// Datastore errors.
    pub async fn revision(&self) -> Result<i64> {
        let request = pb::RangeRequest { key: ROOT.into(), count_only: true, ..Default::default() };
        let span = start_span("Range", &request.key);
        let header = span.end(self.store.range(request).await)?.header;
        header
            .map(|header| header.revision)
            .ok_or_else(|| Error::internal("the datastore's range response has no revision"))
    }

    /// Writes a value if its mod revision is `at`; 0 means that the key must not exist.
    ///
    /// # Errors
    /// Datastore errors. After a timeout the outcome is unknown.
    pub async fn put(&self, prefix: &str, key: &str, at: i64, value: Vec<u8>, lease: i64) -> Result<Outcome> {
        let key = full(prefix, key);
        let _in_flight = self.begin_write(&key).await;
        // The datastore's watch history keeps this very buffer, and counts only its length.
        let value = self.encrypt_value(&key, value).await?.into_boxed_slice();
        let put = pb::PutRequest { key: key.clone(), value: value.into(), lease, ..Default::default() };
        self.change(key, at, Request::RequestPut(put)).await
    }

    /// Deletes a key if its mod revision is `at`.
    ///
    /// # Errors
    /// As [`Storage::put`].
    pub async fn delete(&self, prefix: &str, key: &str, at: i64) -> Result<Outcome> {
        let key = full(prefix, key);
        let delete = pb::DeleteRangeRequest { key: key.clone(), ..Default::default() };
        self.change(key, at, Request::RequestDeleteRange(delete)).await
    }

    async fn change(&self, key: Bytes, at: i64, request: Request) -> Result<Outcome> {
        let span = start_span("Txn", &key);
        let compare = pb::Compare {
            result: CompareResult::Equal.into(),
            target: CompareTarget::Mod.into(),
            key: key.clone(),
            target_union: Some(TargetUnion::ModRevision(at)),
            ..Default::default()
        };
        let guard = self.keys_guard(&key);
        let is_guarded = guard.is_some();
        let look = Request::RequestRange(pb::RangeRequest { key, ..Default::default() });
        let operation = |request| vec![pb::RequestOp { request: Some(request) }];
        let reply = self.store.txn(pb::TxnRequest {
            compare: [compare].into_iter().chain(guard).collect(),
            success: operation(request),
            failure: operation(look),
        });
        let mut reply = span.end(reply.await)?;
        if reply.succeeded {
            let revision = reply.header.map(|header| header.revision);
            return revision
                .map(Outcome::Done)
                .ok_or_else(|| Error::internal("the datastore's transaction response has no revision"));
        }
        match reply.responses.pop().and_then(|response| response.response) {
            Some(Response::ResponseRange(mut found)) => {
                if is_guarded && found.kvs.last().map_or(0, |kv| kv.mod_revision) == at {
                    let why = "the datastore has lost a change of the encryption keys; try again";
                    return Err(skiff_store_api::Error::Unavailable(why.to_owned()).into());
                }
                let found = self.decrypted(found.kvs.pop()).await?;
                Ok(Outcome::Changed(found))
            }
            _ => Err(Error::internal("unexpected response to a datastore transaction")),
        }
    }

    /// Grants a lease with a TTL in seconds.
    ///
    /// # Errors
    /// Datastore errors.
    pub async fn lease(&self, seconds: i64) -> Result<i64> {
        let request = pb::LeaseGrantRequest { ttl: seconds, ..Default::default() };
        Ok(self.store.lease_grant(request).await?.id)
    }
}

/// The key prefix of a resource: `/registry/<prefix>/`.
pub(crate) fn key_prefix(prefix: &str) -> String {
    format!("{ROOT}{prefix}/")
}

fn full(prefix: &str, key: &str) -> Bytes {
    format!("{ROOT}{prefix}/{key}").into()
}

/// The range end for a key prefix. Prefixes end in a slash, so incrementing the last byte cannot overflow.
pub(crate) fn prefix_end(key_prefix: &str) -> Bytes {
    let mut end = key_prefix.as_bytes().to_vec();
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end.into()
}

/// The span of a call to the datastore, named as etcd's client names it.
fn start_span(method: &str, key: &[u8]) -> Span {
    let mut span = Span::child(SpanKind::Client, || format!("etcdserverpb.KV/{method}"));
    span.set("key", key.escape_ascii());
    span
}
