//! `skiff bench cluster`: measures any Kubernetes cluster, with fake nodes.

use std::io::Write;
use std::time::Duration;

use clap::{Args, Command};
use skiff_benches::cluster::{self, Options, Results, Size, Target};
use tokio::sync::Notify;

use super::target::TargetArgs;
use super::{RunArgs, write_file};
use crate::cli::value;
use crate::process::Signals;
use crate::util::parse::{count, non_empty};
use crate::util::{Exit, output};

const COMMAND: &str = "skiff bench cluster";

const USAGE: &str = "\
skiff bench cluster --kubeconfig FILE [--context NAME] [flags]
  skiff bench cluster --endpoints https://server:6443 --cacert server-ca.crt \\
      --cert client-admin.crt --key client-admin.key [flags]";

const DETAILS: &str = "\
Creates fake nodes, which send heartbeats, and pods bound to them; patches, gets, lists
and watches those; then creates pending pods and a Deployment, and waits until their pods
are bound. No container runs, unless --image is set. It needs cluster-admin.

Each run has its own namespace, skiff-bench-XXXXX. The fake nodes are tainted, and only the
pods of --image go to real nodes. Everything is deleted at the end, also after an error,
SIGINT or SIGTERM. If the benchmark is killed, delete its namespace, which owns the nodes.
The load is real: other clients of the cluster will notice it.

KUBECONFIG is ignored if --endpoints or a TLS flag is given, or if ETCDCTL_ENDPOINTS is set
and --context is not.";

#[derive(Debug, Args)]
pub(super) struct ClusterArgs {
    /// Fake nodes; each sends a heartbeat every 10 s
    #[arg(long, value_name = "N", default_value = "100", value_parser = count::<usize>)]
    nodes: usize,
    /// Pods that are created bound to a node
    #[arg(long, value_name = "N", default_value = "3000", value_parser = count::<usize>)]
    pods: usize,
    /// Pending pods for the scheduler
    #[arg(long, value_name = "N", default_value = "1000", value_parser = count::<usize>)]
    pending: usize,
    /// Replicas of the Deployment (default: as many as --pending)
    #[arg(long, value_name = "N", value_parser = count::<usize>)]
    replicas: Option<usize>,
    /// Watches on all pods
    #[arg(long, value_name = "N", default_value = "100", value_parser = count::<usize>)]
    watchers: usize,
    /// Concurrent clients
    #[arg(long, value_name = "N", default_value = "50", value_parser = count::<usize>)]
    clients: usize,
    /// Each fake node also watches its pods and its Node, as a kubelet does; spread over all --endpoints
    #[arg(long)]
    node_watches: bool,
    /// Also measure a status update of each of --pods
    #[arg(long)]
    status_updates: bool,
    /// Send pods and receive responses in protobuf; patches and watch events stay JSON
    #[arg(long)]
    protobuf: bool,
    /// Also measure pod start on the real nodes, with this image
    #[arg(long)]
    image: Option<String>,
    /// With --image: pods to start, one at a time, after one that is not counted
    #[arg(long, value_name = "N", default_value = "10", requires = "image", value_parser = count::<usize>)]
    starts: usize,
    /// Timeout for a request, and for a step that makes no progress
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = value::duration)]
    timeout: Duration,
    /// PIDs of the control plane (1,2,3), if it runs on this machine; their resident memory is summed
    #[arg(long, value_name = "LIST", default_value = "0")]
    pid: String,
    #[command(flatten)]
    run: RunArgs,
    /// Write a report with plots to this file
    #[arg(long, value_name = "FILE")]
    html: Option<String>,
    #[command(flatten)]
    target: TargetArgs,
}

pub(super) fn command() -> Command {
    ClusterArgs::augment_args(Command::new("cluster"))
        .about("Measure any Kubernetes cluster: writes, reads, lists, watches, scheduling and pod start")
        .override_usage(USAGE)
        .after_help(DETAILS)
}

pub(super) fn run(args: &ClusterArgs) -> Result<(), Exit> {
    let options = options(args)?;
    let target = args.target.target()?;
    let results = args.run.runtime()?.block_on(measure(&target, &options))?;
    // The table first: a file that cannot be written must not lose the results.
    let printed = output::print(&results.to_string());
    args.run.write_json(&results)?;
    if let Some(path) = non_empty(&args.html) {
        write_file(path, &results.html()?)?;
    }
    printed
}

fn options(args: &ClusterArgs) -> Result<Options, Exit> {
    let ClusterArgs { nodes, pods, pending, watchers, clients, .. } = *args;
    let mut options = Options::new(Size { nodes, pods, pending, watchers, clients, pid: None });
    options.replicas = args.replicas.unwrap_or(pending);
    options.image = non_empty(&args.image).map(str::to_owned);
    (options.starts, options.timeout) = (args.starts, args.timeout);
    options.node_watches = args.node_watches;
    options.status_updates = args.status_updates;
    options.protobuf = args.protobuf;
    if nodes == 0 && (pods > 0 || pending > 0 || options.replicas > 0) {
        return Err(Exit::Usage("--nodes must be at least 1 if there are pods".to_owned()));
    }
    if args.timeout.is_zero() {
        return Err(Exit::Usage("--timeout must be greater than 0".to_owned()));
    }
    for text in value::list(&args.pid) {
        match count::<u32>(&text).map_err(|error| Exit::Usage(format!("--pid: {text:?}: {error}")))? {
            0 => {}
            pid => _ = options.pids.insert(pid),
        }
    }
    Ok(options)
}

/// The first signal ends the measurement, the second the cleanup too.
async fn measure(target: &Target, options: &Options) -> Result<Results, String> {
    let mut signals = Signals::new().map_err(|e| format!("failed to install signal handlers: {e}"))?;
    let stop = Notify::new();
    let second_signal = async {
        signals.next().await;
        stop.notify_one();
        signals.next().await;
    };
    // Not `eprintln!`, which would panic before the cleanup once Ctrl-C has ended the reader of a pipe.
    let progress = |step: &str| _ = writeln!(std::io::stderr(), "{COMMAND}: {step}");
    tokio::select! {
        results = cluster::measure(target, options, progress, stop.notified()) => results.map_err(|e| e.to_string()),
        () = second_signal => Err("interrupted twice: delete the benchmark's namespace to clean up".to_owned()),
    }
}
