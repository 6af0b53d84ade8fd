//! The cgroups of QoS classes and pods: v1 and v2, cgroupfs and systemd.
//!
//! Containers' own cgroups are the runtime's, below [`Cgroups::pod_parent`]. Every call blocks.
//! Upstream: pkg/kubelet/cm.

mod error;
mod files;
mod hierarchy;
mod limits;
pub mod mountinfo;
mod name;
mod remove;
mod stats;
mod systemd;
#[cfg(test)]
mod tests;
mod usage;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::LazyLock;

pub use error::Error;
use hierarchy::Layout;
use limits::UnlistedHugePages;
pub use limits::{Limits, QUOTA_PERIOD, quota, shares};
use name::CgroupName;
use prometheus::{DEFAULT_BUCKETS, HistogramVec};
pub use stats::{DeviceIo, Pressure, Stats};
use systemd::Systemd;
pub use usage::Usage;

/// Who creates cgroups. It has to be the same as the runtime's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Driver {
    /// We do, in the cgroup filesystem.
    Cgroupfs,
    /// systemd does, as slices.
    Systemd,
}

/// The QoS class of a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Qos {
    /// Directly in `kubepods`.
    Guaranteed,
    /// In `kubepods/burstable`.
    Burstable,
    /// In `kubepods/besteffort`.
    BestEffort,
}

const QOS_CLASSES: [Qos; 3] = [Qos::Guaranteed, Qos::Burstable, Qos::BestEffort];

static OPERATION_DURATION: LazyLock<HistogramVec> = LazyLock::new(|| {
    let help = "Seconds to create, update or destroy a cgroup.";
    skiff_metrics::histograms(
        "kubelet_cgroup_manager_duration_seconds",
        help,
        DEFAULT_BUCKETS,
        &["operation_type"],
    )
});

/// The node's `kubepods` cgroup and all below it.
#[derive(Debug)]
pub struct Cgroups {
    layout: Layout,
    kubepods: CgroupName,
    systemd: Option<Systemd>,
}

impl Cgroups {
    /// Finds the mounted hierarchies; changes nothing. `root` is `--cgroup-root`.
    pub fn detect(driver: Driver, root: &str) -> Result<Self, Error> {
        let mounts = mountinfo::read().map_err(Error::io("read", mountinfo::PATH))?;
        let layout = Layout::detect(&mounts, hierarchy::MOUNT_POINT.as_ref())?;
        let systemd = (driver == Driver::Systemd).then(|| Systemd::new("busctl".into()));
        Self::new(layout, systemd, root)
    }

    fn new(layout: Layout, systemd: Option<Systemd>, root: &str) -> Result<Self, Error> {
        Ok(Self { layout, kubepods: CgroupName::parse_root(root)?.child("kubepods"), systemd })
    }

    /// Whether the controllers are in the unified hierarchy. The hybrid layout counts as v1.
    pub fn is_v2(&self) -> bool {
        self.layout.is_v2()
    }

    /// The driver that this was made for.
    pub fn driver(&self) -> Driver {
        if self.systemd.is_some() { Driver::Systemd } else { Driver::Cgroupfs }
    }

    /// Creates `kubepods`, limited to the node's allocatable, and its QoS groups.
    pub fn set_up(&self, allocatable: &Limits) -> Result<(), Error> {
        self.ensure(&self.kubepods, allocatable, UnlistedHugePages::Keep)?;
        // After a restart, running pods keep their shares until the kubelet has counted them again.
        if !self.memory_dir(&self.qos_name(Qos::Burstable)).exists() {
            self.set_qos_shares(Qos::Burstable, shares(0))?;
        }
        self.set_qos_shares(Qos::BestEffort, shares(0))
    }

    /// Gives the Burstable group the shares of its pods' summed CPU requests.
    pub fn set_burstable_shares(&self, shares: u64) -> Result<(), Error> {
        self.set_qos_shares(Qos::Burstable, shares)
    }

    /// CRI's `cgroup_parent` for a pod.
    pub fn pod_parent(&self, qos: Qos, uid: &str) -> String {
        format!("/{}", self.path(&self.qos_name(qos).pod(uid)).display())
    }

    /// Creates a pod's cgroup, or updates its limits. It gets no huge pages of sizes that are not listed.
    pub fn ensure_pod(&self, qos: Qos, uid: &str, limits: &Limits) -> Result<(), Error> {
        self.ensure(&self.qos_name(qos).pod(uid), limits, UnlistedHugePages::Deny)
    }

    /// A pod's limits as the kernel has them: memory in whole pages, and on v2 shares in steps of about 26.
    pub fn pod_limits(&self, qos: Qos, uid: &str) -> Result<Limits, Error> {
        limits::read(&self.layout, &self.path(&self.qos_name(qos).pod(uid)))
    }

