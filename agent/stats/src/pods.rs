//! CPU, memory, network and processes of a pod, from its cgroup and from what the runtime reports.
//!
//! Upstream: `pkg/kubelet/stats/cri_stats_provider.go`.

use skiff_cgroups::{Cgroups, Qos};
use skiff_cri::pb;
use skiff_kube::jiff::Timestamp;
use skiff_kube::meta::Time;
use skiff_kube::pod;

use crate::rates::{Rates, Subject};
use crate::runtime::Reported;
use crate::{
    ContainerStats, CpuStats, InterfaceStats, MemoryStats, NetworkStats, PodReference, PodStats, ProcessStats,
};

pub(crate) fn value(figure: &Option<pb::UInt64Value>) -> Option<u64> {
    figure.as_ref().map(|figure| figure.value)
}

fn timestamp(nanos: i64) -> Timestamp {
    Timestamp::from_nanosecond(nanos.into()).unwrap_or_default()
}

/// All but storage; the containers are in the order of `reported`. Blocks.
pub(crate) fn stats(reported: &Reported, cgroups: &Cgroups, rates: &Rates) -> PodStats {
    let metadata = &reported.pod.metadata;
    let pod_ref = PodReference {
        name: metadata.name.clone().unwrap_or_default(),
        namespace: metadata.namespace.clone().unwrap_or_default(),
        uid: metadata.uid.clone().unwrap_or_default(),
    };
    let qos = match pod::qos(&reported.pod) {
        pod::Qos::Guaranteed => Qos::Guaranteed,
        pod::Qos::Burstable => Qos::Burstable,
        pod::Qos::BestEffort => Qos::BestEffort,
    };
    let start = timestamp(reported.sandbox.created_at);
    let containers: Vec<_> =
        reported.containers.iter().map(|(c, stats)| container(c, stats, rates)).collect();
    let (cpu, memory) = match cgroups.pod_usage(qos, &pod_ref.uid) {
        Ok(usage) => {
            let now = Timestamp::now();
            let limit =
                cgroups.pod_limits(qos, &pod_ref.uid).ok().and_then(|limits| limits.memory?.try_into().ok());
            let cpu =
                rates.sample(Subject::Runtime(reported.sandbox.id.clone()), start, now, usage.cpu_nanos);
            (Some(cpu), Some(MemoryStats::of_cgroup(Time(now), &usage, limit)))
        }
        Err(_) => (
            containers.iter().filter_map(|c| c.cpu.clone()).reduce(add_cpu),
            containers.iter().filter_map(|c| c.memory.clone()).reduce(add_memory),
        ),
    };
    let sandbox = reported.sandbox_stats.as_ref();
    let process = sandbox.and_then(|stats| stats.process.as_ref());
    PodStats {
        cgroup: cgroups.pod_parent(qos, &pod_ref.uid),
        pod_ref,
        start_time: Time(start),
        containers,
        cpu,
        memory,
        network: sandbox.and_then(|stats| stats.network.as_ref()).map(network),
        volume: Vec::new(),
        ephemeral_storage: None,
        process_stats: process.map(|process| ProcessStats { process_count: value(&process.process_count) }),
    }
}

fn container(container: &pb::Container, stats: &pb::ContainerStats, rates: &Rates) -> ContainerStats {
    let start = timestamp(container.created_at);
    let cpu = stats.cpu.as_ref().and_then(|cpu| {
        let nanos = value(&cpu.usage_core_nano_seconds)?;
        Some(rates.sample(Subject::Runtime(container.id.clone()), start, timestamp(cpu.timestamp), nanos))
    });
    let memory = stats.memory.as_ref().map(|memory| MemoryStats {
        time: Time(timestamp(memory.timestamp)),
        // containerd says 0 where there is no limit.
        available_bytes: value(&memory.available_bytes).filter(|bytes| *bytes > 0),
        usage_bytes: value(&memory.usage_bytes),
        working_set_bytes: value(&memory.working_set_bytes),
        rss_bytes: value(&memory.rss_bytes),
        page_faults: value(&memory.page_faults),
        major_page_faults: value(&memory.major_page_faults),
    });
    let image = container.image.as_ref().map(|spec| match spec.user_specified_image.as_str() {
        "" => spec.image.clone(),
        name => name.to_owned(),
    });
    ContainerStats {
        name: container.metadata.as_ref().map(|metadata| metadata.name.clone()).unwrap_or_default(),
        start_time: Time(start),
        cpu,
        memory,
        rootfs: None,
        logs: None,
        id: container.id.clone(),
        image: image.unwrap_or_default(),
    }
}

fn network(usage: &pb::NetworkUsage) -> NetworkStats {
    let default = usage.default_interface.as_ref();
    let others = usage.interfaces.iter().filter(|i| default.is_none_or(|default| default.name != i.name));
    let interfaces = default.into_iter().chain(others).map(|interface| InterfaceStats {
        name: interface.name.clone(),
        rx_bytes: value(&interface.rx_bytes),
        rx_errors: value(&interface.rx_errors),
        tx_bytes: value(&interface.tx_bytes),
        tx_errors: value(&interface.tx_errors),
    });
    // containerd reads the counters when it is asked, and gives no time.
    let time = if usage.timestamp == 0 { Timestamp::now() } else { timestamp(usage.timestamp) };
    NetworkStats::new(Time(time), interfaces.collect())
}

/// The sum of the figures that are known.
pub(crate) fn add(a: Option<u64>, b: Option<u64>) -> Option<u64> {
    a.into_iter().chain(b).reduce(u64::saturating_add)
}

fn add_cpu(a: CpuStats, b: CpuStats) -> CpuStats {
    CpuStats {
        time: b.time,
        usage_nano_cores: add(a.usage_nano_cores, b.usage_nano_cores),
        usage_core_nano_seconds: add(a.usage_core_nano_seconds, b.usage_core_nano_seconds),
    }
}

fn add_memory(a: MemoryStats, b: MemoryStats) -> MemoryStats {
    MemoryStats {
        time: b.time,
        available_bytes: None,
        usage_bytes: add(a.usage_bytes, b.usage_bytes),
        working_set_bytes: add(a.working_set_bytes, b.working_set_bytes),
        rss_bytes: add(a.rss_bytes, b.rss_bytes),
        page_faults: add(a.page_faults, b.page_faults),
        major_page_faults: add(a.major_page_faults, b.major_page_faults),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_counters_without_a_time_are_of_now() {
        let time = |timestamp| network(&pb::NetworkUsage { timestamp, ..Default::default() }).time.0;
        let before = Timestamp::now();
        assert!(time(0) >= before);
        assert_eq!(time(5_000_000_000).as_second(), 5);
    }
}
