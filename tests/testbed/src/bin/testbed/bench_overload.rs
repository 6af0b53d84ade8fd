//! The benchmark of an overloaded API server: `/livez`, a lease and Raft's leader during floods of large requests.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use serde_json::json;
use skiff_testbed::flood::{Flood, config_map, limit_memory};
use skiff_testbed::{Cluster, Node, Options, eventually, expect_eq, measure};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
const JSON: &str = "application/json";
/// The pause between two probes.
const PROBE_INTERVAL: Duration = Duration::from_millis(50);

/// Floods the first server of a cluster. Fails if /livez is late, the leader changes, or a request gets no response.
/// Needs root and the programs of scripts/runtime.sh.
#[derive(Debug, Parser)]
pub(super) struct Flags {
    /// The skiff binary to measure.
    #[arg(long)]
    skiff: PathBuf,
    /// Servers, each with its node.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..8))]
    servers: u8,
    /// The memory of each.
    #[arg(long, default_value_t = 1024)]
    memory_mib: u64,
    /// Concurrent requests.
    #[arg(long, default_value_t = 100)]
    requests: usize,
    /// The longest that /livez may take, on a new connection.
    #[arg(long, default_value_t = 1000)]
    max_livez_ms: u128,
}

/// The sum of a metric of the datastore over all servers.
fn metric(cluster: &Cluster, name: &str) -> u64 {
    let of = |server: &Node| {
        let page = server.host.fetch("http://127.0.0.1:2381/metrics").expect("the server runs");
        page.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok()).expect("the metric")
    };
    cluster.servers.iter().map(of).sum()
}

/// The longest that a probe takes until `is_done`.
fn slowest(is_done: impl Fn() -> bool, mut probe: impl FnMut()) -> Duration {
    let mut slowest = Duration::ZERO;
    while !is_done() {
        let began = Instant::now();
        probe();
        slowest = slowest.max(began.elapsed());
        std::thread::sleep(PROBE_INTERVAL);
    }
    slowest
}

/// Runs a flood and prints its row; false if it fails.
fn row(
    cluster: &Cluster,
    flags: &Flags,
    name: &str,
    flood: impl FnOnce() -> BTreeMap<u16, usize> + Send,
) -> bool {
    let leaders = || metric(cluster, "etcd_server_leader_changes_seen_total");
    let (prober, server, before, began) = (Flood::new(cluster), cluster.server(), leaders(), Instant::now());
    let (mut failed, mut peak) = (0, 0.0_f64);
    let renew = || {
        let spec = json!({ "spec": { "holderIdentity": format!("{:?}", began.elapsed()) } });
        cluster.api.patch(&format!("{LEASES}/probe"), &spec);
    };
    let probe = || {
        failed += usize::from(!prober.get(1, "/livez", "*/*").contains_key(&200));
        peak = peak.max(measure::memory(&server.host, server.pid()).anonymous_mib);
    };
    let (statuses, livez, lease) = std::thread::scope(|scope| {
        let flood = scope.spawn(flood);
        let (livez, lease) = std::thread::scope(|scope| {
            let lease = scope.spawn(|| slowest(|| flood.is_finished(), renew));
            (slowest(|| flood.is_finished(), probe), lease.join().expect("the renewals"))
        });
        (flood.join().expect("the flood"), livez.as_millis(), lease.as_millis())
    });
    let (seconds, changes) = (began.elapsed().as_secs_f64(), leaders() - before);
    println!(
        "| {name} | {statuses:?} | {seconds:.1} | {livez} | {failed} | {lease} | {changes} | {peak:.0} |"
    );
    livez <= flags.max_livez_ms && failed == 0 && changes == 0 && !statuses.contains_key(&0)
}

pub(super) fn run(flags: Flags) -> ExitCode {
    let cluster = Cluster::start(&flags.skiff, Options { servers: flags.servers, ..Options::default() });
    cluster.servers.iter().for_each(|server| limit_memory(server, flags.memory_mib));
    eventually("every server votes", || expect_eq(metric(&cluster, "etcd_server_is_learner"), 0));
    cluster.api.create(LEASES, &json!({ "metadata": { "name": "probe" } }));
    // A server reads its limit once a second.
    std::thread::sleep(Duration::from_secs(2));

    println!(
        "| {} at once | statuses | s | slowest /livez, ms | failed /livez | slowest lease, ms | leader changes | \
         peak anonymous MiB |\n|---|---|--:|--:|--:|--:|--:|--:|",
        flags.requests
    );
    let (flood, mut passes) = (Flood::new(&cluster), true);
    for (name, body) in [
        ("writes of 2.8 MB in one value", config_map(1, 2_800_000)),
        ("writes of 2.8 MB in 215,000 keys", config_map(215_000, 0)),
        ("writes of 1 MB, which are valid", config_map(1, 1_000_000)),
    ] {
        passes &= row(&cluster, &flags, name, || flood.post(flags.requests, MAPS, &body));
    }
    for (name, query, accept) in [
        ("lists of those, JSON", "", JSON),
        ("lists of those, protobuf", "", "application/vnd.kubernetes.protobuf"),
        ("pages of those, as a Table", "?limit=500", "application/json;as=Table;v=v1;g=meta.k8s.io"),
    ] {
        passes &=
            row(&cluster, &flags, name, || flood.get(flags.requests, &format!("{MAPS}{query}"), accept));
    }
    ExitCode::from(u8::from(!passes))
}
