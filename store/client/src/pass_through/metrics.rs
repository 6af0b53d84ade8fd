//! Metrics of the pass-through.

use std::sync::LazyLock;

use prometheus::{IntCounter, IntCounterVec, IntGaugeVec, Opts};
use skiff_metrics::register;

pub(super) static HEALTHY: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    register(IntGaugeVec::new(
        Opts::new(
            "skiff_pass_through_endpoint_healthy",
            "Whether a connection to the endpoint is up. 1 is up, 0 is not.",
        ),
        &["endpoint"],
    ))
});

pub(super) static REQUESTS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    register(IntCounterVec::new(
        Opts::new(
            "skiff_pass_through_requests_total",
            "The number of requests sent to the endpoint, including failed attempts.",
        ),
        &["endpoint"],
    ))
});

pub(super) static FAILURES: LazyLock<IntCounterVec> = LazyLock::new(|| {
    register(IntCounterVec::new(
        Opts::new(
            "skiff_pass_through_failures_total",
            "The number of requests and connections that failed at the endpoint: connect, refused (retried \
             on another endpoint), lost, silent (unresponsive connection closed).",
        ),
        &["endpoint", "kind"],
    ))
});

pub(super) static UNSERVED: LazyLock<IntCounter> = LazyLock::new(|| {
    register(IntCounter::new(
        "skiff_pass_through_unserved_total",
        "The number of requests rejected because no endpoint was reachable or a limit was reached.",
    ))
});

/// Initializes an endpoint's series, so that they exist before any failure.
pub(super) fn init(endpoint: &str) {
    HEALTHY.with_label_values(&[endpoint]).set(0);
    REQUESTS.with_label_values(&[endpoint]);
    for kind in ["connect", "refused", "lost", "silent"] {
        FAILURES.with_label_values(&[endpoint, kind]);
    }
    LazyLock::force(&UNSERVED);
}
