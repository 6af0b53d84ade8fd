//! The HTTPS routes of the kubelet: logs, streams, stats and metrics, with authentication.
//!
//! Upstream: `pkg/kubelet/server`.

mod auth;
mod checkpoint;
mod healthz;
mod listener;
mod local_path;
mod log_query;
mod logs;
mod metrics;
mod node_logs;
mod pods;
mod request;
mod response;
mod routes;
mod streams;
mod summary;
mod tls;
pub mod virtual_kubelet;

use std::path::PathBuf;
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::server::ResolvesServerCert;
use skiff_cri::Cri;
use skiff_kube::Client;
use skiff_kube::core::Pod;

pub use healthz::serve_healthz;
pub use listener::{Transport, serve, serve_with, serve_with_local_path};
pub use logs::tail;

/// What the routes need of the kubelet. No method may block.
pub trait Host: Send + Sync {
    /// The node's pods with their current status; static pods with their own UID.
    fn pods(&self) -> Vec<Arc<Pod>>;

    /// One of them.
    fn pod(&self, namespace: &str, name: &str) -> Option<Arc<Pod>>;

    /// The `syncloop` check of `/healthz`.
    fn health(&self) -> Result<(), String>;

    /// The whole answer of `/configz`.
    fn configz(&self) -> serde_json::Value;

    /// `/metrics`, in Prometheus's text format.
    fn metrics(&self) -> String;

    /// `/metrics/probes`, in Prometheus's text format.
    fn probe_metrics(&self) -> String;

    /// Where `/checkpoint` has archives written; `None` if that is not served.
    fn checkpoints_dir(&self) -> Option<PathBuf> {
        None
    }

    /// The source of stats; `None` until the kubelet has reached its runtime.
    fn stats(&self) -> Option<Arc<skiff_stats::Provider>>;
}

/// The settings of the server.
pub struct Options {
    /// The Node on which users need permissions.
    pub node_name: String,
    /// For TokenReviews and SubjectAccessReviews.
    pub client: Arc<dyn Client>,
    /// The runtime.
    pub cri: Cri,
    /// The serving certificate, asked for at each handshake.
    pub certificate: Arc<dyn ResolvesServerCert>,
    /// The CAs of client certificates, asked for at each request that comes with one.
    pub client_ca: Arc<dyn Fn() -> Vec<CertificateDer<'static>> + Send + Sync>,
    /// What `/logs/` serves, usually `/var/log`.
    pub node_logs_dir: PathBuf,
}
