//! The `scheduler_*` metrics. Upstream: `pkg/scheduler/metrics`.

use std::sync::LazyLock;
use std::time::Duration;

use prometheus::{Histogram, HistogramVec, IntCounter, IntCounterVec, IntGaugeVec};
use skiff_metrics::{counters, exponential, gauges, histogram, histograms, register};

const ATTEMPT_LABELS: &[&str] = &["profile", "result"];
/// Larger numbers of attempts share a label.
const MAX_ATTEMPTS_LABEL: u32 = 15;

static ATTEMPTS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    let help = "Number of attempts to schedule pods, by the result.";
    counters("scheduler_schedule_attempts_total", help, ATTEMPT_LABELS)
});
static ATTEMPT_DURATION: LazyLock<HistogramVec> = LazyLock::new(|| {
    let help = "Scheduling attempt latency in seconds, excluding binding.";
    let buckets = exponential(0.001, 2.0, 15);
    histograms("scheduler_scheduling_attempt_duration_seconds", help, &buckets, ATTEMPT_LABELS)
});
static ALGORITHM_DURATION: LazyLock<Histogram> = LazyLock::new(|| {
    let help = "Seconds spent filtering and scoring nodes for a pod.";
    histogram("scheduler_scheduling_algorithm_duration_seconds", help, &exponential(0.001, 2.0, 15))
});
static POD_DURATION: LazyLock<HistogramVec> = LazyLock::new(|| {
    let help = "Seconds from a pod's first scheduling attempt to its binding.";
    let buckets = exponential(0.01, 2.0, 20);
    histograms("scheduler_pod_scheduling_sli_duration_seconds", help, &buckets, &["attempts"])
});
static POD_ATTEMPTS: LazyLock<Histogram> = LazyLock::new(|| {
    histogram(
        "scheduler_pod_scheduling_attempts",
        "Attempts until a pod was bound.",
        &exponential(1.0, 2.0, 5),
    )
});
static PREEMPTIONS: LazyLock<IntCounter> = LazyLock::new(|| {
    register(IntCounter::new("scheduler_preemption_attempts_total", "Searches for pods to preempt."))
});
static VICTIMS: LazyLock<Histogram> = LazyLock::new(|| {
    histogram("scheduler_preemption_victims", "Pods chosen by one preemption.", &exponential(1.0, 2.0, 7))
});
static PENDING_PODS: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    gauges("scheduler_pending_pods", "Number of pending pods, by queue: active or unschedulable.", &["queue"])
});

/// Counts a scheduling attempt.
pub(crate) fn attempted_by(profile: &str, scheduled: bool, duration: Duration) {
    let labels = [profile, if scheduled { "scheduled" } else { "unschedulable" }];
    ATTEMPTS.with_label_values(&labels).inc();
    ATTEMPT_DURATION.with_label_values(&labels).observe(duration.as_secs_f64());
    ALGORITHM_DURATION.observe(duration.as_secs_f64());
}

/// Counts a pod that was bound.
pub(crate) fn bound(attempts: u32, since_first_attempt: Duration) {
    let label =
        if attempts < MAX_ATTEMPTS_LABEL { attempts.to_string() } else { format!("{MAX_ATTEMPTS_LABEL}+") };
    POD_DURATION.with_label_values(&[label]).observe(since_first_attempt.as_secs_f64());
    POD_ATTEMPTS.observe(f64::from(attempts));
}

/// Counts a preemption attempt, which has no victims if it failed.
pub(crate) fn preempted(victims: usize) {
    PREEMPTIONS.inc();
    if victims > 0 {
        VICTIMS.observe(victims as f64);
    }
}

/// Sets the lengths of the queues.
pub(crate) fn pending(active: usize, unschedulable: usize) {
    PENDING_PODS.with_label_values(&["active"]).set(active as i64);
    PENDING_PODS.with_label_values(&["unschedulable"]).set(unschedulable as i64);
}
