//! The network's benchmark: the agent's service proxy and DNS, beside upstream's kube-proxy in nftables mode
//! and CoreDNS. All run on the same host, one after the other, with the same Services.

mod dns;
mod services;
mod upstream;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use skiff_testbed::measure::{Latency, Memory, memory, node_memory};
use skiff_testbed::{Cluster, Node, Options, eventually, require};

use services::Services;

/// How long the agent idles before its memory is read.
const IDLE: Duration = Duration::from_secs(20);
/// How long queries go on after a restart, while the agent lists the Services and writes its rules.
const SETTLE: Duration = Duration::from_secs(4);
/// How the agent is ended under DNS queries.
const RESTARTS: [&str; 4] = ["TERM", "KILL", "TERM", "KILL"];

/// Measures the service proxy and DNS. Needs root and the programs of scripts/runtime.sh.
#[derive(Debug, Parser)]
pub(super) struct Flags {
    /// The skiff binary to measure.
    #[arg(long)]
    skiff: PathBuf,
    /// Upstream's kube-proxy.
    #[arg(long)]
    kube_proxy: PathBuf,
    /// CoreDNS.
    #[arg(long)]
    coredns: PathBuf,
    /// Services, with three endpoints each.
    #[arg(long, default_value_t = 5000, value_parser = clap::value_parser!(u16).range(1..=20000))]
    services: u16,
    /// Endpoint changes to time.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..))]
    changes: u16,
    /// Seconds of DNS queries.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    dns_seconds: u64,
}

/// The figures of a service proxy and a DNS server.
struct Figures {
    load: Duration,
    change: Latency,
    dns: dns::Rate,
    /// Of its processes, after all that.
    memory: Vec<Memory>,
}

/// Takes the steps of an upgrade, in which the DNS process is replaced.
fn restart(node: &Node, signal: &str) {
    let dns_processes = || -> Vec<u32> {
        let processes = node.host.processes().into_iter();
        processes.filter(|process| process.program() == "skiff-dns").map(|process| process.pid).collect()
    };
    let former = dns_processes();
    node.end(signal);
    node.start();
    eventually("a new DNS process is alone", || {
        let now = dns_processes();
        require(now.len() == 1 && now != former, format_args!("{now:?}"))
    });
    std::thread::sleep(SETTLE);
}

pub(super) fn run(flags: Flags) {
    let dns_time = || std::thread::sleep(Duration::from_secs(flags.dns_seconds));
    let cluster_dns = SocketAddr::from(([10, 43, 0, 10], 53));
    let cluster =
        Cluster::start(&flags.skiff, Options { agents: 1, agentless_servers: true, ..Options::default() });
    let (node, host) = (cluster.worker(), &cluster.worker().host);
    let netns = host.netns();

    eprintln!("skiff: idle with one pod");
    let namespace = cluster.namespace("bench");
    namespace.run_pod("idle", "{}");
    std::thread::sleep(IDLE);
    let idle = node_memory(node);
    namespace.delete_pod("idle");

    node.end("TERM");
    eprintln!("creating {} Services", flags.services);
    let services = Services::create(&namespace, flags.services);
    let names = services.names();

    eprintln!("skiff: load, endpoint changes, DNS");
    let load = services.time_load(|| node.start());
    let skiff = Figures {
        load,
        change: services.time_changes(flags.changes),
        dns: dns::rate(&netns, cluster_dns, &names, dns_time),
        memory: vec![node_memory(node)],
    };
    eprintln!("skiff: DNS across restarts");
    let restarts = dns::rate(&netns, cluster_dns, &names, || {
        for signal in RESTARTS {
            restart(node, signal);
        }
    });
    node.end("TERM");

    eprintln!("kube-proxy: load, endpoint changes; CoreDNS");
    let mut kube_proxy = 0;
    let load = services.time_load(|| kube_proxy = upstream::start_kube_proxy(&cluster, &flags.kube_proxy));
    let change = services.time_changes(flags.changes);
    let (coredns, address) = upstream::start_coredns(&cluster, &flags.coredns);
    let dns = dns::rate(&netns, address, &names, dns_time);
    let memory = vec![memory(host, kube_proxy), memory(host, coredns)];
    let upstream = Figures { load, change, dns, memory };

    println!("| {} Services | skiff agent | kube-proxy, CoreDNS |\n|---|--:|--:|", flags.services);
    let row = |name: &str, digits: usize, figure: fn(&Figures) -> f64| {
        println!("| {name} | {:.digits$} | {:.digits$} |", figure(&skiff), figure(&upstream));
    };
    row("start until all Services answer, s", 2, |of| of.load.as_secs_f64());
    row("endpoint change in force: median, ms", 0, |of| of.change.median_ms);
    row("endpoint change in force: p90, ms", 0, |of| of.change.p90_ms);
    row("DNS answers a second", 0, |of| of.dns.answers_per_second);
    row("DNS queries without the right answer", 0, |of| of.dns.failed as f64);
    let (count, dns::Rate { failed, sent, .. }) = (RESTARTS.len(), restarts);
    println!("| the same across {count} restarts | {failed} of {sent} | |");
    row("RSS then, MiB", 1, |of| of.memory.iter().map(|memory| memory.rss_mib).sum());
    row("of that anonymous, MiB", 1, |of| of.memory.iter().map(|memory| memory.anonymous_mib).sum());
    println!("| idle with one pod: RSS, MiB | {:.1} | |", idle.rss_mib);
    println!("| of that anonymous, MiB | {:.1} | |", idle.anonymous_mib);
}
