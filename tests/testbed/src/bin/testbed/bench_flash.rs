//! The benchmark of what an idle one-node cluster writes to its disk.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use skiff_testbed::{Cluster, Options, text};

/// By the default schedule. One that fell into the measured time would count many times, so it is measured apart.
const SNAPSHOTS_A_DAY: f64 = 2.0;

/// Measures the writes of an idle server with its node and one pod. Needs root, the programs of scripts/runtime.sh,
/// and a temporary directory on a disk.
#[derive(Debug, Parser)]
pub(super) struct Flags {
    /// The skiff binary to measure.
    #[arg(long)]
    skiff: PathBuf,
    /// Seconds from the pod's start until the measurement begins.
    #[arg(long, default_value_t = 120)]
    settle_seconds: u64,
    /// Seconds to measure for. Less than an hour misses the datastore's flush.
    #[arg(long, default_value_t = 3600, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Fail above this many MB a day.
    #[arg(long, default_value_t = 50.0)]
    max_mb: f64,
    /// More flags of the server.
    #[arg(last = true)]
    server_args: Vec<String>,
}

/// The bytes that all processes of the host have sent to storage, in whole pages, and the datastore's revision.
fn sample(cluster: &Cluster) -> (f64, f64) {
    let host = &cluster.server().host;
    let written = |pid: u32| {
        let counters = host.read(&format!("/proc/{pid}/io")).ok()?;
        counters.lines().find_map(|line| line.strip_prefix("write_bytes: "))?.parse::<f64>().ok()
    };
    let list = cluster.api.get("/api/v1/namespaces?limit=1").expect("the API is served");
    let revision = text(&list["metadata"]["resourceVersion"]).parse().expect("a revision");
    (host.processes().iter().filter_map(|process| written(process.pid)).sum(), revision)
}

pub(super) fn run(flags: Flags) -> ExitCode {
    let mut server_args = vec!["--etcd-snapshot-schedule-cron=@yearly"];
    server_args.extend(flags.server_args.iter().map(String::as_str));
    let cluster = Cluster::start(&flags.skiff, Options { server_args: &server_args, ..Options::default() });
    let namespace = cluster.namespace("idle");
    namespace.run_pod("idle", "{}");
    std::thread::sleep(Duration::from_secs(flags.settle_seconds));
    let (server, before) = (cluster.server(), sample(&cluster));
    server.host.script(&format!("$(readlink /proc/{}/exe) etcd-snapshot save", server.pid()));
    let (began, first) = (Instant::now(), sample(&cluster));
    assert!(first.0 > 0.0, "the kernel counts no writes: set SKIFF_TEST_DIR to a directory on a disk");
    std::thread::sleep(Duration::from_secs(flags.seconds));
    let (last, days) = (sample(&cluster), began.elapsed().as_secs_f64() / 86_400.0);
    let snapshots = SNAPSHOTS_A_DAY * (first.0 - before.0) / 1e6;
    let (mb, revisions) = ((last.0 - first.0) / 1e6 / days + snapshots, (last.1 - first.1) / days);
    println!(
        "idle for {} s: {mb:.1} MB ({snapshots:.1} of snapshots) and {revisions:.0} revisions a day",
        flags.seconds
    );
    ExitCode::from(u8::from(mb > flags.max_mb))
}
