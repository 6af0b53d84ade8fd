//! Distinguishes a Node that a restore has lost from one that was deleted. K3s has no counterpart: its agents are
//! restarted after a restore.
//!
//! A node reports the UID of its Node. The server records it under a key that outlives the Node, and returns a signed
//! receipt. A receipt that is newer than the record proves that the datastore has gone back, however that was done.
//! It then stands in for the join token, which the restore may have lost too.

use axum::http::HeaderMap;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use serde::{Deserialize, Serialize};
use skiff_token::wire;

use super::access::{AgentAccess, Caller, RecoveryAccess};
use super::body::Json;
use super::{HttpError, node_password, revocation};
use crate::cluster_history::proof_key;
use crate::records::{Change, Records};

/// The key prefix of the records, followed by the node name.
const PREFIX: &str = "/skiff/node-registration/";
const VERSION: u32 = 1;
/// Domain separation for the HMAC.
const PURPOSE: &str = "skiff node registration v1";
/// The longest UID, in bytes.
const MAX_UID: usize = 128;

/// The latest registration of a name.
#[derive(Serialize, Deserialize)]
struct Registration {
    version: u32,
    /// Orders the registrations of a name, also across restores: Unix milliseconds, and strictly increasing.
    sequence: i64,
    /// The UID of the Node; `None` if a restore has lost this registration.
    uid: Option<String>,
}

/// Proof of a registration. It is opaque to the node.
#[derive(Serialize, Deserialize)]
pub(super) struct Receipt {
    sequence: i64,
    signature: String,
}

/// Records the UID of the caller's Node.
pub(super) async fn record(
    access: AgentAccess,
    headers: HeaderMap,
    Json(uid): Json<String>,
) -> Result<Json<Receipt>, HttpError> {
    Registrant::new(&access, &headers)?.record(uid, chrono::Utc::now().timestamp_millis()).await.map(Json)
}

/// Responds whether a restore has lost the registration of a receipt, and if so reserves the name again. A node
/// without a receipt needs its token for that.
pub(super) async fn recover(
    RecoveryAccess(access): RecoveryAccess,
    headers: HeaderMap,
    Json(receipt): Json<Option<Receipt>>,
) -> Result<Json<bool>, HttpError> {
    let node = Registrant::new(&access, &headers)?;
    Ok(Json(match receipt {
        Some(receipt) => node.recover(&receipt).await?,
        None => node.is_unknown().await?,
    }))
}

/// A node that its certificate has authenticated. Its password is not verified yet.
struct Registrant<'a> {
    records: &'a Records,
    key: hmac::Key,
    name: &'a str,
    password: &'a str,
}

impl<'a> Registrant<'a> {
    fn new(access: &'a AgentAccess, headers: &'a HeaderMap) -> Result<Self, HttpError> {
        let password = headers.get(wire::NODE_PASSWORD).and_then(|value| value.to_str().ok());
        let (Caller::Node(name), Some(password)) = (&access.caller, password.filter(|text| !text.is_empty()))
        else {
            return Err(HttpError::forbidden("this requires a node's certificate and password"));
        };
        let key = proof_key(&access.supervisor.pki).map_err(HttpError::internal)?;
        Ok(Registrant { records: &access.supervisor.records, key, name, password })
    }

    async fn record(&self, uid: String, now: i64) -> Result<Receipt, HttpError> {
        if uid.len() > MAX_UID {
            return Err(HttpError::bad_request("the Node's UID is too long"));
        }
        let (known, revision) = self.read().await?;
        if !self.holds_name().await? {
            return Err(node_password::deleted(self.name));
        }
        let sequence = match known {
            Some(known) if known.uid.as_ref() == Some(&uid) => known.sequence,
            known => {
                // Just after a restore the node's cache still has the lost Node, which would then pass for deleted.
                if !self.has_node(&uid).await? {
                    return Err(HttpError::unavailable("the datastore has no Node with this UID"));
                }
                let sequence = known.map_or(now, |known| now.max(known.sequence.saturating_add(1)));
                self.write(revision, sequence, Some(uid)).await?;
                sequence
            }
        };
        let signature = STANDARD.encode(hmac::sign(&self.key, self.signed(sequence).as_bytes()));
        Ok(Receipt { sequence, signature })
    }

