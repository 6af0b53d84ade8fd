//! The benchmark of the packaged components: from a server's first start until an Ingress answers, and from a
//! new claim until its pod runs.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Parser;
use skiff_test_support::wait::Poll;
use skiff_testbed::measure::Latency;
use skiff_testbed::{Cluster, Namespace, Options, eventually, expect_eq, tour};

/// The pause between two requests to the Ingress.
const POLL: Duration = Duration::from_millis(50);
/// How long a first start may take.
const START_TIMEOUT: Duration = Duration::from_secs(300);

/// Measures Helm, Traefik and local-path. Needs root and the programs of scripts/runtime.sh.
#[derive(Debug, Parser)]
pub(super) struct Flags {
    /// The skiff binary to measure.
    #[arg(long)]
    skiff: PathBuf,
    /// First starts to time.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    starts: u16,
    /// Pods to time with a claim, and as many without.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..))]
    pods: u16,
}

pub(super) fn run(flags: Flags) {
    let (imported, answered): (Vec<_>, Vec<_>) = (0..flags.starts).map(|_| first_start(&flags.skiff)).unzip();

    eprintln!("pods without and with a claim, in turns");
    let cluster = Cluster::start(&flags.skiff, Options::default());
    let namespace = cluster.namespace("bench");
    // Not counted: it starts the provisioner, and fills the caches.
    start_pod(&namespace, "warm-up", true);
    let turn = |number| {
        let plain = start_pod(&namespace, &format!("plain-{number}"), false);
        (plain, start_pod(&namespace, &format!("claim-{number}"), true))
    };
    let (plain, claim): (Vec<_>, Vec<_>) = (0..flags.pods).map(turn).unzip();

    println!("| | samples | median, s | p90, s |\n|---|--:|--:|--:|");
    let row = |name: &str, samples: &[Duration]| {
        let Latency { median_ms, p90_ms, .. } = Latency::of(samples);
        println!("| {name} | {} | {:.2} | {:.2} |", samples.len(), median_ms / 1000.0, p90_ms / 1000.0);
        median_ms / 1000.0
    };
    row("first start until the node is Ready and has imported its images", &imported);
    row("first start until the tour's Ingress answers", &answered);
    let plain = row("pod without a claim until Running", &plain);
    let claim = row("new claim and its pod until Running", &claim);
    println!("| the claim's share | | {:.2} | |", claim - plain);
}

/// The times from the start of a new server until it has its images, and until the tour's application answers.
fn first_start(skiff: &Path) -> (Duration, Duration) {
    eprintln!("first start");
    let cluster =
        Cluster::start(skiff, Options { traefik: true, images: tour::images(), ..Options::default() });
    let begin = cluster.server().started();
    let imported = begin.elapsed();
    tour::add_chart(cluster.server());
    // A file in the manifests directory would wait for the next scan.
    cluster.kubectl("kube-system").apply(&tour::file("notes.yaml"));
    // Not `eventually`, whose pauses grow.
    Poll::new(START_TIMEOUT.saturating_sub(begin.elapsed()), POLL)
        .until_steady("the Ingress answers", || tour::ask(&cluster, "http", "notes", &[]));
    (imported, begin.elapsed())
}

/// The time from the first request until a watch has shown the pod Running. The scheduler places it, and all is
/// deleted afterwards.
fn start_pod(namespace: &Namespace<'_>, name: &str, with_claim: bool) -> Duration {
    let begin = Instant::now();
    let mut spec = "nodeName: ''\n".to_owned();
    if with_claim {
        let claim = "spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}";
        namespace.create_object("PersistentVolumeClaim", name, claim);
        spec += &format!("volumes: [{{name: data, persistentVolumeClaim: {{claimName: {name}}}}}]\n");
        spec += "containers: [{volumeMounts: [{name: data, mountPath: /data}]}]";
    }
    namespace.create_pod(name, &spec);
    let took = namespace.history.saw(name, "Running", |seen| seen.pod.phase() == "Running").at - begin;
    namespace.delete_pod(name);
    namespace.api.delete(&namespace.path("persistentvolumeclaims"));
    eventually("the volume is gone", || expect_eq(namespace.api.list("/api/v1/persistentvolumes")?.len(), 0));
    took
}
