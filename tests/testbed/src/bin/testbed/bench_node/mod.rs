//! The node's benchmark: what the agent costs and how fast it starts pods, beside upstream's kubelet and
//! beside CRI alone. All run on the same host, one after the other, with the same containerd configuration.

mod cri;
mod measure;
mod report;
mod upstream;

use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use skiff_testbed::{Cluster, Options};

use report::{Agent, Report};

/// Measures the node agent. Needs root and the programs of scripts/runtime.sh.
#[derive(Debug, Parser)]
pub(super) struct Flags {
    /// The skiff binary to measure.
    #[arg(long)]
    skiff: PathBuf,
    /// Upstream's kubelet, to measure beside it.
    #[arg(long)]
    kubelet: Option<PathBuf>,
    /// Pods on the idle node.
    #[arg(long, default_value_t = 10)]
    idle_pods: usize,
    /// Seconds to watch the idle node for.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    idle_seconds: u64,
    /// Pods to start one by one, for the latency.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..))]
    starts: u16,
    /// Pods to start at once; 0 leaves that out.
    #[arg(long, default_value_t = 110, value_parser = clap::value_parser!(u8).range(..=250))]
    pods: u8,
    /// A file to write the figures to as JSON; without it they follow the table.
    #[arg(long)]
    json: Option<PathBuf>,
}

pub(super) fn run(flags: Flags) {
    let kubelet = flags.kubelet.as_ref().map(|path| path.canonicalize().expect("the file of --kubelet"));
    let max_pods = format!("max-pods={}", usize::from(flags.pods).max(flags.idle_pods).max(110));
    let options =
        Options { agents: 1, agentless_servers: true, kubelet_args: &[&max_pods], ..Options::default() };
    let cluster = Cluster::start(&flags.skiff, options);
    let node = cluster.worker();
    let measure = |name: &str, pid: u32| {
        eprintln!("{name}: idle with {} pods for {} s", flags.idle_pods, flags.idle_seconds);
        let idle = measure::idle(&cluster, pid, flags.idle_pods, Duration::from_secs(flags.idle_seconds));
        eprintln!("{name}: {} pods, one by one", flags.starts);
        Agent { idle, start: measure::start_latency(&cluster, flags.starts) }
    };

    let skiff = measure("skiff", node.pid());

    // A kubelet would remove sandboxes that belong to no pod.
    let containerd = node.containerd_without_skiff();
    eprintln!("CRI alone: {} pods, one by one", flags.starts);
    let cri_start = cri::start_latency(node, flags.starts);

    let kubelet = kubelet.map(|path| {
        let pid = upstream::start_kubelet(&cluster, &path);
        let figures = measure("kubelet", pid);
        node.host.end(pid, "TERM");
        figures
    });

    let density = (flags.pods > 0).then(|| {
        eprintln!("skiff: {} pods at once", flags.pods);
        node.host.end(containerd, "TERM");
        node.start();
        measure::density(&cluster, flags.pods.into())
    });

    let cpus = std::thread::available_parallelism().map_or(0, usize::from);
    let report = Report { cpus, skiff, kubelet, cri_start, density };
    println!("{report}");
    let json = serde_json::to_string_pretty(&report).expect("figures are JSON") + "\n";
    match &flags.json {
        Some(path) => {
            std::fs::write(path, json).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
        }
        None => print!("{json}"),
    }
}
