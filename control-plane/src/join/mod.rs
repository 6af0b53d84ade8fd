//! Joining a server to a running cluster. K3s: `pkg/cluster/bootstrap.go` and `pkg/clientaccess`.
//!
//! 1. Compare the clocks, fetch the server's CA bundle without verification, and check it against the token's
//!    hash. All later requests are verified with it.
//! 2. Compare the versions and the critical configuration.
//! 3. Fetch the bootstrap bundle with the CA keys.
//! 4. Ask the cluster to add this server's member as a learner.
//!
//! Nothing is written before that, so an earlier failure leaves both sides unchanged. [`attempt`] retries
//! temporary failures.

pub mod attempt;
pub mod client;
mod clock;
pub mod critical;
pub mod learners;
mod same_cluster;
mod version;

use hyper::{Method, StatusCode};
use skiff_token::wire::PREFIX;
use skiff_token::{CaBundle, Credentials, Password, Token};

pub use client::{CallError, Client, ServerUrl};
pub use same_cluster::{check_same_cluster, have_common_ca};

use crate::bootstrap::Bundle;
use crate::join::critical::Settings;
use crate::supervisor::{Config, JoinedMember, MemberReply, MemberRequest};
use crate::token::SERVER_USER;

// Former names.
#[doc(hidden)]
pub use self::have_common_ca as share_one;

/// The maximum length of a node name, as in DNS.
const MAX_NODE_NAME: usize = 253;

/// The parameters of a join.
pub struct Join<'a> {
    /// A server of the cluster.
    pub server: &'a ServerUrl,
    /// The token.
    pub token: &'a Token,
    /// This server's settings.
    pub settings: &'a Settings,
    /// The member to add.
    pub member: MemberRequest,
}

/// The result of a join.
pub struct Joined {
    /// The bootstrap bundle.
    pub bundle: Bundle,
    /// The etcd members, including this one.
    pub members: Vec<JoinedMember>,
}

/// Why a join failed.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// A temporary failure; retry.
    #[error("{0}")]
    Later(String),
    /// A permanent failure.
    #[error("{0}")]
    Refused(String),
}

impl From<CallError> for JoinError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Unreachable(text) => JoinError::Later(text),
            CallError::Untrusted(text) => JoinError::Refused(text),
        }
    }
}

/// Tries to join, once.
///
/// # Errors
/// See [`JoinError`].
pub async fn join(options: &Join<'_>) -> Result<Joined, JoinError> {
    clock::check(options.server).await?;
    let client = trusted(options.server, options.token).await?;
    compare(options, &client).await?;
    let bundle = fetch(&client).await?;
    let text = serde_json::to_vec(&options.member).map_err(|e| JoinError::Refused(e.to_string()))?;
    let reply = request(&client, Method::POST, "/members", Some(text)).await?;
    Ok(Joined { bundle, members: members_in(options.server, &reply)? })
}

/// Fetches the bootstrap bundle, for an existing member that has lost its TLS files.
///
/// # Errors
/// See [`JoinError`].
pub async fn fetch_bundle(server: &ServerUrl, token: &Token) -> Result<Bundle, JoinError> {
    fetch(&trusted(server, token).await?).await
}

/// Fetches the etcd member list from a server.
///
/// # Errors
/// See [`JoinError`].
pub async fn members(server: &ServerUrl, token: &Token) -> Result<Vec<JoinedMember>, JoinError> {
    let client = trusted(server, token).await?;
    members_in(server, &response_body(client.call(Method::GET, "/db/info", None).await?)?)
}

fn members_in(server: &ServerUrl, reply: &[u8]) -> Result<Vec<JoinedMember>, JoinError> {
    let reply: Result<MemberReply, _> = serde_json::from_slice(reply);
    reply
        .map(|reply| reply.members)
        .map_err(|e| JoinError::Refused(format!("invalid member list from {server}: {e}")))
}

