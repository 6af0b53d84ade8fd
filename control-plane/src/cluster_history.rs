//! Which clusters this one has replaced.
//!
//! A cluster that is reset, or made from a snapshot, goes on under a new ID. Its data names the old one, in a
//! record that the first start under the new ID corrects. A server that still has data of the old cluster
//! asks, and learns that it has been replaced.
//!
//! What it is told decides whether it gives up its data, so the answer bears a proof that only the cluster's
//! own servers can make: a code by the key of their CA.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use serde::{Deserialize, Serialize};
use skiff_store::Error;

use crate::join::ServerUrl;
use crate::join::client::ask_anybody;
use crate::pki::{Ca, Pki};
use crate::records::{Change, Records};

// Former names.
#[doc(hidden)]
pub use self::ClusterHistory as Lineage;
#[doc(hidden)]
pub use self::fetch as ask;
#[doc(hidden)]
pub use self::record as settle;

/// Where the record stands.
const KEY: &str = "/skiff/cluster/lineage";
/// Below the supervisor's routes: what [`ClusterHistory::told`] says.
pub const ROUTE: &str = "/lineage";
/// Replaced clusters that are remembered; the oldest are forgotten first.
const MAX_REPLACED: usize = 64;
/// How long a server that is asked may take: it may be down, as all may be.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Authenticated with the text, so that no other use of the key can stand for this one.
const PURPOSE: &str = "skiff lineage v1";

/// A cluster, and those it came after.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterHistory {
    /// Its ID.
    pub current: u64,
    /// Ids of those it replaced, oldest first.
    pub replaced: Vec<u64>,
}

/// What a server answers.
#[derive(Serialize, Deserialize)]
struct SignedHistory {
    /// A [`ClusterHistory`] as JSON.
    lineage: String,
    proof: String,
}

impl ClusterHistory {
    /// True where this is a later cluster than `id`.
    #[must_use]
    pub fn has_replaced(&self, id: u64) -> bool {
        self.current != id && self.replaced.contains(&id)
    }

    fn advance(mut self, current: u64, before: &[u64]) -> ClusterHistory {
        let known = std::mem::replace(&mut self.current, current);
        for id in before.iter().copied().chain([known]) {
            if id != 0 && id != current && !self.replaced.contains(&id) {
                self.replaced.push(id);
            }
        }
        // One that an operator has gone back to is no past one.
        self.replaced.retain(|id| *id != current);
        let surplus = self.replaced.len().saturating_sub(MAX_REPLACED);
        self.replaced.drain(..surplus);
        self
    }

    /// Reads what is stored in the datastore.
    ///
    /// # Errors
    /// The datastore request failed, or that the record is corrupt.
    pub async fn stored(records: &Records) -> Result<ClusterHistory, Error> {
        read(records).await.map(|(lineage, _)| lineage)
    }

    /// This lineage as a server tells it to others.
    ///
    /// # Errors
    /// The CA's key cannot be read.
    pub fn sign(&self, pki: &Pki) -> Result<Vec<u8>, String> {
        let lineage = serde_json::to_string(self).map_err(|e| e.to_string())?;
        let proof = STANDARD.encode(hmac::sign(&proof_key(pki)?, signed(&lineage).as_bytes()));
        serde_json::to_vec(&SignedHistory { lineage, proof }).map_err(|e| e.to_string())
    }

    /// Reads [`ClusterHistory::told`]; `None` where a server of another cluster said it, or nobody.
    fn verify(text: &[u8], key: &hmac::Key) -> Option<ClusterHistory> {
        let told: SignedHistory = serde_json::from_slice(text).ok()?;
        let proof = STANDARD.decode(&told.proof).ok()?;
        hmac::verify(key, signed(&told.lineage).as_bytes(), &proof).ok()?;
        serde_json::from_str(&told.lineage).ok()
    }
}

fn signed(lineage: &str) -> String {
    format!("{PURPOSE}\n{lineage}")
}

fn proof_key(pki: &Pki) -> Result<hmac::Key, String> {
    let path = pki.file(Ca::Server.path(), "key");
    let key = crate::files::read(&path)?.ok_or_else(|| format!("{} is missing", path.display()))?;
    Ok(hmac::Key::new(hmac::HMAC_SHA256, &key))
}

