//! The benchmark of size and speed: Skiff's control plane beside upstream's, in turns and each on a new host; and a
//! one-node cluster of Skiff alone.

mod bench;
mod one_node;
mod report;
mod upstream;

use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use skiff_testbed::{Cluster, Host, Lab, Options};

use bench::ControlPlane;
use report::Round;

/// The admin kubeconfig on a server's host.
const KUBECONFIG: &str = "/var/lib/skiff/server/cred/admin.kubeconfig";

/// Measures Skiff beside upstream's control plane. Needs root and the programs of scripts/runtime.sh.
#[derive(Debug, Parser)]
pub(super) struct Flags {
    /// The skiff binary to measure; it is the client of both sides too.
    #[arg(long)]
    skiff: PathBuf,
    /// How often everything is started and measured.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Pods to create, patch and get; the Deployment has as many again.
    #[arg(long, default_value_t = 3000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pods: u32,
    /// Fake nodes.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..))]
    nodes: u16,
    /// Concurrent clients.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..))]
    clients: u16,
    /// Seconds from ready until idle memory is read; the one-node cluster is then watched for as long again.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    idle_seconds: u64,
    /// Sends pods and receives responses in protobuf.
    #[arg(long)]
    protobuf: bool,
    /// Also measures status updates, after which the pods take more memory.
    #[arg(long)]
    status_updates: bool,
    /// Leaves out the one-node cluster.
    #[arg(long)]
    control_plane_only: bool,
}

impl Flags {
    fn idle(&self) -> Duration {
        Duration::from_secs(self.idle_seconds)
    }
}

pub(super) fn run(mut flags: Flags) {
    flags.skiff = flags.skiff.canonicalize().expect("the file of --skiff");
    let versions = upstream::versions();
    let round = |number: u16| {
        eprintln!("round {number} of {}", flags.rounds);
        // Neither side is always the one that runs while the other's files are written back.
        let (skiff, upstream) = if number % 2 == 1 {
            (skiff(&flags), upstream(&flags))
        } else {
            let upstream = upstream(&flags);
            (skiff(&flags), upstream)
        };
        let one_node = (!flags.control_plane_only).then(|| one_node::measure(&flags));
        Round { skiff, upstream, one_node }
    };
    let rounds: Vec<Round> = (1..=flags.rounds).map(round).collect();
    report::print(&flags, &versions, &rounds);
}

fn skiff(flags: &Flags) -> ControlPlane {
    let options = Options { agentless_servers: true, ..Options::default() };
    let cluster = Cluster::start(&flags.skiff, options);
    let server = cluster.server();
    measure("Skiff", flags, &server.host, KUBECONFIG, &[server.pid()])
}

fn upstream(flags: &Flags) -> ControlPlane {
    let lab = Lab::start();
    let host = lab.host(1, None);
    let pids = upstream::start(&host);
    measure("upstream", flags, &host, upstream::KUBECONFIG, &pids)
}

fn measure(name: &str, flags: &Flags, host: &Host, kubeconfig: &str, pids: &[u32]) -> ControlPlane {
    eprintln!("{name}: idle for {} s, then {} pods", flags.idle_seconds, flags.pods);
    std::thread::sleep(flags.idle());
    let figures = bench::control_plane(flags, host, kubeconfig, pids);
    eprintln!("{name}: {figures:.1?}");
    figures
}
