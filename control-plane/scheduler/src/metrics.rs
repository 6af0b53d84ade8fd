//! The `scheduler_*` metrics. Upstream: `pkg/scheduler/metrics`.

use std::sync::LazyLock;
use std::time::Duration;

use prometheus::{HistogramOpts, HistogramVec, IntCounterVec, IntGaugeVec, Opts, exponential_buckets};
use skiff_metrics::register;

use crate::SCHEDULER_NAME;

const ATTEMPT_LABELS: &[&str] = &["profile", "result"];

static ATTEMPTS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    let help = "Number of attempts to schedule pods, by the result.";
    register(IntCounterVec::new(Opts::new("scheduler_schedule_attempts_total", help), ATTEMPT_LABELS))
});
static ATTEMPT_DURATION: LazyLock<HistogramVec> = LazyLock::new(|| {
    let help = "Scheduling attempt latency in seconds, excluding binding.";
    let options = HistogramOpts::new("scheduler_scheduling_attempt_duration_seconds", help);
    let buckets = exponential_buckets(0.001, 2.0, 15).unwrap_or_default();
    register(HistogramVec::new(options.buckets(buckets), ATTEMPT_LABELS))
});
static PENDING_PODS: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    let help = "Number of pending pods, by queue: active or unschedulable.";
    register(IntGaugeVec::new(Opts::new("scheduler_pending_pods", help), &["queue"]))
});

/// Counts a scheduling attempt.
pub(crate) fn attempted(scheduled: bool, duration: Duration) {
    let labels = [SCHEDULER_NAME, if scheduled { "scheduled" } else { "unschedulable" }];
    ATTEMPTS.with_label_values(&labels).inc();
    ATTEMPT_DURATION.with_label_values(&labels).observe(duration.as_secs_f64());
}

/// Sets the lengths of the queues.
pub(crate) fn pending(active: usize, unschedulable: usize) {
    PENDING_PODS.with_label_values(&["active"]).set(active as i64);
    PENDING_PODS.with_label_values(&["unschedulable"]).set(unschedulable as i64);
}
