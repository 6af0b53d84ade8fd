//! Objects in the store, as etcd's tools and other API servers know them: each below
//! `/registry/` at a key of its own, and the revision of its last write is its
//! `resourceVersion`.
//!
//! What is written is JSON. What another API server has written in protobuf is read. Secrets are
//! encrypted where there are [`Keys`] for that, and any resource where an [`EncryptionConfig`] says so.

mod compactor;
mod encryption;
mod encryption_at_rest;
mod pagination;
mod stored;
mod watch;

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLock;
use skiff_store::pb::etcdserverpb as pb;
use skiff_store::pb::mvccpb::KeyValue;
use skiff_store::{Store, StoreExt};

use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request;
use pb::response_op::Response;

pub use encryption::{EncryptionConfig, EncryptionConfigError};
pub use encryption_at_rest::Keys;
pub use pagination::{ContinueToken, Page};
pub use stored::{Controller, Stored};
pub(crate) use watch::Watch;

use crate::error::{Error, Result};

#[doc(hidden)]
pub use self::ContinueToken as Place;

pub(crate) use self::{key_prefix as folder, prefix_end as end_of};

/// Where everything is.
pub(crate) const ROOT: &str = "/registry/";

/// What came of a write that expects a revision.
#[derive(Debug)]
pub enum Outcome {
    /// It was done, at this revision.
    Done(i64),
    /// The object is at another revision, or gone; nothing was done.
    Changed(Option<KeyValue>),
}

/// The objects in a store.
#[derive(Clone)]
pub struct Storage {
    store: Arc<dyn Store>,
    encryption: Arc<RwLock<encryption_at_rest::Encryption>>,
    key_changes: tokio::sync::watch::Sender<()>,
}

impl Storage {
    /// Those of this store.
    #[must_use]
    pub fn new(store: Arc<dyn Store>) -> Storage {
        Storage { store, encryption: Arc::default(), key_changes: Default::default() }
    }

    /// As [`Store::storage_fault`].
    pub(crate) fn fault(&self) -> Option<String> {
        self.store.storage_fault()
    }

    /// Reads one; `stale` allows one that this server has, without asking the others.
    ///
    /// # Errors
    /// The store's.
    pub async fn get(&self, prefix: &str, key: &str, stale: bool) -> Result<Option<KeyValue>> {
        let request = pb::RangeRequest { key: full(prefix, key), serializable: stale, ..Default::default() };
        let mut found = self.store.range(request).await?.kvs.pop();
        found.iter_mut().for_each(|kv| self.decrypt_value(kv));
        Ok(found)
    }

    /// The revision of the last write, which everybody sees.
    ///
    /// # Errors
    /// The store's.
    pub async fn revision(&self) -> Result<i64> {
        let request = pb::RangeRequest { key: ROOT.into(), count_only: true, ..Default::default() };
        let header = self.store.range(request).await?.header;
        header.map(|header| header.revision).ok_or_else(|| Error::internal("a read has no revision"))
    }

    /// Writes one that must be at this revision; 0 for not there.
    ///
    /// # Errors
    /// The store's. After a time-out the outcome is unknown.
    pub async fn put(&self, prefix: &str, key: &str, at: i64, value: Vec<u8>, lease: i64) -> Result<Outcome> {
        let key = full(prefix, key);
        let value = self.encrypt_value(&key, value)?;
        let put = pb::PutRequest { key: key.clone(), value: value.into(), lease, ..Default::default() };
        self.change(key, at, Request::RequestPut(put)).await
    }

    /// Deletes one that must be at this revision.
    ///
    /// # Errors
    /// As [`Storage::put`].
    pub async fn delete(&self, prefix: &str, key: &str, at: i64) -> Result<Outcome> {
        let key = full(prefix, key);
        let delete = pb::DeleteRangeRequest { key: key.clone(), ..Default::default() };
        self.change(key, at, Request::RequestDeleteRange(delete)).await
    }

    async fn change(&self, key: Bytes, at: i64, request: Request) -> Result<Outcome> {
        let compare = pb::Compare {
            result: CompareResult::Equal.into(),
            target: CompareTarget::Mod.into(),
            key: key.clone(),
            target_union: Some(TargetUnion::ModRevision(at)),
            ..Default::default()
        };
        let look = Request::RequestRange(pb::RangeRequest { key, ..Default::default() });
        let operation = |request| vec![pb::RequestOp { request: Some(request) }];
        let reply = self.store.txn(pb::TxnRequest {
            compare: vec![compare],
            success: operation(request),
            failure: operation(look),
        });
        let mut reply = reply.await?;
        if reply.succeeded {
            let revision = reply.header.map(|header| header.revision);
            return revision.map(Outcome::Done).ok_or_else(|| Error::internal("a write has no revision"));
        }
        match reply.responses.pop().and_then(|response| response.response) {
            Some(Response::ResponseRange(mut found)) => {
                let mut found = found.kvs.pop();
                found.iter_mut().for_each(|kv| self.decrypt_value(kv));
                Ok(Outcome::Changed(found))
            }
            _ => Err(Error::internal("a transaction was answered by something else")),
        }
    }

    /// A lease that ends what is attached to it after so many seconds.
    ///
    /// # Errors
    /// The store's.
    pub async fn lease(&self, seconds: i64) -> Result<i64> {
        let request = pb::LeaseGrantRequest { ttl: seconds, ..Default::default() };
        Ok(self.store.lease_grant(request).await?.id)
    }
}

/// The folder of a resource in the store.
pub(crate) fn key_prefix(prefix: &str) -> String {
    format!("{ROOT}{prefix}/")
}

fn full(prefix: &str, key: &str) -> Bytes {
    format!("{ROOT}{prefix}/{key}").into()
}

/// The end of the range of all keys that begin so. They end in a slash, which has a successor.
pub(crate) fn prefix_end(key_prefix: &str) -> Bytes {
    let mut end = key_prefix.as_bytes().to_vec();
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end.into()
}
