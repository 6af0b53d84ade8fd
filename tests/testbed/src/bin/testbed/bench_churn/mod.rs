//! The benchmark of a small machine: one node, held by a memory cgroup, runs the server, Traefik and 20 pods
//! under churn.
//!
//! The cgroup has Skiff, containerd, the shims and the pods, with their page cache and kernel memory. The kubelet
//! takes it for the machine, so eviction sees its limit and its working set. Unlike on a real machine, the kernel's
//! own image, an init system and the host's libraries and tools (libc, nft, iptables) take none of it.

mod machine;
mod report;
mod workload;

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use clap::Parser;
use skiff_testbed::{Cluster, Node, Options, measure, tour};

use machine::{Cgroup, Launcher};
use report::Sample;
use workload::{APPS, REPLICAS, Workload};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Churns pods on a node with little memory; fails on an OOM kill or if Skiff ends. Needs root and the programs of
/// scripts/runtime.sh.
#[derive(Debug, Parser)]
pub(super) struct Flags {
    /// The skiff binary to measure.
    #[arg(long)]
    skiff: PathBuf,
    /// How long to churn, such as 90s, 5m or 1h.
    #[arg(long, default_value = "1h", value_parser = duration)]
    duration: Duration,
    /// The time at the start that slopes leave out [default: a quarter of the duration].
    #[arg(long, value_parser = duration)]
    warm_up: Option<Duration>,
    /// The pause between two changes: in turn a rolling update of 5 pods, a Job, a pod's deletion, a ConfigMap's.
    #[arg(long, default_value = "15s", value_parser = duration)]
    interval: Duration,
    /// Requests a second through Traefik, at most.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// The node's memory in MiB.
    #[arg(long, default_value_t = 512, value_parser = clap::value_parser!(u32).range(64..))]
    memory: u32,
    /// The kubelet's hard eviction threshold for memory.available, such as 100Mi [default: none, as in K3s].
    #[arg(long)]
    eviction_threshold: Option<String>,
}

fn duration(text: &str) -> Result<Duration, String> {
    let in_unit = |(unit, seconds)| Some(u64::from(text.strip_suffix(unit)?.parse::<u32>().ok()?) * seconds);
    let seconds =
        [('s', 1), ('m', 60), ('h', 3600)].into_iter().find_map(in_unit).filter(|seconds| *seconds > 0);
    seconds.map(Duration::from_secs).ok_or_else(|| "expected a number above 0 with s, m or h".to_owned())
}

pub(super) fn run(flags: Flags) -> ExitCode {
    let launcher = Launcher::new(&flags.skiff, flags.memory);
    // The machine's disk may be fuller than the default thresholds allow.
    let mut eviction = "eviction-hard=nodefs.available<1Mi,imagefs.available<1Mi".to_owned();
    eviction.extend(flags.eviction_threshold.iter().map(|amount| format!(",memory.available<{amount}")));
    let options =
        Options { traefik: true, images: tour::images(), kubelet_args: &[&eviction], ..Options::default() };
    let cluster = Cluster::start(&launcher.path(), options);
    let (node, pid) = (cluster.server(), cluster.server().pid());
    let mut cgroup = Cgroup::of(&node.host);
    let status = &cluster.wait_schedulable(node)["status"];
    eprintln!(
        "cgroup v{}; the Node has a capacity of {}, of which {} are allocatable; its disk is in {}",
        cgroup.version(),
        status["capacity"]["memory"],
        status["allocatable"]["memory"],
        node.host.dir().display(),
    );
    let namespace = cluster.namespace("churn");
    let workload = Workload::start(&namespace);
    cgroup.assert_holds_the_node(&node.host);
    eprintln!("{} pods answer through Traefik", APPS.len() as u64 * REPLICAS);

    let stop = AtomicBool::new(false);
    let repeat = |pause: Duration, step: &dyn Fn(usize)| {
        for number in (0..).take_while(|_| !stop.load(Relaxed)) {
            step(number);
            std::thread::sleep(pause);
        }
    };
    std::thread::scope(|scope| {
        let changes = scope.spawn(|| repeat(flags.interval, &|number| workload.change(number)));
        let pause = Duration::from_secs(1) / flags.rate;
        let requests = move |workload: &Workload<'_>| repeat(pause, &|number| workload.request(number));
        let (lab, workload) = (&cluster.lab, &workload);
        scope.spawn(move || lab.inside(|| requests(workload)));

        let (begin, mut samples) = (Instant::now(), Vec::<Sample>::new());
        while begin.elapsed() < flags.duration && !changes.is_finished() {
            let Some(skiff) = measure::try_memory(&node.host, pid) else { break };
            let sample = Sample { at: begin.elapsed(), node: cgroup.usage(), skiff };
            if samples.last().is_none_or(|last| last.at.as_secs() / 60 < sample.at.as_secs() / 60) {
                eprintln!(
                    "{}; {} major faults, {} OOM kills, {} evictions, {} of {} requests failed",
                    sample.line(),
                    sample.node.major_faults,
                    cgroup.oom_kills(),
                    evictions(node),
                    workload.counts.failed_requests.load(Relaxed),
                    workload.counts.requests.load(Relaxed),
                );
            }
            samples.push(sample);
            std::thread::sleep(SAMPLE_INTERVAL);
        }
        let (was_cut_short, skiff_ended) = (begin.elapsed() < flags.duration, !node.host.runs(pid));
        stop.store(true, Relaxed);

        report::print_memory(&samples, flags.warm_up.unwrap_or(flags.duration / 4));
        let (counts, oom_kills) = (&workload.counts, cgroup.oom_kills());
        let count = |counter: &AtomicU64| counter.load(Relaxed);
        let faults = |sample: Option<&Sample>| sample.map_or(0, |sample| sample.node.major_faults);
        println!("| In {} s with {} MiB | |\n|---|--:|", begin.elapsed().as_secs(), flags.memory);
        for (name, value) in [
            ("rolling updates", count(&counts.rolling_updates)),
            ("pod deletions", count(&counts.pod_deletions)),
            ("Jobs", count(&counts.jobs)),
            ("ConfigMap changes", count(&counts.config_changes)),
            ("changes skipped, since the one before was not rolled out", count(&counts.skipped)),
            ("requests", count(&counts.requests)),
            ("failed requests", count(&counts.failed_requests)),
            ("major page faults", faults(samples.last()) - faults(samples.first())),
            ("evictions", evictions(node) as u64),
            ("OOM kills", oom_kills),
            ("exits of Skiff", skiff_ended.into()),
        ] {
            println!("| {name} | {value} |");
        }
        if oom_kills > 0 || skiff_ended || was_cut_short {
            node.print_logs();
            return ExitCode::FAILURE;
        }
        ExitCode::SUCCESS
    })
}

/// By the log, since the pods and their events are deleted.
fn evictions(node: &Node) -> usize {
    node.log().matches("evicting a pod").count()
}