/// A client that trusts the CA bundle that matches the token's hash.
///
/// # Errors
/// See [`JoinError`].
pub async fn trusted(server: &ServerUrl, token: &Token) -> Result<Client, JoinError> {
    let bundle: CaBundle = client::authorities(server).await?;
    let vouched = token.ca_hash.map(|hash| (hash, bundle.vouched_by(hash)));
    let authorities = match vouched {
        Some((hash, None)) => {
            return Err(JoinError::Refused(format!(
                "token CA hash does not match {server}: its CA hash is {}, the token has {hash}; check the address, \
                 or use the token in server/token on a server of that cluster (it changes after a CA rotation)",
                bundle.hash()
            )));
        }
        Some((_, Some(authorities))) => authorities,
        None => {
            tracing::warn!(
                %server,
                "the token has no CA hash, so the server's identity is not verified; use the full token (K10...::)"
            );
            bundle.certificates().to_vec()
        }
    };
    let credentials = match token.credentials.clone() {
        Credentials::Password(Password { password, .. }) => {
            Credentials::Password(Password { user: SERVER_USER.to_owned(), password })
        }
        Credentials::Bootstrap(_) => {
            return Err(JoinError::Refused(
                "a bootstrap token can only join agents, not servers: use the token in server/token on a server".to_owned(),
            ));
        }
    };
    Client::trusting(server, &authorities, &credentials).map_err(JoinError::Refused)
}

async fn compare(options: &Join<'_>, client: &Client) -> Result<(), JoinError> {
    let config = request(client, Method::GET, "/config", None).await?;
    let config: Config = serde_json::from_slice(&config).map_err(|e| {
        JoinError::Refused(format!("invalid cluster configuration from {}: {e}", options.server))
    })?;
    match version::compare(env!("CARGO_PKG_VERSION"), &config.version) {
        Ok(None) => {}
        Ok(Some(versions)) => tracing::warn!("{versions}: version skew is only supported during an upgrade"),
        Err(problem) => return Err(JoinError::Refused(problem)),
    }
    let differences = options.settings.differences(&config.settings);
    if differences.is_empty() {
        return Ok(());
    }
    let listed: Vec<String> = differences.iter().map(ToString::to_string).collect();
    Err(JoinError::Refused(format!(
        "critical configuration differs from the cluster's: {}; use the same values and restart",
        listed.join("; ")
    )))
}

async fn fetch(client: &Client) -> Result<Bundle, JoinError> {
    let text = request(client, Method::GET, "/server-bootstrap", None).await?;
    Bundle::read(&text)
        .map_err(|e| JoinError::Refused(format!("failed to read the server's bootstrap data: {e}")))
}

/// Makes a call that must succeed.
async fn request(
    client: &Client,
    method: Method,
    path: &str,
    body: Option<Vec<u8>>,
) -> Result<bytes::Bytes, JoinError> {
    response_body(client.call(method, &format!("{PREFIX}{path}"), body).await?)
}

/// The body of a successful response, or the error for its status.
fn response_body(reply: client::Reply) -> Result<bytes::Bytes, JoinError> {
    match reply.status {
        StatusCode::OK => Ok(reply.body),
        StatusCode::UNAUTHORIZED => Err(JoinError::Refused(format!(
            "{}: use the token in server/token on a server of the cluster",
            reply.message()
        ))),
        StatusCode::TOO_MANY_REQUESTS
        | StatusCode::SERVICE_UNAVAILABLE
        | StatusCode::INTERNAL_SERVER_ERROR => Err(JoinError::Later(reply.message())),
        _ => Err(JoinError::Refused(reply.message())),
    }
}

/// Checks that a node name is a lower-case DNS subdomain, as Kubernetes requires.
///
/// # Errors
/// It is not.
pub fn check_node_name(name: &str) -> Result<(), String> {
    let good = |label: &str| {
        let bytes = label.as_bytes();
        let edge = |byte: Option<&u8>| byte.is_some_and(|b| b.is_ascii_lowercase() || b.is_ascii_digit());
        edge(bytes.first())
            && edge(bytes.last())
            && bytes.iter().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || *b == b'-')
            && bytes.len() <= 63
    };
    match name.len() <= MAX_NODE_NAME && name.split('.').all(good) {
        true => Ok(()),
        false => Err(format!(
            "invalid node name {name:?}: only lower-case letters, digits, '-' and '.' are allowed"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_names_are_dns_names() {
        for good in ["a", "node-1", "10-0-0-1.example.com"] {
            check_node_name(good).unwrap();
        }
        for wrong in ["", "A", "a_b", "-a", "a-", "a..b", "../x", "a/b", &"a".repeat(64), &"a.".repeat(140)] {
            assert!(check_node_name(wrong).is_err(), "{wrong}");
        }
    }
}
