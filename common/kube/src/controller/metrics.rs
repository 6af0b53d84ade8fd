//! The `workqueue_*` metrics. Upstream: `component-base/metrics/prometheus/workqueue`.

use std::sync::LazyLock;
use std::time::Duration;

use prometheus::{HistogramOpts, HistogramVec, IntCounterVec, IntGaugeVec, Opts, exponential_buckets};
use skiff_metrics::{exponential, histograms, register};

const LABELS: &[&str] = &["name"];

static ADDS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    register(IntCounterVec::new(
        Opts::new("workqueue_adds_total", "Total number of adds handled by workqueue"),
        LABELS,
    ))
});
static RETRIES: LazyLock<IntCounterVec> = LazyLock::new(|| {
    let options = Opts::new("workqueue_retries_total", "Total number of retries handled by workqueue");
    register(IntCounterVec::new(options, LABELS))
});
static DEPTH: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    register(IntGaugeVec::new(Opts::new("workqueue_depth", "Current depth of workqueue"), LABELS))
});
static QUEUE_DURATION: LazyLock<HistogramVec> = LazyLock::new(|| {
    let help = "Seconds that a key was ready before a worker took it.";
    histograms("workqueue_queue_duration_seconds", help, &exponential(0.001, 2.0, 15), LABELS)
});
static WORK_DURATION: LazyLock<HistogramVec> = LazyLock::new(|| {
    let help = "How long in seconds processing an item from workqueue takes.";
    let options = HistogramOpts::new("workqueue_work_duration_seconds", help);
    register(HistogramVec::new(
        options.buckets(exponential_buckets(0.001, 2.0, 15).unwrap_or_default()),
        LABELS,
    ))
});

/// Counts keys added to a controller's queue, and sets its depth.
pub(super) fn added(controller: &str, count: u64, depth: usize) {
    ADDS.with_label_values(&[controller]).inc_by(count);
    DEPTH.with_label_values(&[controller]).set(depth as i64);
}

/// Records the wait of a key that left a controller's queue, and sets its depth.
pub(super) fn taken(controller: &str, waited: Duration, depth: usize) {
    QUEUE_DURATION.with_label_values(&[controller]).observe(waited.as_secs_f64());
    DEPTH.with_label_values(&[controller]).set(depth as i64);
}

/// Counts a reconcile, and its retry if it failed.
pub(super) fn reconciled(controller: &str, duration: Duration, failed: bool) {
    WORK_DURATION.with_label_values(&[controller]).observe(duration.as_secs_f64());
    RETRIES.with_label_values(&[controller]).inc_by(u64::from(failed));
}
