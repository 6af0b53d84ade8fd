//! Measurements of whichever kubelet serves the cluster's worker.

use std::time::{Duration, Instant};

use skiff_testbed::measure::{Latency, cpu_seconds, memory};
use skiff_testbed::{Cluster, Namespace, eventually, expect_eq};

use super::report::{Density, Idle};

/// One container of the default image, with a service account token as most pods have.
const POD: &str = "{}";
/// Between the last pod's start and the idle time: for its events and status to be written.
const SETTLE: Duration = Duration::from_secs(5);

/// Creates pods; gives the time from the first request until a watch has shown all Running.
fn start(namespace: &Namespace<'_>, names: &[String]) -> Duration {
    let begin = Instant::now();
    for name in names {
        namespace.create_pod(name, POD);
    }
    let running =
        |name: &String| namespace.history.saw(name, "Running", |seen| seen.pod.phase() == "Running").at;
    names.iter().map(running).max().map_or(Duration::ZERO, |last| last - begin)
}

/// Deletes all pods, and waits until none has a process left.
fn clear(namespace: &Namespace<'_>) {
    namespace.api.delete(&namespace.path("pods"));
    eventually("the pods are gone", || {
        expect_eq(namespace.pods("")?.len(), 0)?;
        let processes = namespace.node.host.processes();
        expect_eq(
            processes.iter().filter(|process| process.program().starts_with("containerd-shim")).count(),
            0,
        )
    });
}

/// Runs one pod that is not counted: it shows that the kubelet is up, and fills the caches.
fn warm_up(namespace: &Namespace<'_>) {
    start(namespace, &["warm-up".to_owned()]);
    clear(namespace);
}

fn names(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("pod-{number}")).collect()
}

pub(super) fn idle(cluster: &Cluster, pid: u32, pods: usize, duration: Duration) -> Idle {
    let namespace = cluster.namespace("idle");
    let (host, containerd) = (&namespace.node.host, namespace.node.containerd().pid);
    start(&namespace, &names(pods));
    std::thread::sleep(SETTLE);

    let (begin, before) = (Instant::now(), [pid, containerd].map(|pid| cpu_seconds(host, pid)));
    let mut peak = memory(host, pid);
    while begin.elapsed() < duration {
        std::thread::sleep(Duration::from_secs(1));
        peak = std::cmp::max_by(peak, memory(host, pid), |a, b| a.rss_mib.total_cmp(&b.rss_mib));
    }
    let seconds = begin.elapsed().as_secs_f64();
    let percent = |pid, before: f64| (cpu_seconds(host, pid) - before) / seconds * 100.0;
    let (cpu_percent, containerd_cpu_percent) = (percent(pid, before[0]), percent(containerd, before[1]));
    clear(&namespace);
    Idle { pods, seconds, memory: peak, cpu_percent, containerd_cpu_percent }
}

/// Starts pods on the empty node, one at a time.
pub(super) fn start_latency(cluster: &Cluster, count: u16) -> Latency {
    let namespace = cluster.namespace("latency");
    warm_up(&namespace);
    let sample = |name: String| {
        let took = start(&namespace, &[name]);
        clear(&namespace);
        took
    };
    Latency::of(&names(count.into()).into_iter().map(sample).collect::<Vec<_>>())
}

/// Starts pods on the empty node, all at once, and leaves them running.
pub(super) fn density(cluster: &Cluster, pods: usize) -> Density {
    let namespace = cluster.namespace("density");
    warm_up(&namespace);
    let seconds = start(&namespace, &names(pods)).as_secs_f64();
    Density { pods, seconds, memory: memory(&namespace.node.host, namespace.node.pid()) }
}
