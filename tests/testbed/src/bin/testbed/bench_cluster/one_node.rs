//! Skiff as a cluster of one node: its first start, and its cost when idle.

use std::time::{Duration, Instant};

use skiff_testbed::measure::{cpu_seconds, node_memory};
use skiff_testbed::{Cluster, Options, eventually, expect_eq, tour};

use super::{Flags, KUBECONFIG, bench};

const TRAEFIK: &str = "/apis/apps/v1/namespaces/kube-system/deployments/traefik";

#[derive(Debug)]
pub(super) struct OneNode {
    /// From the server's first start until a watch shows a pod Running.
    pub(super) first_pod_seconds: f64,
    /// The most that any sample showed.
    pub(super) idle_mib: f64,
    /// Of one core.
    pub(super) idle_cpu_percent: f64,
    pub(super) pod_start_ms: f64,
}

pub(super) fn measure(flags: &Flags) -> OneNode {
    eprintln!("one node: first start");
    let first_pod_seconds = first_pod(flags).as_secs_f64();

    eprintln!("one node: idle for twice {} s", flags.idle_seconds);
    let cluster =
        Cluster::start(&flags.skiff, Options { traefik: true, images: tour::images(), ..Options::default() });
    eventually("Traefik is ready", || expect_eq(&cluster.api.get(TRAEFIK)?["status"]["readyReplicas"], 1));
    std::thread::sleep(flags.idle());
    let (host, pid) = (&cluster.server().host, cluster.server().pid());
    let (begin, before, mut idle_mib) = (Instant::now(), cpu_seconds(host, pid), 0.0_f64);
    while begin.elapsed() < flags.idle() {
        std::thread::sleep(Duration::from_secs(1));
        idle_mib = idle_mib.max(node_memory(cluster.server()).rss_mib);
    }
    let idle_cpu_percent = (cpu_seconds(host, pid) - before) / begin.elapsed().as_secs_f64() * 100.0;

    let pod_start_ms = bench::pod_start_ms(flags, host, KUBECONFIG);
    let figures = OneNode { first_pod_seconds, idle_mib, idle_cpu_percent, pod_start_ms };
    eprintln!("one node: {figures:.1?}");
    figures
}

/// Without Traefik, whose image archives would have to be imported before `Cluster::start` returns.
fn first_pod(flags: &Flags) -> Duration {
    let cluster = Cluster::start(&flags.skiff, Options::default());
    let namespace = cluster.namespace("first");
    // The scheduler places it.
    namespace.create_pod("first", "nodeName: ''");
    let running = namespace.history.saw("first", "Running", |seen| seen.pod.phase() == "Running");
    running.at - cluster.server().started()
}