    async fn recover(&self, receipt: &Receipt) -> Result<bool, HttpError> {
        let (known, revision) = self.read().await?;
        if let Some(known) = known.filter(|known| known.sequence >= receipt.sequence) {
            // The request may be repeated, but it never undoes a deletion that followed the restore.
            return Ok(known.sequence == receipt.sequence
                && known.uid.is_none()
                && self.holds_name().await?);
        }
        let signature = STANDARD.decode(&receipt.signature).unwrap_or_default();
        // After a CA rotation the signature does not verify, and the node needs its token for the name.
        if hmac::verify(&self.key, self.signed(receipt.sequence).as_bytes(), &signature).is_ok() {
            // The snapshot may have the password of the machine that this one has replaced.
            let released = node_password::release_before(self.records, self.name, revision).await;
            released.map_err(|error| HttpError::from_store(&error))?;
            node_password::ensure(self.records, self.name, self.password.to_owned()).await?;
            self.write(revision, receipt.sequence, None).await?;
            tracing::info!(
                node = self.name,
                "reserved the name of a node that is newer than the restored data"
            );
        }
        Ok(true)
    }

    /// Whether the datastore is older than the node's join: a deletion replaces the password with a revocation.
    async fn is_unknown(&self) -> Result<bool, HttpError> {
        Ok(!self.holds_name().await? && !revocation::was_deleted(self.records, self.name).await?)
    }

    /// JSON and protobuf both store the UID as text. A Node that is encrypted at rest counts by its name alone.
    async fn has_node(&self, uid: &str) -> Result<bool, HttpError> {
        let key = format!("{}{}", node_password::NODES, self.name);
        let node = self.records.get(&key).await.map_err(|error| HttpError::from_store(&error))?;
        Ok(node.is_some_and(|node| {
            node.value.starts_with(b"k8s:enc:") || String::from_utf8_lossy(&node.value).contains(uid)
        }))
    }

    async fn holds_name(&self) -> Result<bool, HttpError> {
        Ok(node_password::verify(self.records, self.name, self.password.to_owned()).await?.is_some())
    }

    fn signed(&self, sequence: i64) -> String {
        format!("{PURPOSE}\n{}\n{sequence}", self.name)
    }

    /// The record and its revision, which is 0 if there is none.
    async fn read(&self) -> Result<(Option<Registration>, i64), HttpError> {
        let key = format!("{PREFIX}{}", self.name);
        let Some(record) = self.records.get(&key).await.map_err(|error| HttpError::from_store(&error))?
        else {
            return Ok((None, 0));
        };
        match serde_json::from_slice::<Registration>(&record.value) {
            Ok(known) if known.version == VERSION => Ok((Some(known), record.revision)),
            _ => {
                Err(HttpError::internal(format!("the record {key} is corrupt or has an unsupported version")))
            }
        }
    }

