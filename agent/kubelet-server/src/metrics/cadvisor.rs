//! `/metrics/cadvisor`: cAdvisor's names and labels for the figures that CRI and the pods' cgroups give. As
//! there, the root cgroup has `id="/"`, and a pod's own series have an empty `container` and `image`. Its
//! network is reported under its sandbox, which has an `image`.
//!
//! Upstream: cAdvisor's `metrics` package and `containerPrometheusLabelsFunc`.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use skiff_kube::core::Pod;
use skiff_kube::jiff::Timestamp;
use skiff_kube::meta::Time;
use skiff_kube::{Object, ResourceList, pod, quantity};
use skiff_stats::{
    CgroupStats, CpuStats, Details, DeviceIo, FsStats, InterfaceStats, MemoryStats, NetworkStats, Packets,
    Provider, Summary,
};

use super::{CONTENT_TYPE, Exposition, Sample, cpu_seconds, labels, memory};
use crate::response::{Response, whole};

/// The period of CPU quotas, in microseconds.
const CPU_PERIOD: f64 = 100_000.0;

/// A family: its name, its help, and where its figure is.
type Family<T, V = u64> = (&'static str, &'static str, fn(&T) -> Option<V>);

const MEMORY: [Family<MemoryStats>; 3] = [
    ("container_memory_rss", "Anonymous memory in bytes.", |m| m.rss_bytes),
    ("container_memory_usage_bytes", "All memory, with the page cache.", |m| m.usage_bytes),
    ("container_memory_working_set_bytes", "Memory less inactive file pages.", |m| m.working_set_bytes),
];
const FILESYSTEM: [Family<FsStats>; 4] = [
    ("container_fs_inodes_free", "Free inodes of the filesystem.", |fs| fs.inodes_free),
    ("container_fs_inodes_total", "All inodes of the filesystem.", |fs| fs.inodes),
    ("container_fs_limit_bytes", "The size of the filesystem.", |fs| fs.capacity_bytes),
    ("container_fs_usage_bytes", "What the container takes of the filesystem.", |fs| fs.used_bytes),
];
const NETWORK: [Family<InterfaceStats>; 4] = [
    ("container_network_receive_bytes_total", "Bytes received.", |i| i.rx_bytes),
    ("container_network_receive_errors_total", "Errors in receiving.", |i| i.rx_errors),
    ("container_network_transmit_bytes_total", "Bytes sent.", |i| i.tx_bytes),
    ("container_network_transmit_errors_total", "Errors in sending.", |i| i.tx_errors),
];
const PACKETS: [Family<Packets>; 4] = [
    ("container_network_receive_packets_total", "Packets received.", |p| Some(p.rx)),
    ("container_network_receive_packets_dropped_total", "Dropped in receiving.", |p| Some(p.rx_dropped)),
    ("container_network_transmit_packets_total", "Packets sent.", |p| Some(p.tx)),
    ("container_network_transmit_packets_dropped_total", "Dropped in sending.", |p| Some(p.tx_dropped)),
];
const BLOCK_IO: [Family<DeviceIo>; 4] = [
    ("container_fs_reads_bytes_total", "Bytes read from a block device.", |io| Some(io.read_bytes)),
    ("container_fs_reads_total", "Read requests to a block device.", |io| Some(io.reads)),
    ("container_fs_writes_bytes_total", "Bytes written to a block device.", |io| Some(io.written_bytes)),
    ("container_fs_writes_total", "Write requests to a block device.", |io| Some(io.writes)),
];
const COUNTS: [Family<CgroupStats>; 9] = [
    ("container_cpu_cfs_periods_total", "Elapsed periods of the CPU quota.", |s| with_quota(s)?.periods),
    ("container_cpu_cfs_throttled_periods_total", "Throttled periods.", |s| with_quota(s)?.throttled_periods),
    ("container_memory_cache", "The page cache in bytes.", |s| s.cache_bytes),
    ("container_memory_failcnt", "How often the memory limit was reached.", |s| s.limit_hits),
    ("container_memory_mapped_file", "Mapped files in bytes.", |s| s.mapped_file_bytes),
    ("container_memory_max_usage_bytes", "The peak of memory usage.", |s| s.max_usage_bytes),
    ("container_memory_swap", "Swap usage in bytes.", |s| s.swap_bytes),
    ("container_oom_events_total", "Processes that the OOM killer ended.", |s| s.oom_kills),
    ("container_threads", "Threads in the cgroup.", |s| s.threads),
];
const SOME: &str = "Time that some task waited for the resource.";
const FULL: &str = "Time that all tasks waited for the resource.";
const TIMES: [Family<CgroupStats, Duration>; 9] = [
    ("container_cpu_cfs_throttled_seconds_total", "Time spent throttled.", |s| with_quota(s)?.throttled),
    ("container_cpu_system_seconds_total", "CPU time in the kernel.", |s| s.system),
    ("container_cpu_user_seconds_total", "CPU time in user mode.", |s| s.user),
    ("container_pressure_cpu_stalled_seconds_total", FULL, |s| s.cpu_pressure.full),
    ("container_pressure_cpu_waiting_seconds_total", SOME, |s| s.cpu_pressure.some),
    ("container_pressure_io_stalled_seconds_total", FULL, |s| s.io_pressure.full),
    ("container_pressure_io_waiting_seconds_total", SOME, |s| s.io_pressure.some),
    ("container_pressure_memory_stalled_seconds_total", FULL, |s| s.memory_pressure.full),
    ("container_pressure_memory_waiting_seconds_total", SOME, |s| s.memory_pressure.some),
];

