//! What the node as a whole has and uses. Everything here blocks.
//!
//! Upstream: `pkg/kubelet/server/stats/summary.go`.

use std::path::Path;

use skiff_cgroups::{Cgroups, Usage};
use skiff_kube::jiff::Timestamp;
use skiff_kube::meta::Time;

use crate::filesystem::FsInfo;
use crate::rates::{Rates, Subject};
use crate::{ContainerStats, Error, MemoryStats, NetworkStats, NodeStats, RlimitStats, procfs};

/// How much there is of something, and how much is left.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Level {
    /// How much there is.
    pub capacity: u64,
    /// How much is left.
    pub available: u64,
}

/// The levels of a filesystem.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Filesystem {
    /// Its space.
    pub bytes: Level,
    /// Its inodes. The capacity is 0 where their number is not fixed, as on btrfs.
    pub inodes: Level,
}

/// The signals of eviction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeResources {
    /// The machine's memory, less the working set of the root cgroup.
    pub memory: Level,
    /// The working set of all pods; 0 while their cgroup does not exist.
    pub allocatable_working_set: u64,
    /// The filesystem of the kubelet's root directory.
    pub node_fs: Filesystem,
    /// The filesystem of images and writable layers.
    pub image_fs: Filesystem,
    /// Whether these are two filesystems.
    pub dedicated_image_fs: bool,
    /// Process IDs.
    pub pids: Level,
}

/// The machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Machine {
    /// Logical cores that are online.
    pub cores: u64,
    /// Its memory.
    pub memory_bytes: u64,
    /// When it booted.
    pub boot_time: Timestamp,
}

pub(crate) fn resources(
    cgroups: &Cgroups,
    root_dir: &Path,
    image_dir: &Path,
) -> Result<NodeResources, Error> {
    let capacity = procfs::memory_capacity()?;
    let (node_fs, image_fs) = (FsInfo::of(root_dir)?, FsInfo::of(image_dir)?);
    Ok(NodeResources {
        memory: Level {
            capacity,
            available: capacity.saturating_sub(cgroups.node_usage()?.working_set_bytes),
        },
        allocatable_working_set: cgroups.pods_usage().map_or(0, |usage| usage.working_set_bytes),
        node_fs: node_fs.levels,
        image_fs: image_fs.levels,
        dedicated_image_fs: node_fs.device != image_fs.device,
        pids: procfs::pids()?,
    })
}

/// CPU and memory of the node and of its system containers.
pub(crate) fn stats(name: &str, cgroups: &Cgroups, rates: &Rates) -> Result<NodeStats, Error> {
    let Machine { memory_bytes, boot_time, .. } = procfs::machine()?;
    let (usage, now) = (cgroups.node_usage()?, Timestamp::now());
    let system = |name: &str, subject, start, usage: Usage, limit| ContainerStats {
        name: name.to_owned(),
        start_time: Time(start),
        cpu: Some(rates.sample(subject, start, now, usage.cpu_nanos)),
        memory: Some(MemoryStats::of_cgroup(Time(now), &usage, limit)),
        rootfs: None,
        logs: None,
        id: String::new(),
        image: String::new(),
    };
    let kubelet = procfs::own_usage(boot_time).ok();
    let kubelet = kubelet.map(|(start, usage)| system("kubelet", Subject::Kubelet, start, usage, None));
    let pods = cgroups.pods_usage().ok();
    let pods = pods.map(|usage| system("pods", Subject::AllPods, boot_time, usage, Some(memory_bytes)));
    Ok(NodeStats {
        node_name: name.to_owned(),
        system_containers: kubelet.into_iter().chain(pods).collect(),
        start_time: Time(boot_time),
        cpu: rates.sample(Subject::Node, boot_time, now, usage.cpu_nanos),
        memory: MemoryStats::of_cgroup(Time(now), &usage, Some(memory_bytes)),
        network: None,
        fs: None,
        runtime: None,
        rlimit: None,
    })
}

pub(crate) fn network() -> Result<NetworkStats, Error> {
    Ok(NetworkStats::new(Time(Timestamp::now()), procfs::interfaces()?))
}

pub(crate) fn rlimit() -> Result<RlimitStats, Error> {
    let Level { capacity, available } = procfs::pids()?;
    Ok(RlimitStats {
        time: Time(Timestamp::now()),
        maxpid: Some(capacity),
        curproc: Some(capacity - available),
    })
}
