//! The `apiserver_flowcontrol_*` metrics.
//!
//! Upstream: `k8s.io/apiserver/pkg/util/flowcontrol/metrics`.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use prometheus::{HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts};
use skiff_metrics::{gauges, register};

use super::priority_level::Limits;

const LABELS: [&str; 2] = ["priority_level", "flow_schema"];
/// Upstream's bounds, in seconds.
const BUCKETS: [f64; 13] = [0.0, 0.005, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 15.0, 30.0];

fn counters(name: &str, help: &str, more: &[&str]) -> IntCounterVec {
    register(IntCounterVec::new(Opts::new(name, help), &[&LABELS[..], more].concat()))
}

static DISPATCHED: LazyLock<IntCounterVec> = LazyLock::new(|| {
    counters(
        "apiserver_flowcontrol_dispatched_requests_total",
        "Number of requests dispatched by API Priority and Fairness.",
        &[],
    )
});
static REJECTED: LazyLock<IntCounterVec> = LazyLock::new(|| {
    let help = "Number of requests rejected by API Priority and Fairness, by reason.";
    counters("apiserver_flowcontrol_rejected_requests_total", help, &["reason"])
});
static WAITING: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    gauges("apiserver_flowcontrol_current_inqueue_requests", "Number of requests currently queued.", &LABELS)
});
static EXECUTING: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    gauges(
        "apiserver_flowcontrol_current_executing_requests",
        "Number of requests currently executing.",
        &LABELS,
    )
});
static SEATS: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    gauges(
        "apiserver_flowcontrol_current_executing_seats",
        "Number of seats occupied by executing requests.",
        &LABELS,
    )
});
static WAITED: LazyLock<HistogramVec> = LazyLock::new(|| {
    let help = "Time that requests spent queued, in seconds, by whether they were executed.";
    let options = HistogramOpts::new("apiserver_flowcontrol_request_wait_duration_seconds", help);
    register(HistogramVec::new(options.buckets(BUCKETS.into()), &[&LABELS[..], &["execute"]].concat()))
});
static NOMINAL: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    gauges(
        "apiserver_flowcontrol_nominal_limit_seats",
        "Nominal concurrency limit of a priority level, in seats.",
        &LABELS[..1],
    )
});
static LOWER: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    gauges(
        "apiserver_flowcontrol_lower_limit_seats",
        "Lower concurrency limit of a priority level: the seats that it never lends.",
        &LABELS[..1],
    )
});
static UPPER: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    let help = "Upper concurrency limit of a priority level, including borrowed seats.";
    gauges("apiserver_flowcontrol_upper_limit_seats", help, &LABELS[..1])
});

/// Sets the limit gauges of all levels.
pub(super) fn record_limits(levels: &[(Arc<str>, String, Limits)]) {
    for (name, _, limits) in levels {
        for (gauge, seats) in [(&NOMINAL, limits.nominal), (&LOWER, limits.reserved()), (&UPPER, limits.most)]
        {
            gauge.with_label_values(&[&**name]).set(i64::try_from(seats).unwrap_or(i64::MAX));
        }
    }
}

/// The metrics of one FlowSchema. Those that every request uses are resolved in advance.
pub(super) struct FlowMetrics {
    labels: [String; 2],
    dispatched: IntCounter,
    waiting: IntGauge,
    working: IntGauge,
    seats: IntGauge,
}

impl FlowMetrics {
    pub(super) fn new(level: &str, schema: &str) -> FlowMetrics {
        let labels = [level, schema];
        FlowMetrics {
            dispatched: DISPATCHED.with_label_values(&labels),
            waiting: WAITING.with_label_values(&labels),
            working: EXECUTING.with_label_values(&labels),
            seats: SEATS.with_label_values(&labels),
            labels: labels.map(str::to_owned),
        }
    }

    pub(super) fn begins(&self) {
        self.dispatched.inc();
        self.working.inc();
        self.seats.inc();
    }

    pub(super) fn ends(&self) {
        self.working.dec();
        self.seats.dec();
    }

    pub(super) fn waits(&self) {
        self.waiting.inc();
    }

    pub(super) fn waits_no_more(&self) {
        self.waiting.dec();
    }

    pub(super) fn waited(&self, time: Duration, is_called: bool) {
        let [level, schema] = &self.labels;
        let called = if is_called { "true" } else { "false" };
        WAITED.with_label_values(&[level.as_str(), schema, called]).observe(time.as_secs_f64());
    }

    pub(super) fn refused(&self, reason: &str) {
        let [level, schema] = &self.labels;
        REJECTED.with_label_values(&[level.as_str(), schema, reason]).inc();
    }
}
