//! Rules of built-in kinds that the API server and the controllers must agree on. It does no I/O, and imports
//! neither of them.
//!
//! Upstream: `pkg/apis/certificates`, `pkg/quota/v1`, `k8s.io/cluster-bootstrap` and the garbage collector's graph.

pub mod bootstrap_token;
pub mod certificates;
pub mod cron;
pub mod ownership;
pub mod quota;

/// An RFC 3339 time as Unix time. Unlike `meta::Time` it takes every year up to 9999, as the API server does.
fn unix_time(text: &str) -> Option<i64> {
    chrono::DateTime::parse_from_rfc3339(text).ok().map(|time| time.timestamp())
}
