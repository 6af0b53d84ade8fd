//! `/metrics/cadvisor`: cAdvisor's names and labels for the figures that CRI and the pods' cgroups give. As
//! there, the root cgroup has `id="/"`, and a pod's own series have an empty `container` and `image`.
//!
//! Upstream: cAdvisor's `metrics` package and `containerPrometheusLabelsFunc`.

use std::collections::HashMap;
use std::sync::Arc;

use skiff_kube::core::Pod;
use skiff_kube::jiff::Timestamp;
use skiff_kube::meta::Time;
use skiff_kube::{Object, ResourceList, pod, quantity};
use skiff_stats::{CpuStats, FsStats, InterfaceStats, MemoryStats, NetworkStats, Provider, Summary};

use super::{CONTENT_TYPE, Exposition, Sample, cpu_seconds, labels, memory};
use crate::response::{Response, whole};

/// The period of CPU quotas, in microseconds.
const CPU_PERIOD: f64 = 100_000.0;

/// A family: its name, its help, and where its figure is.
type Family<T> = (&'static str, &'static str, fn(&T) -> Option<u64>);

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

/// The root, a pod or a container.
#[derive(Default)]
struct Cgroup<'a> {
    labels: String,
    start: Timestamp,
    cpu: Option<&'a CpuStats>,
    memory: Option<&'a MemoryStats>,
    fs: Option<&'a FsStats>,
    network: Option<&'a NetworkStats>,
    processes: Option<u64>,
    limits: Option<&'a ResourceList>,
}

pub(crate) async fn cadvisor(stats: &Provider, pods: &[Arc<Pod>]) -> Response {
    let mut out = Exposition::default();
    let summary = stats.summary(pods, false).await;
    match &summary {
        Ok(summary) => write(&mut out, &cgroups(summary, pods)),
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

fn cgroups<'a>(summary: &'a Summary, pods: &'a [Arc<Pod>]) -> Vec<Cgroup<'a>> {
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
        ..Cgroup::default()
    }];
    for stats in &summary.pods {
        let (namespace, name) = (&stats.pod_ref.namespace, &stats.pod_ref.name);
        cgroups.push(Cgroup {
            labels: named("", &stats.cgroup, "", "", namespace, name),
            start: stats.start_time.0,
            cpu: stats.cpu.as_ref(),
            memory: stats.memory.as_ref(),
            network: stats.network.as_ref(),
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
    for (name, help, figure) in NETWORK {
        let networks = cgroups.iter().filter_map(|cgroup| Some((&cgroup.labels, cgroup.network?)));
        let series = networks.flat_map(|(of, network)| {
            network.interfaces.iter().map(move |interface| {
                (
                    format!("{},{of}", labels(&[("interface", &interface.name)])),
                    at(figure(interface), &network.time),
                )
            })
        });
        out.family(name, help, series);
    }
}