/// Periods elapse only under a quota. Without one there are no series, so the throttled share is never 0/0.
fn with_quota(stats: &CgroupStats) -> Option<&CgroupStats> {
    (stats.periods? > 0).then_some(stats)
}

/// The root, a pod or a container.
#[derive(Default)]
struct Cgroup<'a> {
    labels: String,
    start: Timestamp,
    cpu: Option<&'a CpuStats>,
    memory: Option<&'a MemoryStats>,
    fs: Option<&'a FsStats>,
    network: Option<&'a NetworkStats>,
    packets: Option<&'a HashMap<String, Packets>>,
    /// Those of its network's series, where they differ.
    sandbox_labels: Option<String>,
    counters: Option<&'a CgroupStats>,
    processes: Option<u64>,
    limits: Option<&'a ResourceList>,
}

pub(crate) async fn cadvisor(stats: &Provider, pods: &[Arc<Pod>]) -> Response {
    let mut out = Exposition::default();
    let summary = read(stats, pods).await;
    match &summary {
        Ok((summary, details)) => {
            let cgroups = cgroups(summary, details, pods);
            write(&mut out, &cgroups);
            write_network(&mut out, &cgroups);
            write_block_io(&mut out, &cgroups, &details.devices);
        }
        Err(error) => tracing::warn!(%error, "failed to get the summary for cAdvisor metrics"),
    }
    out.scrape_error("container_scrape_error", summary.is_err());
    let machine = stats.machine().await;
    if let Ok(machine) = &machine {
        out.single("machine_cpu_cores", "Logical cores.", machine.cores as f64);
        out.single("machine_memory_bytes", "The machine's memory.", machine.memory_bytes as f64);
    }
    out.scrape_error("machine_scrape_error", machine.is_err());
    whole(CONTENT_TYPE, out.0)
}

async fn read(stats: &Provider, pods: &[Arc<Pod>]) -> Result<(Arc<Summary>, Details), skiff_stats::Error> {
    let summary = Arc::new(stats.summary(pods, false).await?);
    let details = stats.details(summary.clone()).await?;
    Ok((summary, details))
}

fn cgroups<'a>(summary: &'a Summary, details: &'a Details, pods: &'a [Arc<Pod>]) -> Vec<Cgroup<'a>> {
    let named = |container: &str, id: &str, image: &str, name: &str, namespace: &str, pod: &str| {
        labels(&[
            ("container", container),
            ("id", id),
            ("image", image),
            ("name", name),
            ("namespace", namespace),
            ("pod", pod),
        ])
    };
    let specs: HashMap<&str, &Pod> = pods.iter().map(|pod| (pod.uid(), &**pod)).collect();
    let node = &summary.node;
    let mut cgroups = vec![Cgroup {
        labels: named("", "/", "", "", "", ""),
        start: node.start_time.0,
        cpu: Some(&node.cpu),
        memory: Some(&node.memory),
        fs: node.fs.as_ref(),
        network: node.network.as_ref(),
        packets: Some(&details.packets),
        counters: Some(&details.node),
        ..Cgroup::default()
    }];
    for stats in &summary.pods {
        let (namespace, name) = (&stats.pod_ref.namespace, &stats.pod_ref.name);
        let sandbox = details.sandboxes.get(&stats.pod_ref.uid);
        cgroups.push(Cgroup {
            labels: named("", &stats.cgroup, "", "", namespace, name),
            start: stats.start_time.0,
            cpu: stats.cpu.as_ref(),
            memory: stats.memory.as_ref(),
            network: stats.network.as_ref(),
            packets: sandbox.map(|sandbox| &sandbox.packets),
            sandbox_labels: sandbox.map(|s| named("", &s.cgroup, &s.image, &s.id, namespace, name)),
            counters: details.by_id.get(&stats.pod_ref.uid),
            processes: stats.process_stats.as_ref().and_then(|processes| processes.process_count),
            ..Cgroup::default()
        });
        for container in &stats.containers {
            let spec = specs
                .get(&*stats.pod_ref.uid)
                .and_then(|pod| pod::containers(pod).find(|c| c.name == container.name));
            let image = spec.and_then(|spec| spec.image.as_ref()).unwrap_or(&container.image);
            let id = format!("{}/{}", stats.cgroup, container.id);
            cgroups.push(Cgroup {
                labels: named(&container.name, &id, image, &container.id, namespace, name),
                start: container.start_time.0,
                cpu: container.cpu.as_ref(),
                memory: container.memory.as_ref(),
                fs: container.rootfs.as_ref(),
                counters: details.by_id.get(&container.id),
                limits: spec.and_then(|spec| spec.resources.as_ref()?.limits.as_ref()),
                ..Cgroup::default()
            });
        }
    }
    cgroups
}