    async fn write(&self, revision: i64, sequence: i64, uid: Option<String>) -> Result<(), HttpError> {
        let key = format!("{PREFIX}{}", self.name);
        let value = serde_json::to_vec(&Registration { version: VERSION, sequence, uid })
            .map_err(HttpError::internal)?;
        let changes = [Change::Expect(key.clone(), revision), Change::Put(key, value.into())];
        match self.records.change(&changes).await.map_err(|error| HttpError::from_store(&error))? {
            true => Ok(()),
            false => Err(HttpError::unavailable("the node's registration is being changed; try again")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::in_memory;

    fn node<'a>(records: &'a Records, password: &'a str) -> Registrant<'a> {
        Registrant { records, key: hmac::Key::new(hmac::HMAC_SHA256, b"CA"), name: "a1", password }
    }

    async fn join(records: &Records, password: &str, now: i64) -> Receipt {
        node_password::ensure(records, "a1", password.to_owned()).await.unwrap();
        let value = format!(r#"{{"metadata":{{"name":"a1","uid":"uid-{now}"}}}}"#);
        records.change(&[Change::Put(format!("{}a1", node_password::NODES), value.into())]).await.unwrap();
        node(records, password).record(format!("uid-{now}"), now).await.unwrap()
    }

    async fn delete(records: &Records) {
        node_password::release_before(records, "a1", i64::MAX).await.unwrap();
    }

    #[tokio::test]
    async fn a_deleted_node_is_not_lost_whatever_the_clock_of_its_successor_says() {
        let records = in_memory();
        let (receipt, node) = (join(&records, "first", 10).await, node(&records, "first"));
        delete(&records).await;
        assert!(!node.recover(&receipt).await.unwrap() && !node.holds_name().await.unwrap());
        assert!(node.record("again".to_owned(), 20).await.is_err());
        join(&records, "second", 5).await;
        assert!(!node.recover(&receipt).await.unwrap());
    }

    #[tokio::test]
    async fn a_receipt_recovers_the_name_until_the_node_is_deleted() {
        let (receipt, restored) = (join(&in_memory(), "first", 10).await, in_memory());
        let node = node(&restored, "first");
        for _ in 0..2 {
            assert!(node.recover(&receipt).await.unwrap() && node.holds_name().await.unwrap());
        }
        delete(&restored).await;
        assert!(!node.recover(&receipt).await.unwrap() && !node.holds_name().await.unwrap());
    }

    #[tokio::test]
    async fn a_lost_node_stays_lost_when_it_is_reported_from_a_stale_cache() {
        let (receipt, with_predecessor) = (join(&in_memory(), "second", 20).await, in_memory());
        join(&with_predecessor, "first", 10).await;
        for restored in [in_memory(), with_predecessor] {
            let node = node(&restored, "second");
            assert!(node.recover(&receipt).await.unwrap());
            assert!(node.record("uid-20".to_owned(), 30).await.is_err());
            assert!(node.recover(&receipt).await.unwrap());
        }
    }

    #[tokio::test]
    async fn a_node_without_a_receipt_is_lost_only_if_the_data_is_older_than_its_join() {
        let records = in_memory();
        let node = node(&records, "first");
        assert!(node.is_unknown().await.unwrap());
        node_password::ensure(&records, "a1", "first".to_owned()).await.unwrap();
        assert!(!node.is_unknown().await.unwrap());
        delete(&records).await;
        assert!(!node.is_unknown().await.unwrap());
    }

    #[tokio::test]
    async fn a_receipt_is_valid_only_for_its_name_and_sequence() {
        let (receipt, restored) = (join(&in_memory(), "first", 10).await, in_memory());
        Registrant { name: "a2", ..node(&restored, "first") }.recover(&receipt).await.unwrap();
        node(&restored, "first").recover(&Receipt { sequence: 11, ..receipt }).await.unwrap();
        assert!(node_password::names(&restored).await.unwrap().is_empty());
    }

    #[tokio::test]
    async fn the_name_is_taken_from_a_predecessor_but_not_from_a_node_that_joined_since() {
        let (receipt, restored) = (join(&in_memory(), "second", 20).await, in_memory());
        join(&restored, "first", 10).await;
        assert!(node(&restored, "second").recover(&receipt).await.unwrap());
        assert!(node(&restored, "second").holds_name().await.unwrap());

        let restored = in_memory();
        node_password::ensure(&restored, "a1", "third".to_owned()).await.unwrap();
        assert!(node(&restored, "second").recover(&receipt).await.is_err());
        assert!(node(&restored, "third").holds_name().await.unwrap());
    }
}
