//! The `kubelet_runtime_operations_*` metrics. Upstream: `pkg/kubelet/kuberuntime/instrumented_services.go`.

use std::sync::LazyLock;
use std::time::Instant;

use prometheus::{HistogramVec, IntCounterVec};
use skiff_metrics::{counters, exponential, histograms};

use crate::Result;

const LABELS: &[&str] = &["operation_type"];

static CALLS: LazyLock<IntCounterVec> =
    LazyLock::new(|| counters("kubelet_runtime_operations_total", "Calls to the container runtime.", LABELS));
static ERRORS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    counters("kubelet_runtime_operations_errors_total", "Failed calls to the container runtime.", LABELS)
});
static DURATION: LazyLock<HistogramVec> = LazyLock::new(|| {
    let help = "Latency of calls to the container runtime, in seconds.";
    histograms("kubelet_runtime_operations_duration_seconds", help, &exponential(0.005, 2.5, 14), LABELS)
});

/// Records a call that has ended, and passes its result on.
pub(crate) fn record<T>(
    method: &str,
    began: Instant,
    result: std::result::Result<T, tonic::Status>,
) -> Result<T> {
    let labels = [operation_type(method)];
    CALLS.with_label_values(&labels).inc();
    ERRORS.with_label_values(&labels).inc_by(u64::from(result.is_err()));
    DURATION.with_label_values(&labels).observe(began.elapsed().as_secs_f64());
    Ok(result?)
}

/// Upstream's label for a method of the generated client, or for the RPC of a list.
fn operation_type(method: &str) -> &str {
    match method {
        "run_pod_sandbox" => "run_podsandbox",
        "stop_pod_sandbox" => "stop_podsandbox",
        "remove_pod_sandbox" => "remove_podsandbox",
        "pod_sandbox_status" => "podsandbox_status",
        "pod_sandbox_stats" => "podsandbox_stats",
        "update_container_resources" => "update_container",
        "ListPodSandbox" => "list_podsandbox",
        "ListPodSandboxStats" => "list_podsandbox_stats",
        "ListContainers" => "list_containers",
        "ListContainerStats" => "list_container_stats",
        same => same,
    }
}