fn at(figure: Option<u64>, time: &Time) -> Option<Sample<'_>> {
    Some((figure? as f64, Some(time)))
}

fn write<'a>(out: &mut Exposition, cgroups: &'a [Cgroup<'a>]) {
    let mut each = |name, help, sample: &dyn Fn(&'a Cgroup<'a>) -> Option<Sample<'a>>| {
        out.family(name, help, cgroups.iter().map(|cgroup| (&cgroup.labels, sample(cgroup))));
    };
    for (name, help, figure) in MEMORY {
        each(name, help, &|cgroup| memory(cgroup.memory, figure));
    }
    for (name, help, figure) in FILESYSTEM {
        each(name, help, &|cgroup| at(figure(cgroup.fs?), &cgroup.fs?.time));
    }
    for (name, help, figure) in COUNTS {
        each(name, help, &|cgroup| Some((figure(cgroup.counters?)? as f64, None)));
    }
    for (name, help, figure) in TIMES {
        each(name, help, &|cgroup| Some((figure(cgroup.counters?)?.as_secs_f64(), None)));
    }
    let now = Timestamp::now().as_second() as f64;
    let limit = |cgroup: &'a Cgroup<'a>, resource: &str| cgroup.limits?.get(resource);
    each("container_last_seen", "When the container was last seen, as a Unix time.", &|_| Some((now, None)));
    each("container_processes", "Processes in the pod.", &|cgroup| Some((cgroup.processes? as f64, None)));
    each("container_start_time_seconds", "When the container started, as a Unix time.", &|cgroup| {
        Some((cgroup.start.as_second() as f64, None))
    });
    each("container_spec_cpu_period", "The period of the CPU quota in microseconds.", &|_| {
        Some((CPU_PERIOD, None))
    });
    each("container_spec_cpu_quota", "The CPU quota in microseconds.", &|cgroup| {
        Some((quantity::milli_value(limit(cgroup, "cpu")?) as f64 * CPU_PERIOD / 1000.0, None))
    });
    each("container_spec_memory_limit_bytes", "The memory limit.", &|cgroup| {
        Some((quantity::value(limit(cgroup, "memory")?) as f64, None))
    });

    let cpu =
        cgroups.iter().map(|cgroup| (format!("cpu=\"total\",{}", cgroup.labels), cpu_seconds(cgroup.cpu)));
    out.family("container_cpu_usage_seconds_total", "CPU time used, in core-seconds.", cpu);
    let faults = cgroups.iter().flat_map(|cgroup| {
        let of = |kind| format!("failure_type=\"{kind}\",scope=\"container\",{}", cgroup.labels);
        [
            (of("pgfault"), memory(cgroup.memory, |m| m.page_faults)),
            (of("pgmajfault"), memory(cgroup.memory, |m| m.major_page_faults)),
        ]
    });
    out.family("container_memory_failures_total", "Page faults.", faults);
}

fn write_network(out: &mut Exposition, cgroups: &[Cgroup<'_>]) {
    let mut series = Vec::new();
    for cgroup in cgroups {
        let Some(network) = cgroup.network else { continue };
        let owner = cgroup.sandbox_labels.as_ref().unwrap_or(&cgroup.labels);
        for interface in &network.interfaces {
            let of = format!("{},{owner}", labels(&[("interface", &interface.name)]));
            let packets = cgroup.packets.and_then(|packets| packets.get(&interface.name));
            series.push((of, &network.time, interface, packets));
        }
    }
    for (name, help, figure) in NETWORK {
        out.family(
            name,
            help,
            series.iter().map(|(of, time, interface, _)| (of, at(figure(interface), time))),
        );
    }
    for (name, help, figure) in PACKETS {
        out.family(
            name,
            help,
            series.iter().map(|(of, time, _, packets)| (of, at(packets.and_then(figure), time))),
        );
    }
}

fn write_block_io(out: &mut Exposition, cgroups: &[Cgroup<'_>], devices: &HashMap<String, String>) {
    let mut series = Vec::new();
    for cgroup in cgroups {
        let Some(counters) = cgroup.counters else { continue };
        for (number, io) in &counters.io {
            let device = devices.get(number).unwrap_or(number).as_str();
            series.push((format!("{},{}", labels(&[("device", device)]), cgroup.labels), io));
        }
    }
    for (name, help, figure) in BLOCK_IO {
        out.family(
            name,
            help,
            series.iter().map(|(of, io)| (of, figure(io).map(|value| (value as f64, None)))),
        );
    }
}