    /// Kills what is left in a pod's cgroup and removes it from every hierarchy. Succeeds if there is none.
    pub fn remove_pod(&self, uid: &str) -> Result<(), Error> {
        let _timer = OPERATION_DURATION.with_label_values(&["destroy"]).start_timer();
        for qos in QOS_CLASSES {
            let name = self.qos_name(qos).pod(uid);
            let dirs: Vec<_> = self.layout.all_dirs(&self.path(&name)).filter(|dir| dir.is_dir()).collect();
            if let Some(systemd) = &self.systemd {
                systemd.forget(&name);
                if !dirs.is_empty() {
                    systemd.stop(&name)?;
                }
            }
            remove::kill_and_remove(&dirs)?;
        }
        Ok(())
    }

    /// The UIDs of the pods that have a cgroup in any hierarchy, sorted.
    pub fn pod_uids(&self) -> Result<Vec<String>, Error> {
        let mut uids = BTreeSet::new();
        for qos in QOS_CLASSES {
            let parent = self.qos_name(qos);
            for dir in self.layout.all_dirs(&self.path(&parent)) {
                let children = files::children(&dir)?;
                let names = children.iter().filter_map(|child| child.file_name()?.to_str());
                uids.extend(names.filter_map(|name| parent.pod_uid(name, self.driver())));
            }
        }
        Ok(uids.into_iter().collect())
    }

    /// What the whole node uses: the root cgroup, which in a container is the container.
    pub fn node_usage(&self) -> Result<Usage, Error> {
        usage::read(&self.layout, "".as_ref())
    }

    /// What all pods use together.
    pub fn pods_usage(&self) -> Result<Usage, Error> {
        usage::read(&self.layout, &self.path(&self.kubepods))
    }

    /// What one pod uses.
    pub fn pod_usage(&self, qos: Qos, uid: &str) -> Result<Usage, Error> {
        usage::read(&self.layout, &self.path(&self.qos_name(qos).pod(uid)))
    }

    /// The bytes of swap that the cgroup at a [`Cgroups::pod_parent`] uses, and its children by name; `None` on v1.
    pub fn swap_usage(&self, pod_parent: &str) -> Option<(u64, Vec<(String, u64)>)> {
        let dir = self.layout.memory_dir(pod_parent.trim_start_matches('/').as_ref());
        let used = |dir: &PathBuf| files::number(&dir.join("memory.swap.current")).ok();
        let named = |child: &PathBuf| Some((child.file_name()?.to_str()?.to_owned(), used(child)?));
        Some((used(&dir)?, files::children(&dir).ok()?.iter().filter_map(named).collect()))
    }

    /// Whether the kernel has CFS bandwidth control. It is known after [`Cgroups::set_up`].
    pub fn has_cpu_quota(&self) -> bool {
        let file = if self.is_v2() { "cpu.max" } else { "cpu.cfs_quota_us" };
        self.layout.cpu_dir(&self.path(&self.kubepods)).join(file).exists()
    }

    /// Whether a container's swap can be limited.
    pub fn has_swap_accounting(&self) -> bool {
        let root = self.layout.memory_dir("".as_ref());
        if !self.is_v2() {
            return root.join("memory.memsw.limit_in_bytes").exists();
        }
        // The machine's root cgroup has no limits.
        let children = files::children(&root).unwrap_or_default();
        children.iter().chain([&root]).any(|dir| dir.join("memory.swap.max").exists())
    }

    fn qos_name(&self, qos: Qos) -> CgroupName {
        match qos {
            Qos::Guaranteed => self.kubepods.clone(),
            Qos::Burstable => self.kubepods.child("burstable"),
            Qos::BestEffort => self.kubepods.child("besteffort"),
        }
    }

    fn path(&self, name: &CgroupName) -> PathBuf {
        name.path(self.driver())
    }

    fn memory_dir(&self, name: &CgroupName) -> PathBuf {
        self.layout.memory_dir(&self.path(name))
    }

    fn set_qos_shares(&self, qos: Qos, shares: u64) -> Result<(), Error> {
        let limits = Limits { cpu_shares: Some(shares), ..Limits::default() };
        self.ensure(&self.qos_name(qos), &limits, UnlistedHugePages::Keep)
    }

    fn ensure(&self, name: &CgroupName, limits: &Limits, unlisted: UnlistedHugePages) -> Result<(), Error> {
        let operation = if self.memory_dir(name).exists() { "update" } else { "create" };
        let _timer = OPERATION_DURATION.with_label_values(&[operation]).start_timer();
        let rounded = self.systemd.as_ref().map(|_| systemd::rounded(limits));
        let limits = rounded.as_ref().unwrap_or(limits);
        if let Some(systemd) = &self.systemd {
            systemd.ensure(name, limits, self.is_v2(), &self.memory_dir(name))?;
        }
        // With systemd too: it knows neither hugetlb nor v1's cpuset.
        let path = self.path(name);
        self.layout.create(&path, self.driver())?;
        limits::write(&self.layout, &path, limits, unlisted)
    }
}
