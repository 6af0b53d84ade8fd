//! The servers' own keys in the datastore, next to the Kubernetes objects: small values updated by
//! compare-and-swap.

use std::sync::Arc;

use bytes::Bytes;
use skiff_store::pb::etcdserverpb as pb;
use skiff_store::pb::mvccpb::KeyValue;
use skiff_store::watch::{WatchSpec, Watcher};
use skiff_store::{Error, Store, StoreExt};

use pb::compare::{CompareResult, CompareTarget, TargetUnion};

/// The maximum number of records in a list.
const MAX_LISTED: i64 = 10_000;

/// A value and the revision it was written at.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The value.
    pub value: Bytes,
    /// Its mod revision, for compare-and-swap.
    pub revision: i64,
}

/// One operation of an atomic transaction.
#[derive(Debug, Clone)]
pub enum Change {
    /// Puts a key that must not exist.
    Create(String, Bytes),
    /// Puts a key unconditionally.
    Put(String, Bytes),
    /// Deletes a key, if it exists.
    Delete(String),
    /// Deletes a key that must be at this revision.
    DeleteAt(String, i64),
    /// Requires a key to be at this revision; 0 means absent.
    Expect(String, i64),
}

/// The servers' own records.
#[derive(Clone)]
pub struct Records {
    store: Arc<dyn Store>,
}

impl Records {
    /// The records in this store.
    #[must_use]
    pub fn new(store: Arc<dyn Store>) -> Records {
        Records { store }
    }

    pub(crate) fn store(&self) -> &dyn Store {
        self.store.as_ref()
    }

    /// Reads one.
    ///
    /// # Errors
    /// The datastore request failed.
    pub async fn get(&self, key: &str) -> Result<Option<Record>, Error> {
        let request = pb::RangeRequest { key: bytes_of(key), ..Default::default() };
        let mut reply = self.store.range(request).await?;
        Ok(reply.kvs.pop().map(|kv| Record { value: kv.value, revision: kv.mod_revision }))
    }

    /// Lists the records under a prefix, with the prefix stripped from their keys.
    ///
    /// # Errors
    /// The datastore request failed, or there are too many.
    pub async fn list(&self, prefix: &str) -> Result<Vec<(String, Record)>, Error> {
        self.list_with(prefix, false).await
    }

    /// Like [`Records::list`], but serializable: it needs no quorum and may be stale.
    ///
    /// # Errors
    /// As [`Records::list`].
    pub async fn list_here(&self, prefix: &str) -> Result<Vec<(String, Record)>, Error> {
        self.list_with(prefix, true).await
    }

    async fn list_with(&self, prefix: &str, serializable: bool) -> Result<Vec<(String, Record)>, Error> {
        let request = pb::RangeRequest {
            key: bytes_of(prefix),
            range_end: end_of(prefix),
            limit: MAX_LISTED,
            serializable,
            ..Default::default()
        };
        let reply = self.store.range(request).await?;
        if reply.more {
            return Err(Error::Other(format!("more than {MAX_LISTED} records under {prefix}")));
        }
        let named = reply.kvs.into_iter().map(|kv| {
            let key = String::from_utf8_lossy(&kv.key);
            let rest = key.strip_prefix(prefix).unwrap_or(&key).to_owned();
            (rest, Record { value: kv.value, revision: kv.mod_revision })
        });
        Ok(named.collect())
    }

    /// Visits any number of records under a prefix, page by page; returns the revision that they were read at.
    pub(crate) async fn for_each(
        &self,
        prefix: &str,
        mut visit: impl FnMut(&KeyValue),
    ) -> Result<i64, Error> {
        let (key, range_end) = (bytes_of(prefix), end_of(prefix));
        let mut request = pb::RangeRequest { key, range_end, limit: MAX_LISTED, ..Default::default() };
        loop {
            let reply = self.store.range(request.clone()).await?;
            reply.kvs.iter().for_each(&mut visit);
            if request.revision == 0 {
                request.revision = reply.header.as_ref().map_or(0, |header| header.revision);
            }
            match reply.kvs.last().filter(|_| reply.more) {
                Some(last) => request.key = [&last.key[..], b"\0"].concat().into(),
                None => return Ok(request.revision),
            }
        }
    }

    /// Watches for deletions below a prefix, from a revision on; 0 for the next one.
    pub(crate) fn watch_deletions(&self, prefix: &str, start_revision: i64) -> Watcher {
        let (key, range_end) = (bytes_of(prefix), end_of(prefix));
        self.store.watch(WatchSpec { key, range_end, start_revision, no_put: true, ..WatchSpec::default() })
    }

    /// Watches all changes below a prefix, from a revision on.
    pub(crate) fn watch(&self, prefix: &str, start_revision: i64) -> Watcher {
        let (key, range_end) = (bytes_of(prefix), end_of(prefix));
        self.store.watch(WatchSpec { key, range_end, start_revision, ..WatchSpec::default() })
    }

