//! What makes servers a cluster.
//!
//! * [`layout`]: where a server's files are.
//! * [`pki`]: CAs and the certificates by them.
//! * [`records`]: what servers keep in the datastore beside Kubernetes' objects.
//! * [`token`]: the secrets that servers and nodes join with.
//! * [`bootstrap`]: the CAs' keys, sealed in the datastore with the token.
//! * [`cluster_history`]: which clusters this one has replaced.
//! * [`supervisor`]: what others ask of a server over HTTPS.
//! * [`snapshots`]: copies of the datastore, taken while it runs.
//! * [`tunnels`]: the nodes that are connected, and the way to what listens on them.
//! * [`join`]: how a server becomes part of a running cluster; learners.
//!
//! Errors for the user are sentences: what is wrong, and what to do.
//!
//! Not here: flags, ports and processes (the binary), and yet the API server.

pub mod bootstrap;
pub mod cluster_history;
mod compat;
pub mod etcd;
pub mod fallback_address;
#[cfg(test)]
mod faulty;
pub mod files;
pub mod join;
pub mod k3s_datastore;
pub mod kubeconfig;
pub mod layout;
pub mod maintenance;
pub mod node_address;
pub mod node_roles;
pub mod pki;
pub mod records;
pub mod replacement;
pub mod reset;
pub mod snapshots;
pub mod startup;
pub mod supervisor;
pub mod token;
pub mod tunnels;

// Former names.
#[doc(hidden)]
pub use self::cluster_history as lineage;

/// Runs blocking work off the async workers.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| format!("a blocking task was aborted: {error}"))?
}
