//! What the machine is and has. Upstream: cAdvisor's machine info, and `pkg/kubelet/cm/node_container_manager`.

use std::collections::BTreeMap;
use std::fs;

use skiff_cgroups::Limits;
use skiff_kube::core::{NodeSwapStatus, NodeSystemInfo};
use skiff_kube::{Quantity, ResourceList, quantity};

use crate::{Config, ConfigError, KubeletError, Signal, VERSION};

/// What does not change while the kubelet runs.
#[derive(Debug, Default)]
pub(crate) struct Machine {
    pub(crate) info: NodeSystemInfo,
    pub(crate) capacity: ResourceList,
    pub(crate) allocatable: ResourceList,
    /// The limits of the cgroup of all pods.
    pub(crate) pods_limits: Limits,
    pub(crate) memory_bytes: i64,
    pub(crate) swap_bytes: i64,
    /// The bytes in huge pages, by page size.
    pub(crate) hugepages: BTreeMap<u64, i64>,
    pub(crate) has_apparmor: bool,
    /// Folders below `/sys` that tell a container how hot the processors are.
    pub(crate) thermal_paths: Vec<String>,
}

fn line(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_default().trim().to_owned()
}

impl Machine {
    /// It blocks.
    pub(crate) fn read(config: &Config, hardware: skiff_stats::Machine) -> Result<Machine, KubeletError> {
        let disk = rustix::fs::statvfs(&config.root_dir)
            .map_err(|error| KubeletError::File { path: config.root_dir.clone(), source: error.into() })?;
        let disk = disk.f_blocks.saturating_mul(disk.f_frsize);
        let pids = line("/proc/sys/kernel/pid_max").parse().unwrap_or(i64::MAX);
        let thermal =
            (0..hardware.cores).map(|cpu| format!("/sys/devices/system/cpu/cpu{cpu}/thermal_throttle"));
        let swap_bytes = skiff_stats::swap().map_or(0, |swap| swap.capacity.cast_signed());
        if config.fail_swap_on && swap_bytes > 0 {
            let (flag, value) = ("failSwapOn".to_owned(), "true".to_owned());
            return Err(ConfigError::Value { flag, value, expected: "possible while swap is on" }.into());
        }
        let swap = (swap_bytes > 0).then_some(NodeSwapStatus { capacity: Some(swap_bytes) });
        Ok(Machine {
            info: NodeSystemInfo { swap, ..system_info() },
            swap_bytes,
            has_apparmor: line("/sys/module/apparmor/parameters/enabled") == "Y",
            thermal_paths: thermal.filter(|path| fs::exists(path).unwrap_or(false)).collect(),
            ..Machine::with(config, hardware.cores, hardware.memory_bytes, disk, pids, hugepages())
        })
    }

