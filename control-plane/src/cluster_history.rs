//! The history of etcd cluster IDs: which clusters this one has replaced. It serves releases and data without an
//! [identity](crate::identity). K3s has no counterpart.
//!
//! A cluster that is reset or restored continues under a new ID. Its data still names the old one, in a
//! record that the first start under the new ID updates. A server with data of the old cluster fetches that
//! record and learns that it was replaced.
//!
//! The response decides whether the server discards its data, so it carries an HMAC keyed by the server CA's
//! key, which only the cluster's servers have.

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

/// The datastore key of the record.
const KEY: &str = "/skiff/cluster/lineage";
/// The supervisor route that serves [`ClusterHistory::sign`].
pub const ROUTE: &str = "/lineage";
/// The number of replaced clusters to remember; the oldest are dropped first.
const MAX_REPLACED: usize = 64;
/// Short, because the other server may be down.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Domain separation for the HMAC.
const PURPOSE: &str = "skiff lineage v1";

/// A cluster and its predecessors.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterHistory {
    /// Its ID.
    pub current: u64,
    /// The IDs of the clusters it replaced, oldest first.
    pub replaced: Vec<u64>,
}

/// The response of [`ROUTE`].
#[derive(Serialize, Deserialize)]
struct SignedHistory {
    /// A [`ClusterHistory`] as JSON.
    lineage: String,
    proof: String,
}

impl ClusterHistory {
    /// Whether this cluster replaced the cluster `id`.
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
        // A cluster that an operator rolled back to is no longer a predecessor.
        self.replaced.retain(|id| *id != current);
        let surplus = self.replaced.len().saturating_sub(MAX_REPLACED);
        self.replaced.drain(..surplus);
        self
    }

    /// Reads the stored history.
    ///
    /// # Errors
    /// The datastore request failed, or the record is corrupt.
    pub async fn stored(records: &Records) -> Result<ClusterHistory, Error> {
        read(records).await.map(|(lineage, _)| lineage)
    }

    /// Serializes and signs it for other servers.
    ///
    /// # Errors
    /// The CA's key cannot be read.
    pub fn sign(&self, pki: &Pki) -> Result<Vec<u8>, String> {
        let lineage = serde_json::to_string(self).map_err(|e| e.to_string())?;
        let proof = STANDARD.encode(hmac::sign(&proof_key(pki)?, signed(&lineage).as_bytes()));
        serde_json::to_vec(&SignedHistory { lineage, proof }).map_err(|e| e.to_string())
    }

    /// Parses the output of [`ClusterHistory::sign`]; `None` if it is malformed or not signed by this
    /// cluster.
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

pub(crate) fn proof_key(pki: &Pki) -> Result<hmac::Key, String> {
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

/// Records that the data now belongs to the cluster `current`, which replaced the stored one and those in
/// `before`.
///
/// # Errors
/// The datastore request failed, or the record is corrupt.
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

/// Fetches a server's cluster history; `None` if it does not respond or has a different CA than this server.
pub async fn fetch(server: &ServerUrl, pki: &Pki) -> Option<ClusterHistory> {
    fetch_with(server, &proof_key(pki).ok()?).await
}

/// The same with the key of any CA.
pub(crate) async fn fetch_with(server: &ServerUrl, key: &hmac::Key) -> Option<ClusterHistory> {
    let path = format!("{}{ROUTE}", skiff_token::wire::PREFIX);
    let reply = tokio::time::timeout(REQUEST_TIMEOUT, ask_anybody(server, &path)).await.ok()?.ok()?;
    ClusterHistory::verify(&reply.body, key)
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
        // Rolled back to the data of 1.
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
