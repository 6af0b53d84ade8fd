//! Settings of the pass-through.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// Source of the TLS config. Called for every connection so that renewed certificates take effect:
/// return the latest config, cheaply. It includes the client certificate, if any; the caller sets
/// ALPN.
pub type TlsSource = Arc<dyn Fn() -> Arc<rustls::ClientConfig> + Send + Sync>;

/// TLS and limits of the pass-through.
#[derive(Clone)]
pub struct Options {
    /// TLS for `https://` and `unixs://` endpoints.
    pub tls: Option<TlsSource>,
    /// Use our client certificate's common name as the user of requests without a token. Every
    /// client then acts as that user; if off, etcd is asked to ignore it.
    pub certificate_names_user: bool,
    /// Connect timeout, including TLS and a first response.
    pub connect_timeout: Duration,
    /// Initial reconnect backoff; doubles on each failure.
    pub reconnect_min: Duration,
    /// Maximum reconnect backoff.
    pub reconnect_max: Duration,
    /// Maximum endpoints tried per call.
    pub tries: usize,
    /// Request bytes buffered for a retry on another endpoint.
    pub replay_bytes: usize,
    /// Maximum concurrent calls; more are refused.
    pub max_calls: usize,
    /// Maximum plain HTTP connections; more are refused.
    pub max_http_connections: usize,
    /// Keepalive ping interval on a connection with active calls. etcd rejects clients that ping
    /// more often than every five seconds.
    pub ping_interval: Duration,
    /// Keepalive ping timeout.
    pub ping_timeout: Duration,
    /// Interval of the check that an endpoint's member has a leader and is a voter. One that fails
    /// it, or does not respond, is used only if no other is up. `None`: all connected endpoints are
    /// used.
    pub check_interval: Option<Duration>,
    /// Serve this process's metrics at `/metrics`.
    pub serve_metrics: bool,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            tls: None,
            certificate_names_user: false,
            connect_timeout: Duration::from_secs(5),
            reconnect_min: Duration::from_millis(100),
            reconnect_max: Duration::from_secs(5),
            tries: 3,
            replay_bytes: 64 << 10,
            max_calls: 65_536,
            max_http_connections: 256,
            ping_interval: Duration::from_secs(10),
            ping_timeout: Duration::from_secs(5),
            check_interval: None,
            serve_metrics: true,
        }
    }
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options").field("tls", &self.tls.is_some()).finish_non_exhaustive()
    }
}