    fn with(
        config: &Config,
        cores: u64,
        memory: u64,
        disk: u64,
        pids: i64,
        hugepages: BTreeMap<u64, i64>,
    ) -> Machine {
        let reserved = |name: &str, scale: fn(&Quantity) -> i64| {
            let lists = [&config.system_reserved, &config.kube_reserved];
            lists.iter().filter_map(|list| list.get(name)).map(scale).fold(0, i64::saturating_add)
        };
        let threshold =
            |signal, capacity| config.eviction_hard.get(&signal).map_or(0, |t| t.of(capacity).cast_signed());
        let less = |amount: i64, taken: i64| amount.saturating_sub(taken).max(0);
        let all_cpu = cores.cast_signed() * 1000;
        let cpu = less(all_cpu, reserved("cpu", quantity::milli_value));
        let pods_memory = less(memory.cast_signed(), reserved("memory", quantity::value));
        let free_memory =
            less(less(pods_memory, threshold(Signal::MemoryAvailable, memory)), hugepages.values().sum());
        let free_disk = less(disk.cast_signed(), reserved("ephemeral-storage", quantity::value));
        let by_cores =
            if config.pods_per_core == 0 { u64::MAX } else { cores * u64::from(config.pods_per_core) };
        let list = |cpu, memory, disk| {
            let mut list = ResourceList::from([
                ("cpu".to_owned(), quantity::from_milli(cpu)),
                ("memory".to_owned(), quantity::from_bytes(memory)),
                ("ephemeral-storage".to_owned(), quantity::from_bytes(disk)),
                ("pods".to_owned(), Quantity(by_cores.min(config.max_pods.into()).to_string())),
            ]);
            let name = |size: u64| format!("hugepages-{}", quantity::from_bytes(size.cast_signed()).0);
            list.extend(hugepages.iter().map(|(size, bytes)| (name(*size), quantity::from_bytes(*bytes))));
            list
        };
        let reserved_pids = reserved("pid", quantity::value);
        Machine {
            capacity: list(all_cpu, memory.cast_signed(), disk.cast_signed()),
            allocatable: list(cpu, free_memory, less(free_disk, threshold(Signal::NodeFsAvailable, disk))),
            pods_limits: Limits {
                cpu_shares: Some(skiff_cgroups::shares(cpu)),
                memory: Some(pods_memory),
                pids: (reserved_pids > 0).then(|| less(pids, reserved_pids)),
                ..Limits::default()
            },
            memory_bytes: memory.cast_signed(),
            hugepages,
            ..Machine::default()
        }
    }
}

fn hugepages() -> BTreeMap<u64, i64> {
    let sizes = fs::read_dir("/sys/kernel/mm/hugepages").into_iter().flatten().flatten();
    let sizes = sizes.filter_map(|size| {
        let kib: u64 =
            size.file_name().to_str()?.strip_prefix("hugepages-")?.strip_suffix("kB")?.parse().ok()?;
        let pages: u64 = fs::read_to_string(size.path().join("nr_hugepages")).ok()?.trim().parse().ok()?;
        Some((kib << 10, (pages * (kib << 10)).cast_signed()))
    });
    sizes.collect()
}

fn system_info() -> NodeSystemInfo {
    let release = ["/etc/os-release", "/usr/lib/os-release"].map(line).join("\n");
    let os_image = release.lines().find_map(|line| line.strip_prefix("PRETTY_NAME=")).unwrap_or("Unknown");
    let machine_id = line("/etc/machine-id");
    let system_uuid = Some(line("/sys/class/dmi/id/product_uuid")).filter(|uuid| !uuid.is_empty());
    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" => "386",
        "powerpc64" => "ppc64le",
        same => same,
    };
    NodeSystemInfo {
        architecture: architecture.to_owned(),
        boot_id: line("/proc/sys/kernel/random/boot_id"),
        kernel_version: rustix::system::uname().release().to_string_lossy().into_owned(),
        kubelet_version: VERSION.to_owned(),
        operating_system: "linux".to_owned(),
        os_image: os_image.trim_matches(['"', '\'']).to_owned(),
        system_uuid: system_uuid.unwrap_or_else(|| machine_id.clone()),
        machine_id,
        ..NodeSystemInfo::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allocatable_is_capacity_less_reservations_thresholds_and_huge_pages() {
        let mut config = Config::new("n".to_owned(), Vec::new());
        config.set_flag("system-reserved=cpu=300m,memory=1Gi").unwrap();
        config.set_flag("kube-reserved=cpu=200m").unwrap();
        config.set_flag("eviction-hard=memory.available<100Mi,nodefs.available<10%").unwrap();
        config.set_flag("pods-per-core=20").unwrap();
        let machine = Machine::with(&config, 2, 4 << 30, 100 << 30, 1000, [(2 << 20, 24 << 20)].into());
        let allocatable: Vec<_> =
            machine.allocatable.iter().map(|(name, q)| format!("{name}={}", q.0)).collect();
        assert_eq!(
            allocatable,
            ["cpu=1500m", "ephemeral-storage=90Gi", "hugepages-2Mi=24Mi", "memory=2948Mi", "pods=40"]
        );
        assert_eq!(machine.pods_limits.memory, Some(3 << 30));
    }
}
