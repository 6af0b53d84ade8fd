//! What a running server says of its identity. Two servers exchange statements in one request.
//!
//! Two epochs may have different tokens and CAs, so the request is anonymous. A statement carries an HMAC for each key
//! that the server CA has had on its server. Only the current key proves that the sender is not a thief of an old one.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::Method;
use ring::hmac;
use serde::{Deserialize, Serialize};

use super::ClusterIdentity;
use crate::join::ServerUrl;
use crate::join::client::unverified;
use crate::layout::Layout;
use crate::pki::Ca;

/// The supervisor route that takes a statement, if any, and responds with one.
pub(crate) const ROUTE: &str = "/identity";
/// Short, because the other server may be down.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of servers in a round.
const MAX_PROBED: usize = 64;
/// The current key and the latest former ones.
const MAX_KEYS: usize = 8;
const MAX_BYTES: usize = 4 << 10;
/// Domain separation for the HMAC.
const PURPOSE: &str = "skiff identity v1";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Statement {
    pub(super) identity: ClusterIdentity,
    /// The etcd cluster ID of its datastore, and the revision of that.
    pub(super) store: u64,
    pub(super) revision: i64,
    pub(super) is_external: bool,
    /// Its supervisor, and that at its virtual address.
    pub(super) url: String,
    pub(super) vip: Option<String>,
}

/// Which of the receiver's keys has signed a statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Proof {
    None,
    FormerKey,
    CurrentKey,
}

#[derive(Serialize, Deserialize)]
struct Signed {
    /// A [`Statement`] as JSON.
    statement: String,
    proofs: Vec<String>,
}

/// The keys that a server's CA has and had.
#[derive(Default)]
pub(super) struct Keys(Vec<(hmac::Key, Proof)>);

impl Keys {
    /// A rotation or restore leaves the key that it replaces in `tls/replaced-TIME`.
    pub(super) fn load(layout: &Layout) -> Keys {
        let entries = std::fs::read_dir(layout.tls()).into_iter().flatten().flatten();
        let replaced = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("replaced-"));
        let mut dirs: Vec<_> = replaced.map(|entry| (entry.path(), Proof::FormerKey)).collect();
        dirs.sort_by(|(one, _), (other, _)| one.cmp(other));
        dirs.push((layout.tls(), Proof::CurrentKey));
        let keys = dirs.into_iter().rev().filter_map(|(dir, proof)| {
            let key = crate::files::read(&dir.join(format!("{}.key", Ca::Server.path()))).ok()??;
            (!key.is_empty()).then(|| (hmac::Key::new(hmac::HMAC_SHA256, &key), proof))
        });
        Keys(keys.take(MAX_KEYS).collect())
    }

    pub(super) fn sign(&self, statement: &Statement) -> Vec<u8> {
        // Only strings and numbers: cannot fail.
        let statement = serde_json::to_string(statement).unwrap_or_default();
        let proofs =
            self.0.iter().map(|(key, _)| STANDARD.encode(hmac::sign(key, &message(&statement)))).collect();
        serde_json::to_vec(&Signed { statement, proofs }).unwrap_or_default()
    }

    /// `None` if `text` is no statement.
    pub(super) fn verify(&self, text: &[u8]) -> Option<(Statement, Proof)> {
        let signed: Signed =
            serde_json::from_slice(Some(text).filter(|text| text.len() <= MAX_BYTES)?).ok()?;
        let tags: Vec<_> =
            signed.proofs.iter().take(MAX_KEYS).filter_map(|tag| STANDARD.decode(tag).ok()).collect();
        let message = message(&signed.statement);
        let key =
            self.0.iter().find(|(key, _)| tags.iter().any(|tag| hmac::verify(key, &message, tag).is_ok()));
        Some((serde_json::from_str(&signed.statement).ok()?, key.map_or(Proof::None, |(_, proof)| *proof)))
    }
}

fn message(statement: &str) -> Vec<u8> {
    format!("{PURPOSE}\n{statement}").into_bytes()
}

/// The response of a server whose datastore has a quorum.
pub(super) struct Answer {
    pub(super) server: ServerUrl,
    /// `None` from an earlier release.
    pub(super) statement: Option<(Statement, Proof)>,
}

/// Sends `own`, if any, to a server; `None` if it or its datastore does not respond.
pub(super) async fn exchange(server: ServerUrl, keys: &Keys, own: Option<&Statement>) -> Option<Answer> {
    let (client, path) = (unverified(&server).ok()?, format!("{}{ROUTE}", skiff_token::wire::PREFIX));
    let reply = client.call(Method::POST, &path, own.map(|own| keys.sign(own))).await.ok()?;
    let is_busy = reply.status.is_server_error() || reply.status == hyper::StatusCode::TOO_MANY_REQUESTS;
    (!is_busy).then(|| Answer { server, statement: keys.verify(&reply.body) })
}

/// The same with several servers at once, for at most [`REQUEST_TIMEOUT`].
pub(super) async fn exchange_all(
    servers: Vec<ServerUrl>,
    keys: &Keys,
    own: Option<&Statement>,
) -> Vec<Answer> {
    let ask = |server| tokio::time::timeout(REQUEST_TIMEOUT, exchange(server, keys, own));
    let asked: Vec<_> = distinct(servers).into_iter().map(ask).collect();
    futures::future::join_all(asked).await.into_iter().flatten().flatten().collect()
}

/// The first [`MAX_PROBED`] different ones.
pub(super) fn distinct(servers: Vec<ServerUrl>) -> Vec<ServerUrl> {
    let mut kept = Vec::new();
    for server in servers {
        if kept.len() < MAX_PROBED && !kept.contains(&server) {
            kept.push(server);
        }
    }
    kept
}

pub(super) fn parse_all(urls: &[String]) -> Vec<ServerUrl> {
    urls.iter().filter_map(|url| ServerUrl::parse(url).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The keys of a server that has rotated through these, in order.
    fn keys(history: &[&str]) -> Keys {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path());
        for (age, key) in history.iter().rev().enumerate() {
            let dir = if age == 0 { layout.tls() } else { layout.tls().join(format!("replaced-{age}")) };
            crate::files::write(&dir.join("server-ca.key"), key.as_bytes()).unwrap();
        }
        Keys::load(&layout)
    }

    #[test]
    fn a_statement_is_proven_across_rotations_but_a_rotated_key_proves_less() {
        let identity = ClusterIdentity { id: "a".to_owned(), epoch: 12345 };
        let url = "https://a:6443".to_owned();
        let statement = Statement { identity, store: 1, revision: 2, is_external: false, url, vip: None };
        for (sender, receiver, proof) in [
            (&["one"][..], &["one"][..], Proof::CurrentKey),
            (&["one", "two"], &["one"], Proof::CurrentKey),
            (&["one", "two"], &["one", "two"], Proof::CurrentKey),
            (&["one"], &["one", "two"], Proof::FormerKey),
            (&["other"], &["one", "two"], Proof::None),
            (&[""], &[""], Proof::None),
        ] {
            let signed = keys(sender).sign(&statement);
            assert_eq!(keys(receiver).verify(&signed), Some((statement.clone(), proof)), "{sender:?}");
            let changed = String::from_utf8(signed).unwrap().replace("12345", "99999");
            assert_eq!(keys(receiver).verify(changed.as_bytes()).unwrap().1, Proof::None);
        }
        assert_eq!(keys(&["one"]).verify(b"404"), None);
    }
}
