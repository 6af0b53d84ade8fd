//! `skiff bench cluster`: measures the control plane with a simulated cluster.

use clap::{Args, Command};
use skiff_benches::cluster::{self, Size};

use super::access::ServerArgs;
use super::{PidArg, RunArgs};
use crate::util::parse::count;
use crate::util::{Exit, output};

const COMMAND: &str = "skiff bench cluster";

const USAGE: &str = "\
skiff bench cluster --endpoints https://server:6443 --cacert server-ca.crt \\
      --cert client-admin.crt --key client-admin.key [flags]";

const DETAILS: &str = "\
Creates nodes that only send heartbeats, and pods bound to them; lists and watches those;
creates pending pods for the scheduler; then deletes everything. No container runs. The pods
are in the namespace skiff-bench and the nodes are named bench-0 and so on; they remain if
the benchmark is interrupted.

Use a dedicated cluster: real nodes would be assigned some of the pods.";

#[derive(Debug, Args)]
pub(super) struct ClusterArgs {
    /// Nodes; each sends a heartbeat every 10 s
    #[arg(long, value_name = "N", default_value = "100", value_parser = count::<usize>)]
    nodes: usize,
    /// Pods that are created bound to a node
    #[arg(long, value_name = "N", default_value = "3000", value_parser = count::<usize>)]
    pods: usize,
    /// Pending pods for the scheduler
    #[arg(long, value_name = "N", default_value = "1000", value_parser = count::<usize>)]
    pending: usize,
    /// Watches on all pods
    #[arg(long, value_name = "N", default_value = "100", value_parser = count::<usize>)]
    watchers: usize,
    /// Concurrent writers
    #[arg(long, value_name = "N", default_value = "50", value_parser = count::<usize>)]
    clients: usize,
    #[command(flatten)]
    pid: PidArg,
    #[command(flatten)]
    run: RunArgs,
    #[command(flatten)]
    server: ServerArgs,
}

pub(super) fn command() -> Command {
    ClusterArgs::augment_args(Command::new("cluster"))
        .about("Measure a Kubernetes control plane with a simulated cluster")
        .override_usage(USAGE)
        .after_help(DETAILS)
}

pub(super) fn run(args: &ClusterArgs) -> Result<(), Exit> {
    let access = args.server.access()?;
    let ClusterArgs { nodes, pods, pending, watchers, clients, .. } = *args;
    if nodes == 0 && (pods > 0 || pending > 0) {
        return Err(Exit::Usage("--nodes must be at least 1 if there are pods".to_owned()));
    }
    let size = Size { nodes, pods, pending, watchers, clients, pid: args.pid.get() };
    let work = cluster::run(&access, &size, |step| eprintln!("{COMMAND}: {step}"));
    let results = args.run.runtime()?.block_on(work)?;
    args.run.write_json(&results)?;
    output::print(&results.to_string())
}
