//! Joins a cluster and renews credentials. Upstream: K3s's `pkg/agent/config`, `pkg/clientaccess`.
//!
//! 1. `/cacerts` is fetched unverified, sending nothing else. If the token has a hash, the CA
//!    bundle must match it; then only that bundle is trusted, and `/cacerts` is fetched again over
//!    a verified connection.
//! 2. For each certificate a key is generated locally and a CSR sent, with the token and the node's
//!    name and password. Keys never leave the node.
//! 3. Certificates are renewed well before expiry, authenticating with the certificate since the
//!    token may have expired; new connections present the new one.
//!
//! Saved certificates are used without contacting a server as long as they are valid for the same
//! CAs, so a node starts while no server is up.
//!
//! The system trust store is not used: the cluster's own CAs are always fetched.

mod ca_watch;
mod certificates;
mod error;
mod http;
mod identity;
mod joined;
mod kind;
mod live;
mod node;
mod options;
mod registration;
mod renewal;
mod revocation;
mod trust;

use std::sync::Arc;

use rustls::ClientConfig;

pub use error::JoinError;
pub use identity::{CertificateStatus, Identity};
pub use kind::Kind;
pub use node::{Node, node_id, node_password};
pub use options::JoinOptions;

/// Called for the TLS config before every connection, so that it can change.
pub type TlsSource = Arc<dyn Fn() -> Arc<ClientConfig> + Send + Sync>;
