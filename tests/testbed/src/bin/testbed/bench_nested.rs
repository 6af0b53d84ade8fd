//! The benchmark of clusters within a cluster: from `skiff cluster create` until its kubeconfig works, and the memory
//! and CPU of idle clusters.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Parser;
use skiff_testbed::measure::{self, Latency};
use skiff_testbed::nested::HostCluster;
use skiff_testbed::{Host, Options};

/// Measures clusters of shared mode, each with one server on a claim. Needs root and the programs of
/// scripts/runtime.sh.
#[derive(Debug, Parser)]
pub(super) struct Flags {
    /// The skiff binary to measure.
    #[arg(long)]
    skiff: PathBuf,
    /// Clusters to create, one after the other.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=50))]
    clusters: u16,
    /// Seconds that they are idle before their memory is read.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    idle_seconds: u64,
}

/// What each cluster adds to the host, by a part of the command line.
const PROCESSES: [(&str, &str); 3] = [
    ("server", "--etcd-advertise-address="),
    ("virtual kubelet", "cluster kubelet"),
    ("containerd's shims", "containerd-shim"),
];

pub(super) fn run(flags: Flags) {
    let host = HostCluster::start(&flags.skiff, Options::default());
    let machine = &host.cluster.server().host;
    let before: Vec<u32> = machine.processes().iter().map(|process| process.pid).collect();
    let create = |number| {
        let begin = Instant::now();
        let guest = host.create(&format!("tenant-{number}"), "dev", "");
        guest.kubectl().ok("get namespaces");
        eprintln!("cluster {number}: {:.1} s", begin.elapsed().as_secs_f64());
        begin.elapsed()
    };
    let times: Vec<Duration> = (1..=flags.clusters).map(create).collect();
    let Latency { median_ms, p90_ms, .. } = Latency::of(&times);
    println!(
        "create until kubectl works: median {:.1} s, p90 {:.1} s\n",
        median_ms / 1000.0,
        p90_ms / 1000.0
    );

    let mut added = machine.processes();
    added.retain(|process| !before.contains(&process.pid));
    let groups = PROCESSES.map(|(name, part)| {
        (
            name,
            added
                .iter()
                .filter(|process| process.arguments.join(" ").contains(part))
                .map(|process| process.pid)
                .collect::<Vec<_>>(),
        )
    });
    let cpu = |pids: &[u32]| pids.iter().map(|pid| measure::cpu_seconds(machine, *pid)).sum::<f64>();
    let cpu_before = groups.each_ref().map(|(_, pids)| cpu(pids));
    std::thread::sleep(Duration::from_secs(flags.idle_seconds));

    println!(
        "| each of {} idle clusters | processes | PSS, MiB | anonymous, MiB | RSS, MiB | CPU, % |",
        flags.clusters
    );
    println!("|---|--:|--:|--:|--:|--:|");
    let mut total = [0.0; 5];
    for ((name, pids), cpu_before) in groups.iter().zip(cpu_before) {
        let mut row = [0.0, 0.0, 0.0, 0.0, (cpu(pids) - cpu_before) * 100.0 / flags.idle_seconds as f64];
        for &pid in pids {
            let memory = measure::memory(machine, pid);
            add(&mut row, [1.0, pss_mib(machine, pid), memory.anonymous_mib, memory.rss_mib, 0.0]);
        }
        add(&mut total, row);
        print_row(name, row, flags.clusters);
    }
    print_row("all", total, flags.clusters);
}

fn add(sum: &mut [f64; 5], more: [f64; 5]) {
    sum.iter_mut().zip(more).for_each(|(sum, more)| *sum += more);
}

fn print_row(name: &str, sums: [f64; 5], clusters: u16) {
    println!("| {name} | {} |", sums.map(|sum| format!("{:.1}", sum / f64::from(clusters))).join(" | "));
}

/// Its proportional set size: all clusters share the pages of one binary, which RSS counts for each.
fn pss_mib(host: &Host, pid: u32) -> f64 {
    let rollup = host.read(&format!("/proc/{pid}/smaps_rollup")).expect("the process runs");
    let kib = rollup
        .lines()
        .find_map(|line| line.strip_prefix("Pss:")?.trim().strip_suffix(" kB")?.parse::<f64>().ok());
    kib.expect("a line Pss") / 1024.0
}
