//! The identity in the datastore, and so in every snapshot of it.
//!
//! Data of a release without the record is identified by the UID of `kube-system`, as is usual in Kubernetes. The
//! upgrade records that ID, so a cluster shares it with its older snapshots.

use serde::{Deserialize, Serialize};

use super::{ClusterIdentity, Error, decode, stores_differ};
use crate::cluster_history::ClusterHistory;
use crate::records::Records;

/// The key of the record.
pub(crate) const KEY: &str = "/skiff/cluster/identity";
/// The key that identifies data without it.
pub(crate) const NAMESPACE_KEY: &str = "/registry/namespaces/kube-system";
const BOOTSTRAP_PREFIX: &str = "/bootstrap/";
const VERSION: u32 = 1;

/// The value at [`KEY`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Stored {
    version: u32,
    pub(super) identity: ClusterIdentity,
    /// The etcd cluster ID of the datastore that it was written to. A restore or migration makes one with another.
    pub(super) store: u64,
    /// The supervisors of earlier epochs, which may come back.
    pub(super) former_servers: Vec<String>,
}

impl Stored {
    pub(super) fn new(identity: ClusterIdentity, store: u64, former_servers: Vec<String>) -> Stored {
        Stored { version: VERSION, identity, store, former_servers }
    }

    /// A serializable read, which needs no quorum.
    pub(super) async fn read_here(records: &Records) -> Option<Stored> {
        let (_, record) = records.list_here(KEY).await.ok()?.into_iter().next()?;
        Stored::decode(&record.value)
    }

    pub(super) fn decode(value: &[u8]) -> Option<Stored> {
        decode(value, VERSION).ok()
    }
}

impl ClusterIdentity {
    /// Decodes the value at [`KEY`].
    pub(crate) fn of_record(value: &[u8]) -> Option<ClusterIdentity> {
        Stored::decode(value).map(|stored| stored.identity)
    }

    /// Decodes the value at [`NAMESPACE_KEY`], as the first epoch; `None` if it is encrypted or not JSON.
    pub(crate) fn of_namespace(value: &[u8]) -> Option<ClusterIdentity> {
        #[derive(Deserialize)]
        struct Namespace {
            metadata: Metadata,
        }
        #[derive(Deserialize)]
        struct Metadata {
            uid: String,
        }
        let namespace: Namespace = serde_json::from_slice(value).ok()?;
        Some(ClusterIdentity { id: namespace.metadata.uid, epoch: 1 })
    }
}

/// What a datastore holds.
#[derive(Debug, Clone, Default)]
pub(super) struct Found {
    /// That of the record, or else the derived one.
    pub(super) identity: Option<ClusterIdentity>,
    /// With its mod revision.
    pub(super) record: Option<(Stored, i64)>,
    /// No server has run on it.
    pub(super) is_empty: bool,
    /// Its etcd cluster ID.
    pub(super) store: u64,
    pub(super) revision: i64,
}

impl Found {
    /// A linearizable read.
    pub(super) async fn read(records: &Records) -> Result<Found, Error> {
        let record = records.get(KEY).await?;
        let vitals = records.store().vitals();
        let mut found = Found { store: vitals.cluster_id, revision: vitals.revision, ..Found::default() };
        if let Some(record) = record {
            let stored: Stored =
                decode(&record.value, VERSION).map_err(|problem| format!("the record {KEY} {problem}"))?;
            found.identity = Some(stored.identity.clone());
            found.record = Some((stored, record.revision));
            return Ok(found);
        }
        found.is_empty = records.list(BOOTSTRAP_PREFIX).await?.is_empty();
        let namespace = records.get(NAMESPACE_KEY).await?;
        found.identity = namespace.and_then(|namespace| ClusterIdentity::of_namespace(&namespace.value));
        if let Some(identity) = &mut found.identity {
            identity.epoch += ClusterHistory::stored(records).await?.replaced.len() as u64;
        }
        Ok(found)
    }

    pub(super) fn epoch(&self) -> u64 {
        self.identity.as_ref().map_or(0, |identity| identity.epoch)
    }

    /// Whether the data was copied from another datastore, and no server has run on it since.
    pub(super) fn is_copy(&self) -> bool {
        self.record.as_ref().is_some_and(|(stored, _)| stores_differ(stored.store, self.store))
    }

    pub(super) fn former_servers(&self) -> &[String] {
        self.record.as_ref().map_or(&[], |(stored, _)| &stored.former_servers)
    }

    /// Replaces the record; returns false if another server did so first.
    pub(super) async fn replace(&self, records: &Records, stored: &Stored) -> Result<bool, Error> {
        let value = serde_json::to_vec(stored).map_err(|error| error.to_string())?;
        let revision = self.record.as_ref().map_or(0, |(_, revision)| *revision);
        Ok(records.put_at(KEY, revision, value.into()).await?.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster_history;
    use crate::records::{Change, in_memory};

    #[tokio::test]
    async fn data_of_an_earlier_release_is_identified_by_kube_system_and_its_resets() {
        let records = in_memory();
        let put = async |key: &str, value: &'static str| {
            records.change(&[Change::Put(key.to_owned(), value.into())]).await.unwrap();
            ClusterIdentity::stored(&records).await.map(|found| found.map(|found| found.to_string()))
        };
        assert_eq!(put(NAMESPACE_KEY, "k8s:enc:aescbc:v1:").await.unwrap(), None);
        cluster_history::record(&records, 5, &[4]).await.unwrap();
        let found = put(NAMESPACE_KEY, r#"{"metadata":{"uid":"u"}}"#).await;
        assert_eq!(found.unwrap().unwrap(), "cluster u, epoch 2");
        let record = r#"{"version":1,"identity":{"id":"a","epoch":7},"store":3,"formerServers":[]}"#;
        assert_eq!(put(KEY, record).await.unwrap().unwrap(), "cluster a, epoch 7");
        assert!(put(KEY, r#"{"version":2}"#).await.unwrap_err().to_string().contains("later release"));
    }
}
