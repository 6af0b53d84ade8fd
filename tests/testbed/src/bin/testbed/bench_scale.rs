//! How latency, CPU time and memory grow with the number of nodes, on a new cluster for each size.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use skiff_testbed::measure::cpu_seconds;
use skiff_testbed::{Cluster, Lab, Options, eventually};

use crate::database::Database;

const TLS: &str = "/var/lib/skiff/server/tls";
const PODS_PER_NODE: u32 = 30;

/// Measures servers under fake nodes that hold watches and leases, with 30 pods each. Needs root.
#[derive(Debug, Parser)]
pub(super) struct Flags {
    /// The skiff binary to measure; it is the client too.
    #[arg(long)]
    skiff: PathBuf,
    /// The sizes to measure, until one fails.
    #[arg(long, value_delimiter = ',', default_value = "100,1000,5000")]
    nodes: Vec<u16>,
    /// Servers. The first takes the writes, and all share the watches.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=7))]
    servers: u8,
    /// Uses PostgreSQL instead of the embedded datastore.
    #[arg(long)]
    postgres: bool,
}

pub(super) fn run(mut flags: Flags) -> ExitCode {
    flags.skiff = flags.skiff.canonicalize().expect("the file of --skiff");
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
         --key={TLS}/client-admin.key --nodes={nodes} --pods={pods} --node-watches --status-updates --watchers=0"
    );
    println!("\n{nodes} nodes, {pods} pods");
    let status =
        cluster.server().host.command(&flags.skiff).args(arguments.split(' ')).status().expect("skiff runs");
    for server in &cluster.servers {
        let process =
            server.host.read(&format!("/proc/{}/status", server.pid())).expect("the server's status");
        let peak =
            process.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("its peak memory").trim();
        println!(
            "{}: {:.0} s of CPU, peak memory {peak}",
            server.name(),
            cpu_seconds(&server.host, server.pid())
        );
    }
    status.success()
}
