//! Keeps a node's name for the node that had it first: the hash of its password is stored in the datastore
//! until the node is deleted. K3s: `pkg/nodepassword`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use skiff_store::Error;
use skiff_store::watch::WatchItem;
use skiff_token::wire::Refused;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::sync::Semaphore;

use super::{HttpError, Supervisor, members, revocation};
use crate::records::{Change, Record, Records};
use crate::token::random;

/// The key prefix of the hashes, followed by the node name.
const PREFIX: &str = "/skiff/node-password/";
/// Where the API server stores Nodes.
pub(super) const NODES: &str = "/registry/minions/";
/// The delay before restarting a failed watch.
const WATCH_RETRY_DELAY: Duration = Duration::from_secs(1);
/// scrypt's cost for new ones: 16 MiB and about 50 ms.
const LOG_N: u8 = 14;
/// The cost of a [`machine`] ID, which is computed for every certificate.
const MACHINE_LOG_N: u8 = 10;
/// The maximum scrypt cost of a stored hash.
const MAX_LOG_N: u8 = 18;
/// Longest password, in bytes.
const MAX_LENGTH: usize = 512;
/// Limits concurrent hashing: each takes memory and a thread.
static HASHING: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(2));

#[derive(Serialize, Deserialize)]
struct Stored {
    /// 1: the salt is the text itself. 2: it is the bytes that the text has in hexadecimal, as in K3s.
    version: u32,
    log_n: u8,
    salt: String,
    hash: String,
    /// The node is a server's own.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    server: bool,
}

impl Stored {
    async fn encode(password: String, server: bool) -> Result<Bytes, HttpError> {
        let salt = random::hex::<16>().map_err(HttpError::internal)?;
        let hash = hash(password, salt.clone().into_bytes(), LOG_N).await?;
        let stored = Stored { version: 1, log_n: LOG_N, salt, hash, server };
        serde_json::to_vec(&stored).map(Bytes::from).map_err(HttpError::internal)
    }
}

/// The key and value that stand for K3s's hash of a node's password, `$1:SALT:LOG_N:8:1:BASE64`; `None` for any
/// other form. `server` is set for a server's own node.
#[must_use]
pub fn k3s_node_password(node: &str, hash: &str, server: bool) -> Option<(String, Bytes)> {
    let ["$1", salt, log_n, "8", "1", hash] = hash.split(':').collect::<Vec<_>>()[..] else { return None };
    let log_n = log_n.parse().ok().filter(|log_n| *log_n <= MAX_LOG_N && from_hex(salt).is_some())?;
    // A shorter output of scrypt is the start of a longer one.
    let hash = to_hex(STANDARD_NO_PAD.decode(hash).ok()?.get(..32)?);
    let stored = Stored { version: 2, log_n, salt: salt.to_owned(), hash, server };
    Some((format!("{PREFIX}{node}"), serde_json::to_vec(&stored).ok()?.into()))
}

fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok()).collect()
}

impl Supervisor {
    /// Reserves a name for this server's own node. A record left by a server of that name is
    /// replaced: a cluster restored on a new machine has the old one's password. An agent's name
    /// stays with that agent, and the join reports it.
    ///
    /// # Errors
    /// The datastore is unavailable.
    pub async fn reserve_node_name(&self, node: &str, password: String) -> Result<(), HttpError> {
        let key = format!("{PREFIX}{node}");
        let found = self.records.get(&key).await.map_err(|e| HttpError::from_store(&e))?;
        if let Some(record) = &found {
            let of_server = Holder::of(record) == Holder::Server;
            let same = ensure(&self.records, node, password.clone()).await.is_ok();
            // Nothing to do for a server's with this password, nor for an agent's with another.
            if of_server == same {
                return Ok(());
            }
        }
        let mut changes = revocation::reinstate(&self.records, node, &password).await?;
        changes.push(Change::Expect(key.clone(), found.map_or(0, |record| record.revision)));
        changes.push(Change::Put(key, Stored::encode(password, true).await?));
        self.records.change(&changes).await.map(drop).map_err(|e| HttpError::from_store(&e))
    }

    /// Releases each deleted Node's name and revokes its certificates, while polled. Runs on every server.
    pub async fn free_names_of_deleted_nodes(&self) {
        tokio::join!(self.release_deleted_nodes(), self.revocations.run());
    }

    async fn release_deleted_nodes(&self) {
        // The first revision that is not handled yet; 0 for the next one.
        let mut next = 0;
        loop {
            if let Err(error) = self.watch_node_deletions(&mut next).await {
                tracing::debug!(%error, "failed to watch for deleted Nodes; retrying");
            }
            tokio::time::sleep(WATCH_RETRY_DELAY).await;
        }
    }

