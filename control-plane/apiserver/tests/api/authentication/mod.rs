//! Authentication: service account tokens, OIDC, token webhooks, token files, and what the audit log says of it.

mod audit;
mod backends;
mod flags;
mod oidc;
mod service_accounts;
mod webhook;

use bytes::Bytes;
use serde_json::{Value, json};
use skiff_apiserver::Config;
use skiff_apiserver::auth::{AuthenticationConfig, AuthenticationConfigError};
use tempfile::TempDir;

use crate::client::Server;

/// The test server's own issuer and audience.
const API: &str = "https://kubernetes.default.svc";

/// Flags as `name=value`.
fn config(flags: &[&str]) -> Result<AuthenticationConfig, AuthenticationConfigError> {
    let pairs = flags.iter().map(|flag| flag.split_once('=').unwrap());
    let pairs: Vec<(String, String)> =
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    assert!(pairs.iter().all(|(name, _)| AuthenticationConfig::knows(name)), "{flags:?}");
    AuthenticationConfig::from_flags(&pairs)
}

async fn start(flags: &[&str]) -> Server {
    let mut all = Config::default();
    all.authentication = config(flags).unwrap();
    let server = Server::with_config(all).await;
    server.run();
    server
}

/// Writes a file; answers its path.
fn file(dir: &TempDir, name: &str, content: impl AsRef<[u8]>) -> String {
    let path = dir.path().join(name);
    std::fs::write(&path, content).unwrap();
    path.display().to_string()
}

/// Who a request with this token is; none for 401.
async fn whoami(server: &Server, token: &str) -> Option<Value> {
    let header = format!("authorization: Bearer {token}");
    let path = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
    let reply = server.call("POST", path, &[&header], Bytes::from_static(b"{}")).await;
    (reply.code != 401).then(|| reply.good()["status"]["userInfo"].take())
}

/// The status of a TokenReview.
async fn review(server: &Server, token: &str, audiences: &[&str]) -> Value {
    let review = json!({ "spec": { "token": token, "audiences": audiences } });
    server.post("/apis/authentication.k8s.io/v1/tokenreviews", review).await.good()["status"].take()
}

/// Asserts that a token is rejected, for a reason with this text in it.
async fn assert_rejected(server: &Server, token: &str, reason: &str) {
    let status = review(server, token, &[]).await;
    assert!(status["error"].as_str().is_some_and(|error| error.contains(reason)), "{reason}: {status}");
    assert_eq!(whoami(server, token).await, None, "{reason}");
}
