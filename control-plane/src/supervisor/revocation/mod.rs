//! Revokes the client certificates of deleted nodes. Kubernetes has no revocation.
//!
//! A name that was never released has no record, and all its certificates are valid. After a deletion none is, until
//! a machine claims the name with a token; from then on only that machine's are. Each server keeps a copy of the
//! records, so an accepted request reads nothing from the datastore.

mod filter;
mod record;

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::http::Extensions;
use skiff_store::Error;
use skiff_store::pb::mvccpb::event::EventType;
use skiff_store::watch::WatchItem;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

pub(super) use self::filter::filter;
use self::record::{PREFIX, Revocation};
pub(super) use self::record::{reinstate, revoke, was_deleted};
use super::{ClientCertificate, HttpError, node_password};
use crate::pki::NodeCredential;
use crate::records::{Change, Records};

const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long a check waits for the datastore.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a certificate is not accepted.
#[derive(Debug)]
pub(super) enum CheckError {
    /// Its node was deleted, and the name is free.
    Deleted,
    /// Another machine has joined under its name.
    Replaced,
    /// It was issued by another cluster with the same CAs.
    OtherCluster,
    /// The datastore could not be read.
    Unavailable,
}

impl From<Error> for CheckError {
    fn from(_: Error) -> CheckError {
        CheckError::Unavailable
    }
}

impl CheckError {
    pub(super) fn response(&self, node: &str) -> HttpError {
        match self {
            CheckError::Deleted => node_password::deleted(node),
            CheckError::Replaced => HttpError::node_password(format!(
                "the node {node} was deleted, and has joined again with another password"
            )),
            // A node stops its pods after a 401, and waits after a 503.
            CheckError::OtherCluster => HttpError::unavailable(format!(
                "the node {node} belongs to another cluster with the same CAs, and keeps its pods: restore that \
                 cluster, or delete agent/joined.json on the node and restart it to join this one"
            )),
            CheckError::Unavailable => HttpError::unavailable("the datastore is unavailable"),
        }
    }
}

/// The node whose certificate a request came with.
pub(super) fn credential(extensions: &Extensions) -> Option<NodeCredential> {
    NodeCredential::of(&extensions.get::<ClientCertificate>()?.0)
}

/// This server's view of the revocations.
pub(super) struct Revocations {
    records: Records,
    /// The ID of this cluster.
    pub(super) cluster: OnceLock<String>,
    /// By node name; `None` until they are listed.
    cache: watch::Sender<Option<HashMap<String, Revocation>>>,
}

impl Revocations {
    pub(super) fn new(records: Records) -> Arc<Revocations> {
        Arc::new(Revocations { records, cluster: OnceLock::new(), cache: watch::Sender::new(None) })
    }

    /// Checks a certificate. Only the datastore refuses one: the cache may not have seen the node join again.
    pub(super) async fn check(&self, credential: &NodeCredential) -> Result<(), CheckError> {
        if self.cluster.get().zip(credential.cluster.as_ref()).is_some_and(|(own, theirs)| own != theirs) {
            return Err(CheckError::OtherCluster);
        }
        if self.cache_accepts(credential) {
            return Ok(());
        }
        timeout(READ_TIMEOUT, Box::pin(self.check_stored(credential)))
            .await
            .unwrap_or(Err(CheckError::Unavailable))
    }

    fn cache_accepts(&self, credential: &NodeCredential) -> bool {
        let cache = self.cache.borrow();
        cache
            .as_ref()
            .is_some_and(|all| all.get(&credential.node).is_none_or(|found| found.accepts(credential)))
    }

