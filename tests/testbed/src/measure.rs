//! What the benchmarks measure: memory, CPU time and latency.

use std::time::Duration;

use serde::Serialize;

use crate::{Host, Node};

/// The memory of a process.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Memory {
    /// Resident, with the pages of its binary and libraries.
    pub rss_mib: f64,
    /// The anonymous part of that.
    pub anonymous_mib: f64,
}

/// Samples of a latency.
#[derive(Debug, Serialize)]
pub struct Latency {
    /// Their median.
    pub median_ms: f64,
    /// Their 90th percentile.
    pub p90_ms: f64,
    samples_ms: Vec<f64>,
}

impl Latency {
    /// Percentiles by nearest rank, of at least one sample.
    pub fn of(samples: &[Duration]) -> Latency {
        let samples_ms: Vec<f64> = samples.iter().map(|sample| sample.as_secs_f64() * 1000.0).collect();
        let mut sorted = samples_ms.clone();
        sorted.sort_by(f64::total_cmp);
        let rank = |percent: usize| sorted[(sorted.len() * percent).div_ceil(100) - 1];
        Latency { median_ms: rank(50), p90_ms: rank(90), samples_ms }
    }
}

/// The memory of a process now.
pub fn memory(host: &Host, pid: u32) -> Memory {
    try_memory(host, pid).expect("the process runs")
}

/// The same; none if the process has ended.
pub fn try_memory(host: &Host, pid: u32) -> Option<Memory> {
    let status = host.read(&format!("/proc/{pid}/status")).ok()?;
    let mib = |field: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(field))?;
        Some(line.trim_end_matches("kB").trim().parse::<f64>().expect("a size") / 1024.0)
    };
    Some(Memory { rss_mib: mib("VmRSS:")?, anonymous_mib: mib("RssAnon:")? })
}

/// The memory of Skiff on a node, with the anonymous memory of its DNS process, which shares the binary's pages.
pub fn node_memory(node: &Node) -> Memory {
    let own = memory(&node.host, node.pid());
    let dns = node.host.processes().into_iter().filter(|process| process.program() == "skiff-dns");
    let dns: f64 = dns.filter_map(|process| Some(try_memory(&node.host, process.pid)?.anonymous_mib)).sum();
    Memory { rss_mib: own.rss_mib + dns, anonymous_mib: own.anonymous_mib + dns }
}

/// User and system time of a process, with the children that it has waited for.
pub fn cpu_seconds(host: &Host, pid: u32) -> f64 {
    let stat = host.read(&format!("/proc/{pid}/stat")).expect("the process runs");
    let (_, fields) = stat.rsplit_once(") ").expect("fields after the name");
    let ticks: f64 =
        fields.split(' ').skip(11).take(4).map(|field| field.parse::<f64>().expect("ticks")).sum();
    ticks / rustix::param::clock_ticks_per_second() as f64
}