async fn read(records: &Records) -> Result<(ClusterHistory, i64), Error> {
    let Some(record) = records.get(KEY).await? else { return Ok((ClusterHistory::default(), 0)) };
    let lineage = serde_json::from_slice(&record.value)
        .map_err(|e| Error::Other(format!("the record {KEY} is corrupt: {e}")))?;
    Ok((lineage, record.revision))
}

/// Writes down that the data is that of the cluster `current` now, which came after whichever stood there,
/// and after `before`.
///
/// # Errors
/// The datastore request failed, or that the record is corrupt.
pub async fn record(records: &Records, current: u64, before: &[u64]) -> Result<(), Error> {
    loop {
        let (found, revision) = read(records).await?;
        let next = found.clone().advance(current, before);
        if next == found {
            return Ok(());
        }
        let text = serde_json::to_vec(&next).map_err(|e| Error::Other(e.to_string()))?;
        let changes = [Change::Expect(KEY.to_owned(), revision), Change::Put(KEY.to_owned(), text.into())];
        if records.change(&changes).await? {
            return Ok(());
        }
    }
}

/// Asks a server for its cluster's lineage; `None` where it does not answer, or does not have the CA on this
/// server's disk.
pub async fn fetch(server: &ServerUrl, pki: &Pki) -> Option<ClusterHistory> {
    let key = proof_key(pki).ok()?;
    let path = format!("{}{ROUTE}", skiff_token::wire::PREFIX);
    let reply = tokio::time::timeout(REQUEST_TIMEOUT, ask_anybody(server, &path)).await.ok()?.ok()?;
    ClusterHistory::verify(&reply.body, &key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::Names;
    use crate::records::in_memory;

    #[tokio::test]
    async fn a_cluster_names_those_it_came_after() {
        let records = in_memory();
        record(&records, 1, &[]).await.unwrap();
        record(&records, 1, &[]).await.unwrap();
        assert_eq!(
            ClusterHistory::stored(&records).await.unwrap(),
            ClusterHistory { current: 1, replaced: vec![] }
        );
        // Restored from a snapshot of 1 where there was 7, which the snapshot does not know.
        record(&records, 3, &[7]).await.unwrap();
        let lineage = ClusterHistory::stored(&records).await.unwrap();
        assert!(lineage.has_replaced(1) && lineage.has_replaced(7));
        assert!(!lineage.has_replaced(3) && !lineage.has_replaced(5));
        // Gone back to the data of 1.
        record(&records, 1, &[]).await.unwrap();
        let lineage = ClusterHistory::stored(&records).await.unwrap();
        assert!(!lineage.has_replaced(1) && lineage.has_replaced(3));
        for id in 100..300 {
            record(&records, id, &[]).await.unwrap();
        }
        let lineage = ClusterHistory::stored(&records).await.unwrap();
        assert_eq!((lineage.replaced.len(), lineage.replaced.last()), (MAX_REPLACED, Some(&298)));
    }

    #[test]
    fn only_a_server_of_the_same_authority_is_believed() {
        let dir = tempfile::tempdir().unwrap();
        let pki = |name: &str| {
            let pki = Pki::new(dir.path().join(name), Names::default());
            pki.ensure_cas().unwrap();
            pki
        };
        let (own, other) = (pki("own"), pki("other"));
        let lineage = ClusterHistory { current: 2, replaced: vec![1] };
        let told = lineage.sign(&own).unwrap();
        assert_eq!(ClusterHistory::verify(&told, &proof_key(&own).unwrap()), Some(lineage));
        assert_eq!(ClusterHistory::verify(&told, &proof_key(&other).unwrap()), None);
        let changed = String::from_utf8(told).unwrap().replace("[1]", "[3]");
        assert!(changed.contains("[3]"));
        assert_eq!(ClusterHistory::verify(changed.as_bytes(), &proof_key(&own).unwrap()), None);
        assert_eq!(ClusterHistory::verify(b"404", &proof_key(&own).unwrap()), None);
    }
}
