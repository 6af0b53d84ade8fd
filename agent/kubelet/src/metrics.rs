//! The kubelet's own metrics, under upstream's names. Upstream: `pkg/kubelet/metrics`.

use prometheus::core::Collector;
use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry,
    TextEncoder,
};

use crate::state::Pods;

/// The kubelet's share of the process's registry: what the CRI client, the cgroups and the volumes record.
const SHARED_PREFIXES: [&str; 4] = ["csi_", "kubelet_", "storage_operation_", "volume_manager_"];

pub(crate) struct Metrics {
    registry: Registry,
    probe_registry: Registry,
    running_pods: IntGauge,
    running_containers: IntGaugeVec,
    pub(crate) started_pods: IntCounter,
    pub(crate) started_pods_errors: IntCounter,
    pub(crate) started_user_namespaces: IntCounter,
    pub(crate) started_user_namespaces_errors: IntCounter,
    pub(crate) started_containers: IntCounterVec,
    pub(crate) started_containers_errors: IntCounterVec,
    pub(crate) terminated_containers: IntCounterVec,
    pub(crate) hook_fallbacks: IntCounter,
    pub(crate) evictions: IntCounterVec,
    pub(crate) pod_start_duration: Histogram,
    pub(crate) pod_worker_duration: HistogramVec,
    pub(crate) relist_duration: Histogram,
    pub(crate) relist_interval: Histogram,
    pub(crate) probes: IntCounterVec,
}

fn register<M: Collector + Clone + 'static>(registry: &Registry, metric: prometheus::Result<M>) -> M {
    let metric = metric.expect("the names of metrics are constants, and valid");
    registry.register(Box::new(metric.clone())).expect("each metric is registered once");
    metric
}

impl Metrics {
    pub(crate) fn new(node_name: &str) -> Metrics {
        let (registry, probe_registry) = (Registry::new(), Registry::new());
        skiff_metrics::component::set_version(crate::VERSION);
        let r = &registry;
        let counter = |name, help| register(r, IntCounter::new(name, help));
        let counters =
            |name, help, labels: &[&str]| register(r, IntCounterVec::new(Opts::new(name, help), labels));
        let gauges =
            |name, help, labels: &[&str]| register(r, IntGaugeVec::new(Opts::new(name, help), labels));
        gauges("kubelet_node_name", "The node's name; always 1.", &["node"])
            .with_label_values(&[node_name])
            .set(1);
        let pod_start =
            HistogramOpts::new("kubelet_pod_start_duration_seconds", "From seeing a pod to running it.")
                .buckets(vec![
                    0.5, 1.0, 2.0, 3.0, 5.0, 10.0, 20.0, 30.0, 60.0, 120.0, 300.0, 600.0, 1800.0, 3600.0,
                ]);
        let worker = HistogramOpts::new("kubelet_pod_worker_duration_seconds", "One sync of one pod.");
        let relist =
            HistogramOpts::new("kubelet_pleg_relist_duration_seconds", "One list of all containers.");
        let interval =
            HistogramOpts::new("kubelet_pleg_relist_interval_seconds", "From one such list to the next.")
                .buckets(skiff_metrics::exponential(0.25, 2.0, 12));
        let probe_labels = ["probe_type", "result", "container", "pod", "namespace", "pod_uid"];
        let probes =
            IntCounterVec::new(Opts::new("prober_probe_total", "Probes by their result."), &probe_labels);
        Metrics {
            running_pods: register(
                r,
                IntGauge::new("kubelet_running_pods", "Pods with a running container."),
            ),
            running_containers: gauges(
                "kubelet_running_containers",
                "Containers by state.",
                &["container_state"],
            ),
            started_pods: counter("kubelet_started_pods_total", "Sandboxes that were started."),
            started_pods_errors: counter(
                "kubelet_started_pods_errors_total",
                "Sandboxes that failed to start.",
            ),
            started_user_namespaces: counter(
                "kubelet_started_user_namespaced_pods_total",
                "Sandboxes that were started in a user namespace.",
            ),
            started_user_namespaces_errors: counter(
                "kubelet_started_user_namespaced_pods_errors_total",
                "Those of them that failed to start, or whose first containers did.",
            ),
            started_containers: counters(
                "kubelet_started_containers_total",
                "Containers that were started.",
                &["container_type"],
            ),
            started_containers_errors: counters(
                "kubelet_started_containers_errors_total",
                "Containers that failed to start.",
                &["container_type", "code"],
            ),
            terminated_containers: counters(
                "kubelet_terminated_containers_total",
                "Containers that have exited.",
                &["container_type", "exit_code", "reason"],
            ),
            hook_fallbacks: counter(
                "kubelet_lifecycle_handler_http_fallbacks_total",
                "HTTPS hooks that were delivered by HTTP.",
            ),
            evictions: counters("kubelet_evictions", "Pods that were evicted.", &["eviction_signal"]),
            pod_start_duration: register(r, Histogram::with_opts(pod_start)),
            pod_worker_duration: register(r, HistogramVec::new(worker, &["operation_type"])),
            relist_duration: register(r, Histogram::with_opts(relist)),
            relist_interval: register(r, Histogram::with_opts(interval)),
            probes: register(&probe_registry, probes),
            registry,
            probe_registry,
        }
    }

    /// The answer of `/metrics`.
    pub(crate) fn render(&self, pods: &Pods) -> String {
        let running: Vec<usize> = pods.all().iter().map(|handle| handle.state().running.len()).collect();
        self.running_pods.set(running.iter().filter(|containers| **containers > 0).count() as i64);
        self.running_containers.with_label_values(&["running"]).set(running.iter().sum::<usize>() as i64);
        text(&self.registry) + skiff_metrics::component::render(&SHARED_PREFIXES).as_str()
    }

    /// The answer of `/metrics/probes`.
    pub(crate) fn render_probes(&self) -> String {
        text(&self.probe_registry)
    }
}

fn text(registry: &Registry) -> String {
    TextEncoder::new().encode_to_string(&registry.gather()).unwrap_or_default()
}