    /// Applies the changes in one transaction; returns whether its comparisons succeeded.
    ///
    /// # Errors
    /// The datastore request failed.
    pub async fn change(&self, changes: &[Change]) -> Result<bool, Error> {
        let mut request = pb::TxnRequest::default();
        for change in changes {
            match change {
                Change::Create(key, value) => {
                    request.compare.push(is_at(key, 0));
                    request.success.push(put(key, value));
                }
                Change::Put(key, value) => request.success.push(put(key, value)),
                Change::Delete(key) => request.success.push(delete(key)),
                Change::DeleteAt(key, revision) => {
                    request.compare.push(is_at(key, *revision));
                    request.success.push(delete(key));
                }
                Change::Expect(key, revision) => request.compare.push(is_at(key, *revision)),
            }
        }
        Ok(self.store.txn(request).await?.succeeded)
    }

    /// Puts a key that is at this revision, where 0 means absent. Returns the new record, or `None` if it was not.
    pub(crate) async fn put_at(
        &self,
        key: &str,
        revision: i64,
        value: Bytes,
    ) -> Result<Option<Record>, Error> {
        let (compare, success) = (vec![is_at(key, revision)], vec![put(key, &value)]);
        let reply = self.store.txn(pb::TxnRequest { compare, success, failure: Vec::new() }).await?;
        Ok(reply.header.filter(|_| reply.succeeded).map(|header| Record { value, revision: header.revision }))
    }

    /// Like [`Records::change`], for a transaction that writes a unique value. If the response is lost,
    /// reading that value reveals the outcome.
    ///
    /// # Errors
    /// The datastore request failed, and the outcome is unknown.
    pub async fn change_surely(&self, changes: &[Change], key: &str, value: &Bytes) -> Result<bool, Error> {
        let lost = match self.change(changes).await {
            Err(lost) => lost,
            made => return made,
        };
        match self.get(key).await {
            Ok(Some(record)) if record.value == *value => Ok(true),
            _ => Err(lost),
        }
    }

    /// Deletes a key; returns whether it existed.
    ///
    /// # Errors
    /// The datastore request failed.
    pub async fn delete(&self, key: &str) -> Result<bool, Error> {
        let request = pb::DeleteRangeRequest { key: bytes_of(key), ..Default::default() };
        Ok(self.store.delete_range(request).await?.deleted > 0)
    }
}

fn bytes_of(key: &str) -> Bytes {
    Bytes::copy_from_slice(key.as_bytes())
}

/// The range end of this prefix, which ends with "/".
fn end_of(prefix: &str) -> Bytes {
    let mut end = prefix.as_bytes().to_vec();
    if let Some(last) = end.last_mut() {
        *last += 1; // "/" becomes "0"
    }
    end.into()
}

fn is_at(key: &str, revision: i64) -> pb::Compare {
    pb::Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        key: bytes_of(key),
        target_union: Some(TargetUnion::ModRevision(revision)),
        ..Default::default()
    }
}

fn put(key: &str, value: &Bytes) -> pb::RequestOp {
    let put = pb::PutRequest { key: bytes_of(key), value: value.clone(), ..Default::default() };
    pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }
}

fn delete(key: &str) -> pb::RequestOp {
    let delete = pb::DeleteRangeRequest { key: bytes_of(key), ..Default::default() };
    pb::RequestOp { request: Some(pb::request_op::Request::RequestDeleteRange(delete)) }
}

/// Records in memory, for tests.
#[cfg(test)]
pub(crate) fn in_memory() -> Records {
    use skiff_store::clock::SystemClock;
    use skiff_store::engine::mem::MemEngine;
    use skiff_store::local::{LocalConfig, LocalStore};
    let store = LocalStore::open(
        Arc::new(MemEngine::new()),
        LocalConfig::default(),
        Arc::new(SystemClock::default()),
    );
    Records::new(store.expect("a store in memory"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn changes_happen_together_or_not_at_all() {
        let records = in_memory();
        let create = |key: &str| Change::Create(key.to_owned(), Bytes::from_static(b"1"));
        assert!(records.change(&[create("/x/a"), create("/x/b")]).await.unwrap());
        assert!(!records.change(&[create("/x/c"), create("/x/a")]).await.unwrap());
        assert_eq!(records.get("/x/c").await.unwrap(), None);
        let at = records.get("/x/a").await.unwrap().unwrap().revision;
        let stale = [Change::DeleteAt("/x/a".into(), at + 1), create("/x/d")];
        assert!(!records.change(&stale).await.unwrap());
        let replace = [Change::DeleteAt("/x/a".into(), at), create("/x/d"), Change::Expect("/x/e".into(), 0)];
        assert!(records.change(&replace).await.unwrap());
        let keys: Vec<String> = records.list("/x/").await.unwrap().into_iter().map(|(key, _)| key).collect();
        assert_eq!(keys, ["b", "d"]);
        assert!(records.delete("/x/b").await.unwrap() && !records.delete("/x/b").await.unwrap());
    }
}