    async fn check_stored(&self, credential: &NodeCredential) -> Result<(), CheckError> {
        let key = record::key(&credential.node);
        let claimed_at = node_password::revision(&self.records, &credential.node).await?;
        let Some(record) = self.records.get(&key).await? else { return Ok(()) };
        let revocation = Revocation::decode(&record.value);
        if revocation.accepts(credential) {
            return Ok(());
        }
        // The node has joined again through a server of an earlier release, which does not record the machine.
        if claimed_at > record.revision {
            let is_deleted = self.records.change(&[Change::DeleteAt(key, record.revision)]).await?;
            return if is_deleted { Ok(()) } else { Err(CheckError::Unavailable) };
        }
        Err(if revocation.successor.is_some() && claimed_at > 0 {
            CheckError::Replaced
        } else {
            CheckError::Deleted
        })
    }

    /// Returns once a certificate is not accepted.
    pub(super) async fn revoked(self: Arc<Self>, credential: NodeCredential) {
        let mut changes = self.cache.subscribe();
        while self.check(&credential).await.is_ok() {
            // `self` holds the sender.
            let _ = changes.changed().await;
        }
    }

    /// Keeps the cache up to date, while polled.
    pub(super) async fn run(&self) {
        loop {
            if let Err(error) = self.list_and_watch().await {
                tracing::debug!(%error, "failed to watch the revocations of nodes; retrying");
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn list_and_watch(&self) -> Result<(), Error> {
        let name =
            |key: &[u8]| String::from_utf8_lossy(key.get(PREFIX.len()..).unwrap_or_default()).into_owned();
        let mut all = HashMap::new();
        let listed = self.records.for_each(PREFIX, |kv| {
            all.insert(name(&kv.key), Revocation::decode(&kv.value));
        });
        let revision = listed.await?;
        self.cache.send_replace(Some(all));
        let mut watcher = self.records.watch(PREFIX, revision + 1);
        while let Some(WatchItem::Events { events, .. }) = watcher.next().await {
            self.cache.send_if_modified(|all| {
                let all = all.get_or_insert_default();
                for event in &events {
                    let Some(kv) = &event.kv else { continue };
                    match event.r#type() {
                        EventType::Put => all.insert(name(&kv.key), Revocation::decode(&kv.value)),
                        EventType::Delete => all.remove(&name(&kv.key)),
                    };
                }
                !events.is_empty()
            });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::in_memory;

    /// Which are accepted: a certificate without a machine, and those of the passwords `a` and `b`.
    async fn accepted(revocations: &Revocations) -> Vec<bool> {
        let mut accepted = Vec::new();
        for password in [None, Some("a"), Some("b")] {
            let machine = match password {
                Some(password) => Some(node_password::machine("n1", password.to_owned()).await.unwrap()),
                None => None,
            };
            let credential = NodeCredential { node: "n1".to_owned(), machine, cluster: None, not_before: 0 };
            accepted.push(revocations.check(&credential).await.is_ok());
        }
        accepted
    }

    #[tokio::test]
    async fn after_a_deletion_only_the_machine_that_joins_is_accepted() {
        let records = in_memory();
        let revocations = Revocations::new(records.clone());
        let (first, second) = ([true, true, false], [false, false, true]);
        for (password, expected) in
            [("a", [true; 3]), ("a", first), ("b", second), ("b", second), ("a", first)]
        {
            node_password::ensure(&records, "n1", password.to_owned()).await.unwrap();
            assert_eq!(accepted(&revocations).await, expected, "{password}");
            node_password::release_before(&records, "n1", i64::MAX).await.unwrap();
            assert_eq!(accepted(&revocations).await, [false; 3]);
        }
    }

    #[tokio::test]
    async fn a_node_that_joins_again_through_an_earlier_release_is_accepted() {
        let (records, key) = (in_memory(), "/skiff/node-password/n1");
        node_password::ensure(&records, "n1", "a".to_owned()).await.unwrap();
        let password = records.get(key).await.unwrap().unwrap();
        assert!(node_password::forget(&records, "n1").await.unwrap());
        records.change(&[Change::Create(key.to_owned(), password.value)]).await.unwrap();
        assert!(accepted(&Revocations::new(records)).await[0]);
    }
}
