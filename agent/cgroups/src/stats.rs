//! The counters of a cgroup that CRI does not report: throttling, page cache, block I/O, OOM kills and pressure.
//!
//! Upstream: cAdvisor's `container/libcontainer`.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use crate::{Cgroups, files};

/// The counters of one cgroup. One that the kernel does not keep is `None`.
#[derive(Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// The elapsed periods of its CPU quota.
    pub periods: Option<u64>,
    /// Those in which it was throttled.
    pub throttled_periods: Option<u64>,
    /// How long it was throttled.
    pub throttled: Option<Duration>,
    /// CPU time in user mode.
    pub user: Option<Duration>,
    /// CPU time in the kernel.
    pub system: Option<Duration>,
    /// Its page cache.
    pub cache_bytes: Option<u64>,
    /// The part of that which is mapped.
    pub mapped_file_bytes: Option<u64>,
    /// The swap that it uses.
    pub swap_bytes: Option<u64>,
    /// The most memory that it has used.
    pub max_usage_bytes: Option<u64>,
    /// How often it reached its memory limit.
    pub limit_hits: Option<u64>,
    /// Its processes that the OOM killer ended.
    pub oom_kills: Option<u64>,
    /// Its threads.
    pub threads: Option<u64>,
    /// By `MAJOR:MINOR` of each block device that it has used.
    pub io: BTreeMap<String, DeviceIo>,
    /// Waits for CPU.
    pub cpu_pressure: Pressure,
    /// Waits for memory.
    pub memory_pressure: Pressure,
    /// Waits for I/O.
    pub io_pressure: Pressure,
}

/// The I/O of a cgroup on one device.
#[derive(Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeviceIo {
    /// Read requests.
    pub reads: u64,
    /// Write requests.
    pub writes: u64,
    /// Bytes read.
    pub read_bytes: u64,
    /// Bytes written.
    pub written_bytes: u64,
}

/// The pressure stall information of one resource.
#[derive(Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pressure {
    /// How long some task waited for it.
    pub some: Option<Duration>,
    /// How long all tasks that were not idle did.
    pub full: Option<Duration>,
}

impl Cgroups {
    /// The counters of the cgroup at a path such as `/` or a [`Cgroups::pod_parent`].
    pub fn stats(&self, path: &str) -> Stats {
        let path = relative(path);
        let read = |dir: &Path, file: &str| files::read(&dir.join(file)).unwrap_or_default();
        // For controllers that only the runtime manages, and the unified hierarchy beside v1.
        let find = |file: &str| {
            self.layout.all_dirs(path).find_map(|dir| files::read(&dir.join(file)).ok()).unwrap_or_default()
        };
        let dir = self.layout.memory_dir(path);
        let number = |file: &str| files::number(&dir.join(file)).ok();
        let (cpu, memory) = (read(&self.layout.cpu_dir(path), "cpu.stat"), read(&dir, "memory.stat"));
        let common = Stats {
            periods: field(&cpu, "nr_periods"),
            throttled_periods: field(&cpu, "nr_throttled"),
            threads: find("pids.current").trim().parse().ok(),
            cpu_pressure: pressure(&find("cpu.pressure")),
            memory_pressure: pressure(&find("memory.pressure")),
            io_pressure: pressure(&find("io.pressure")),
            ..Stats::default()
        };
        if self.is_v2() {
            let events = read(&dir, "memory.events");
            return Stats {
                throttled: field(&cpu, "throttled_usec").map(Duration::from_micros),
                user: field(&cpu, "user_usec").map(Duration::from_micros),
                system: field(&cpu, "system_usec").map(Duration::from_micros),
                cache_bytes: field(&memory, "file"),
                mapped_file_bytes: field(&memory, "file_mapped"),
                swap_bytes: number("memory.swap.current"),
                max_usage_bytes: number("memory.peak"),
                limit_hits: field(&events, "max"),
                oom_kills: field(&events, "oom_kill"),
                io: io_v2(&read(&dir, "io.stat")),
                ..common
            };
        }
        let ticks = read(&self.layout.cpu_accounting_dir(path), "cpuacct.stat");
        // USER_HZ is 100 on all supported architectures.
        let time =
            |key: &str| field(&ticks, key).map(|ticks| Duration::from_millis(ticks.saturating_mul(10)));
        Stats {
            throttled: field(&cpu, "throttled_time").map(Duration::from_nanos),
            user: time("user"),
            system: time("system"),
            cache_bytes: field(&memory, "total_cache"),
            mapped_file_bytes: field(&memory, "total_mapped_file"),
            swap_bytes: field(&memory, "total_swap"),
            max_usage_bytes: number("memory.max_usage_in_bytes"),
            limit_hits: number("memory.failcnt"),
            oom_kills: field(&read(&dir, "memory.oom_control"), "oom_kill"),
            io: io_v1(
                &find("blkio.throttle.io_serviced_recursive"),
                &find("blkio.throttle.io_service_bytes_recursive"),
            ),
            ..common
        }
    }

    /// The path of the cgroup of a container or a sandbox below a [`Cgroups::pod_parent`].
    pub fn container_path(&self, pod_parent: &str, id: &str) -> Option<String> {
        let children = files::children(&self.layout.memory_dir(relative(pod_parent))).ok()?;
        let names = children.iter().filter_map(|child| child.file_name()?.to_str());
        // Each driver and runtime adds something else to the id, and CRI-O's monitor yet more.
        let name = names.filter(|name| name.contains(id)).min_by_key(|name| name.len())?;
        Some(format!("{pod_parent}/{name}"))
    }

    /// One of the processes in the cgroup at a path.
    pub fn any_process(&self, path: &str) -> Option<i32> {
        files::processes(&self.layout.memory_dir(relative(path))).ok()?.first().copied()
    }
}

fn relative(path: &str) -> &Path {
    Path::new(path.trim_start_matches('/'))
}

/// The number of a line `key 1`.
fn field(text: &str, key: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(' ')?.parse().ok())
}

/// The number of a word `key=1`.
fn nested_field(line: &str, key: &str) -> Option<u64> {
    line.split(' ').find_map(|word| word.strip_prefix(key)?.strip_prefix('=')?.parse().ok())
}

fn pressure(text: &str) -> Pressure {
    let total = |kind: &str| {
        let line = text.lines().find(|line| line.starts_with(kind))?;
        nested_field(line, "total").map(Duration::from_micros)
    };
    Pressure { some: total("some"), full: total("full") }
}

fn io_v2(text: &str) -> BTreeMap<String, DeviceIo> {
    let device = |line: &str| {
        let [reads, writes, read_bytes, written_bytes] =
            ["rios", "wios", "rbytes", "wbytes"].map(|key| nested_field(line, key));
        // Some kernels put devices without counters on the line of the next.
        let device = line.rsplit(' ').find(|word| word.contains(':'))?;
        let io = DeviceIo {
            reads: reads?,
            writes: writes?,
            read_bytes: read_bytes?,
            written_bytes: written_bytes?,
        };
        Some((device.to_owned(), io))
    };
    text.lines().filter_map(device).collect()
}

fn io_v1(requests: &str, bytes: &str) -> BTreeMap<String, DeviceIo> {
    let device = |line: &str| {
        let (device, _) = line.split_once(" Read ")?;
        let (read, write) = (format!("{device} Read"), format!("{device} Write"));
        let io = DeviceIo {
            reads: field(requests, &read)?,
            writes: field(requests, &write)?,
            read_bytes: field(bytes, &read)?,
            written_bytes: field(bytes, &write)?,
        };
        Some((device.to_owned(), io))
    };
    requests.lines().filter_map(device).collect()
}
