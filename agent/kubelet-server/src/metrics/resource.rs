//! `/metrics/resource`, which metrics-server scrapes.
//!
//! Upstream: `pkg/kubelet/metrics/collectors/resource_metrics.go`.

use std::sync::Arc;

use skiff_kube::core::Pod;
use skiff_stats::{CpuStats, MemoryStats, Provider, Summary, SwapUsage};

use super::{CONTENT_TYPE, Exposition, cpu_seconds, labels, memory};
use crate::response::{Response, whole};

pub(crate) async fn resource(stats: &Provider, pods: &[Arc<Pod>]) -> Response {
    let mut out = Exposition::default();
    let summary = stats.summary(pods, true).await.map(Arc::new);
    match &summary {
        Ok(summary) => write(&mut out, summary, &stats.swap_usage(summary.clone()).await),
        Err(error) => tracing::warn!(%error, "failed to get the summary for resource metrics"),
    }
    out.scrape_error("resource_scrape_error", summary.is_err());
    whole(CONTENT_TYPE, out.0)
}

fn write(out: &mut Exposition, summary: &Summary, swap: &SwapUsage) {
    let (mut pod_swap, mut container_swap) = (Vec::new(), Vec::new());
    let (mut pods, mut containers, mut starts) = (Vec::new(), Vec::new(), Vec::new());
    for pod in &summary.pods {
        let of_pod = labels(&[("namespace", &pod.pod_ref.namespace), ("pod", &pod.pod_ref.name)]);
        for container in &pod.containers {
            let labels = format!("{},{of_pod}", labels(&[("container", &container.name)]));
            container_swap.push((labels.clone(), swap.by_id.get(&container.id)));
            starts.push((labels.clone(), Some((container.start_time.0.as_duration().as_secs_f64(), None))));
            containers.push((labels, container.cpu.as_ref(), container.memory.as_ref()));
        }
        pod_swap.push((of_pod.clone(), swap.by_id.get(&pod.pod_ref.uid)));
        pods.push((of_pod, pod.cpu.as_ref(), pod.memory.as_ref()));
    }
    usage(out, "container", &containers);
    out.family("container_start_time_seconds", "When the container started, as a Unix time.", starts);
    usage(out, "node", &[(String::new(), Some(&summary.node.cpu), Some(&summary.node.memory))]);
    usage(out, "pod", &pods);
    let node_swap = vec![(String::new(), swap.node.as_ref())];
    for (kind, series) in [("container", container_swap), ("node", node_swap), ("pod", pod_swap)] {
        let time = Some(&summary.node.memory.time);
        let samples =
            series.into_iter().map(|(labels, bytes)| (labels, bytes.map(|bytes| (*bytes as f64, time))));
        out.family(&format!("{kind}_swap_usage_bytes"), &format!("The swap that the {kind} uses."), samples);
    }
}

fn usage(out: &mut Exposition, kind: &str, subjects: &[(String, Option<&CpuStats>, Option<&MemoryStats>)]) {
    out.family(
        &format!("{kind}_cpu_usage_seconds_total"),
        &format!("CPU time that the {kind} has used, in core-seconds."),
        subjects.iter().map(|(labels, cpu, _)| (labels, cpu_seconds(*cpu))),
    );
    out.family(
        &format!("{kind}_memory_working_set_bytes"),
        &format!("The working set of the {kind}."),
        subjects.iter().map(|(labels, _, stats)| (labels, memory(*stats, |m| m.working_set_bytes))),
    );
}
