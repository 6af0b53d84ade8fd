//! How latency, CPU time and memory grow with the number of nodes, on a new cluster for each size.

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{ExitCode, Stdio};
use std::time::Instant;

use clap::Parser;
use skiff_testbed::measure::cpu_seconds;
use skiff_testbed::{Cluster, Lab, Node, Options, eventually};

use crate::database::Database;

const TLS: &str = "/var/lib/skiff/server/tls";
const PODS_PER_NODE: u32 = 30;

/// Measures servers under fake nodes that hold watches and leases, with 30 pods each. Needs root.
#[derive(Debug, Parser)]
pub(super) struct Flags {
    /// The skiff binary to measure.
    #[arg(long)]
    skiff: PathBuf,
    /// The skiff binary that makes the load (default: the same).
    #[arg(long)]
    client: Option<PathBuf>,
    /// The sizes to measure, until one fails.
    #[arg(long, value_delimiter = ',', default_value = "100,1000,5000")]
    nodes: Vec<u16>,
    /// Servers. The first takes the writes, and all share the watches.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=7))]
    servers: u8,
    /// Uses PostgreSQL instead of the embedded datastore.
    #[arg(long)]
    postgres: bool,
    /// More flags of `skiff bench cluster`, such as `--replicas=0`.
    #[arg(last = true)]
    client_args: Vec<String>,
}

pub(super) fn run(mut flags: Flags) -> ExitCode {
    flags.skiff = flags.skiff.canonicalize().expect("the file of --skiff");
    flags.client = flags.client.map(|client| client.canonicalize().expect("the file of --client"));
    if flags.nodes.iter().all(|nodes| measure(&flags, *nodes)) {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Prints the figures of one size; returns whether the run succeeded.
fn measure(flags: &Flags, nodes: u16) -> bool {
    let lab = Lab::start();
    let database = flags.postgres.then(|| Database::start(&lab));
    let endpoint = database.as_ref().map(Database::endpoint);
    // The defaults have pod CIDRs for 256 nodes, and little room beyond three versions of 150,000 pods.
    let mut server_args = vec!["--cluster-cidr=10.128.0.0/10"];
    server_args.extend((!flags.postgres).then_some("--etcd-arg=quota-backend-bytes=8589934592"));
    let options = Options {
        servers: flags.servers,
        agentless_servers: true,
        server_args: &server_args,
        datastore_endpoint: endpoint.as_deref(),
        ..Options::default()
    };
    let cluster = Cluster::start_in(lab, &flags.skiff, options);
    for server in &cluster.servers {
        eventually("every server is ready", || cluster.api.raw_at(server, "/readyz"));
    }
    let urls: Vec<String> =
        cluster.servers.iter().map(|server| format!("https://{}:6443", server.host.address())).collect();
    let (urls, pods) = (urls.join(","), u32::from(nodes) * PODS_PER_NODE);
    let arguments = format!(
        "bench cluster --endpoints={urls} --cacert={TLS}/server-ca.crt --cert={TLS}/client-admin.crt \
         --key={TLS}/client-admin.key --nodes={nodes} --pods={pods} --node-watches --status-updates --watchers=0 \
         --dial-timeout=1m"
    );
    println!("\n{nodes} nodes, {pods} pods");
    let mut command = cluster.server().host.command(flags.client.as_ref().unwrap_or(&flags.skiff));
    command.args(arguments.split(' ')).args(&flags.client_args).stderr(Stdio::piped());
    let (begun, mut client) = (Instant::now(), command.spawn().expect("skiff runs"));
    let print_usage = || {
        let servers: Vec<String> = cluster.servers.iter().map(usage).collect();
        println!("  after {} s: {}", begun.elapsed().as_secs(), servers.join("; "));
    };
    // The client names each step as it begins, so the cleanup's cost can be told from the rest.
    for line in BufReader::new(client.stderr.take().expect("it is piped")).lines().map_while(Result::ok) {
        if line.starts_with("skiff bench cluster: ") {
            print_usage();
        }
        println!("{line}");
    }
    let status = client.wait().expect("its end");
    print_usage();
    let succeeded = status.success() && cluster.servers.iter().all(Node::is_running);
    if !succeeded {
        cluster.servers.iter().for_each(Node::print_logs);
    }
    succeeded
}

/// A server's CPU time and peak memory since its start.
fn usage(server: &Node) -> String {
    let figures = || {
        let pid = server.is_running().then(|| server.pid())?;
        let status = server.host.read(&format!("/proc/{pid}/status")).ok()?;
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?.trim();
        Some(format!("{:.1} s of CPU, peak {peak}", cpu_seconds(&server.host, pid)))
    };
    format!("{} {}", server.name(), figures().as_deref().unwrap_or("has ended"))
}
