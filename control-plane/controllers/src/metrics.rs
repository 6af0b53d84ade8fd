//! How controllers and the scheduler get on, under upstream's names, which dashboards know.

use std::sync::LazyLock;
use std::time::Duration;

use prometheus::{HistogramOpts, HistogramVec, IntCounterVec, IntGaugeVec, Opts, exponential_buckets};
use skiff_store::metrics::register;

const PROFILE: &str = "default-scheduler";

fn counter(name: &str, help: &str, labels: &[&str]) -> IntCounterVec {
    register(IntCounterVec::new(Opts::new(name, help), labels))
}

fn gauge(name: &str, help: &str, label: &str) -> IntGaugeVec {
    register(IntGaugeVec::new(Opts::new(name, help), &[label]))
}

fn seconds(name: &str, help: &str, labels: &[&str]) -> HistogramVec {
    let buckets = exponential_buckets(0.001, 2.0, 15).unwrap_or_default();
    register(HistogramVec::new(HistogramOpts::new(name, help).buckets(buckets), labels))
}

static ATTEMPTS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    let help = "Number of attempts to schedule pods, by the result.";
    counter("scheduler_schedule_attempts_total", help, &["profile", "result"])
});
static ATTEMPT: LazyLock<HistogramVec> = LazyLock::new(|| {
    let help = "Scheduling attempt latency in seconds, without writing the choice down.";
    seconds("scheduler_scheduling_attempt_duration_seconds", help, &["profile", "result"])
});
static PENDING: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    let help = "Number of pending pods: those that can be tried now, and those that found no node.";
    gauge("scheduler_pending_pods", help, "queue")
});

/// The scheduler has looked for a node.
pub(crate) fn chosen(found: bool, took: Duration) {
    let labels = [PROFILE, if found { "scheduled" } else { "unschedulable" }];
    ATTEMPTS.with_label_values(&labels).inc();
    ATTEMPT.with_label_values(&labels).observe(took.as_secs_f64());
}

/// Pods that wait for a node: those that can be tried now, and those that found none.
pub(crate) fn pending(ready: usize, resting: usize) {
    PENDING.with_label_values(&["active"]).set(ready as i64);
    PENDING.with_label_values(&["unschedulable"]).set(resting as i64);
}