    async fn watch_node_deletions(&self, next: &mut i64) -> Result<(), Error> {
        let mut watcher = self.records.watch_deletions(NODES, *next);
        while let Some(item) = watcher.next().await {
            match item {
                WatchItem::Events { revision, events } => {
                    for deleted in events.iter().filter_map(|event| event.kv.as_ref()) {
                        *next = deleted.mod_revision;
                        if let Some(node) = String::from_utf8_lossy(&deleted.key).strip_prefix(NODES) {
                            release_before(&self.records, node, deleted.mod_revision).await?;
                        }
                    }
                    *next = revision + 1;
                }
                WatchItem::Compacted { compact_revision } => *next = compact_revision,
                WatchItem::Closed(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// Releases a name, unless it was claimed after this revision: a server may learn of a deletion
/// late. A server's own name stays reserved, or an agent could get a certificate for it.
pub(super) async fn release_before(records: &Records, node: &str, revision: i64) -> Result<(), Error> {
    let key = format!("{PREFIX}{node}");
    if let Some(record) = records.get(&key).await?.filter(|record| record.revision < revision)
        && Holder::of(&record) == Holder::Agent
        && release(records, node, &record, None).await?
    {
        tracing::info!(node, "released the name of a deleted Node");
    }
    Ok(())
}

/// Deletes a password record and revokes its node's certificates; false if the record has changed, or `condition`
/// does not hold.
async fn release(
    records: &Records,
    node: &str,
    record: &Record,
    condition: Option<Change>,
) -> Result<bool, Error> {
    let revoke = revocation::revoke(records, node, record).await?;
    let mut changes = vec![Change::DeleteAt(format!("{PREFIX}{node}"), record.revision), revoke];
    changes.extend(condition);
    records.change(&changes).await
}

/// The kind of node that holds a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Holder {
    Agent,
    /// A server's own node.
    Server,
}

impl Holder {
    fn of(record: &Record) -> Holder {
        match serde_json::from_slice::<Stored>(&record.value) {
            Ok(stored) if stored.server => Holder::Server,
            _ => Holder::Agent,
        }
    }
}

/// The kind of node that has a name; none where it is free.
pub(super) async fn holder(records: &Records, node: &str) -> Result<Option<Holder>, Error> {
    Ok(records.get(&format!("{PREFIX}{node}")).await?.as_ref().map(Holder::of))
}

/// Releases the name of a server's own node, unless a server is registered under it.
pub(super) async fn release_former_server(records: &Records, node: &str) -> Result<(), Error> {
    let key = format!("{PREFIX}{node}");
    if let Some(record) = records.get(&key).await?.filter(|record| Holder::of(record) == Holder::Server) {
        release(records, node, &record, Some(Change::Expect(members::key_of(node), 0))).await?;
    }
    Ok(())
}

/// Compares a password with that of the node that has the name; none where the name is free.
pub(super) async fn verify(
    records: &Records,
    node: &str,
    password: String,
) -> Result<Option<Holder>, HttpError> {
    if password.len() > MAX_LENGTH {
        return Err(HttpError::bad_request("the node's password is too long"));
    }
    match records.get(&format!("{PREFIX}{node}")).await.map_err(|e| HttpError::from_store(&e))? {
        Some(found) => compare(node, &found.value, password).await.map(Some),
        None => Ok(None),
    }
}

/// The error for a node that presents its certificate after its name was released. An agent then falls back
/// to its token.
pub(super) fn deleted(node: &str) -> HttpError {
    HttpError::unauthorized(
        Refused::Token,
        &format!("the node {node} was deleted; it needs a token to join again"),
    )
}

/// Claims a free name, or verifies the password of a claimed one.
pub(super) async fn ensure(records: &Records, node: &str, password: String) -> Result<(), HttpError> {
    if verify(records, node, password.clone()).await?.is_some() {
        return Ok(());
    }
    let create = Change::Create(format!("{PREFIX}{node}"), Stored::encode(password.clone(), false).await?);
    let mut changes = revocation::reinstate(records, node, &password).await?;
    changes.push(create);
    // Another node may have claimed the name concurrently, and released it again.
    if records.change(&changes).await.map_err(|e| HttpError::from_store(&e))?
        || verify(records, node, password).await?.is_some()
    {
        return Ok(());
    }
    Err(HttpError::unavailable("the node's name is being changed; try again"))
}

/// Compares a password with the value of a record.
pub(super) async fn compare(node: &str, record: &[u8], password: String) -> Result<Holder, HttpError> {
    let stored: Stored = serde_json::from_slice(record)
        .map_err(|e| HttpError::internal(format!("the password record of node {node} is corrupt: {e}")))?;
    let salt = match stored.version {
        1 => Some(stored.salt.into_bytes()),
        2 => from_hex(&stored.salt),
        _ => None,
    };
    let Some(salt) = salt.filter(|_| stored.log_n <= MAX_LOG_N) else {
        return Err(HttpError::internal(format!(
            "the password record of node {node} has an unsupported version"
        )));
    };
    let computed = hash(password, salt, stored.log_n).await?;
    // Comparing digests of the hashes leaks nothing through timing.
    match Sha256::digest(computed) == Sha256::digest(stored.hash) {
        true => Ok(if stored.server { Holder::Server } else { Holder::Agent }),
        false => Err(HttpError::node_password(format!(
            "node {node} is registered with another password: choose another --node-name, or release the name with \
             `skiff node delete {node}` on a server"
        ))),
    }
}

/// Whether a node of that name ever joined.
pub(crate) async fn is_known(records: &Records, node: &str) -> Result<bool, Error> {
    Ok(records.get(&format!("{PREFIX}{node}")).await?.is_some())
}

/// The names of all nodes that ever joined, sorted.
pub(super) async fn names(records: &Records) -> Result<Vec<String>, Error> {
    Ok(records.list(PREFIX).await?.into_iter().map(|(name, _)| name).collect())
}

/// Frees a name; false if it was free.
pub(super) async fn forget(records: &Records, node: &str) -> Result<bool, Error> {
    let Some(record) = records.get(&format!("{PREFIX}{node}")).await? else { return Ok(false) };
    // If the record has changed meanwhile, that node no longer holds the name either.
    release(records, node, &record, None).await.map(|_| true)
}

/// The revision at which a name was claimed; 0 if it is free.
pub(super) async fn revision(records: &Records, node: &str) -> Result<i64, Error> {
    Ok(records.get(&format!("{PREFIX}{node}")).await?.map_or(0, |record| record.revision))
}

/// The ID of the machine that has this name and password. It depends on nothing stored, so it outlives a restore.
pub(super) async fn machine(node: &str, password: String) -> Result<String, HttpError> {
    let mut id = hash(password, format!("skiff machine v1 {node}").into_bytes(), MACHINE_LOG_N).await?;
    id.truncate(24);
    Ok(id)
}

async fn hash(password: String, salt: Vec<u8>, log_n: u8) -> Result<String, HttpError> {
    let _permit = HASHING.acquire().await.map_err(HttpError::internal)?;
    let hashed = tokio::task::spawn_blocking(move || {
        let params = scrypt::Params::new(log_n, 8, 1, 32).map_err(|e| e.to_string())?;
        let mut bytes = [0; 32];
        scrypt::scrypt(password.as_bytes(), &salt, &params, &mut bytes).map_err(|e| e.to_string())?;
        Ok::<_, String>(to_hex(&bytes))
    });
    hashed.await.map_err(HttpError::internal)?.map_err(HttpError::internal)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The hashes are OpenSSL's, of the password `secret`.
    #[tokio::test]
    async fn records_of_both_versions_are_read_and_others_refused() {
        let record = |version: u32, hash: &str| {
            Bytes::from(format!(r#"{{"version":{version},"log_n":4,"salt":"ff00","hash":"{hash}"}}"#))
        };
        let (of_text, of_bytes) = (
            "37b98cc759382bebfdd199f3aa93b41e85765b539cd5921801cbb8217bfdfc22",
            "9783b99fd73fc0f4fb109e29e652e1306f7fec3036ef5b5b2bdaab9174be3dac",
        );
        let k3s = "$1:ff00:4:8:1:l4O5n9c/wPT7EJ4p5lLhMG9/7DA271tbK9qrkXS+Pazb6XSMCqJwpUL2RqRamKhHCUlkyOSr8RRwmGaSqBcnXA";
        assert_eq!(k3s_node_password("a", k3s, false).unwrap().1, record(2, of_bytes));
        assert_eq!(k3s_node_password("a", &k3s.replace(":4:", ":19:"), false), None);
        let records = crate::records::in_memory();
        for (value, is_read) in
            [(record(1, of_text), true), (record(2, of_bytes), true), (record(3, of_bytes), false)]
        {
            records.change(&[Change::Put(format!("{PREFIX}a"), value)]).await.unwrap();
            assert_eq!(
                verify(&records, "a", "secret".to_owned()).await.ok(),
                is_read.then_some(Some(Holder::Agent))
            );
            assert!(verify(&records, "a", "another".to_owned()).await.is_err());
        }
    }
}
