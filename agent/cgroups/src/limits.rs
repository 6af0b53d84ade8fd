//! Resource limits and their files. Upstream: `ResourceConfig` and helpers_linux.go in pkg/kubelet/cm.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::hierarchy::Layout;
use crate::{Error, files};

/// The CFS period in microseconds.
pub const QUOTA_PERIOD: i64 = 100_000;
const MIN_QUOTA: i64 = 1000;
const MIN_SHARES: u64 = 2;
const MAX_SHARES: u64 = 262_144;
const DEFAULT_SHARES: u64 = 1024;
const MAX_WEIGHT: u64 = 10_000;
const DEFAULT_WEIGHT: u64 = 100;
/// The kernel's PID_MAX_LIMIT. It refuses a higher `pids.max`.
const MAX_PIDS: i64 = if usize::BITS > 32 { 4 << 20 } else { 32 << 10 };

/// The limits of a cgroup. `None` is unlimited, as is a quota, memory or PID limit that is not positive.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Limits {
    /// The weight against sibling cgroups: see [`shares`].
    pub cpu_shares: Option<u64>,
    /// Microseconds of CPU in each [`QUOTA_PERIOD`]: see [`quota`].
    pub cpu_quota: Option<i64>,
    /// Bytes of memory.
    pub memory: Option<i64>,
    /// Processes and threads.
    pub pids: Option<i64>,
    /// Bytes of huge pages, by page size in bytes.
    pub hugepages: BTreeMap<u64, i64>,
}

/// The CPU shares for a request.
pub fn shares(millicores: i64) -> u64 {
    (millicores.max(0).unsigned_abs().saturating_mul(DEFAULT_SHARES) / 1000).clamp(MIN_SHARES, MAX_SHARES)
}

/// The CFS quota for a limit; 0, which CRI takes as unlimited, for none.
pub fn quota(millicores: i64) -> i64 {
    if millicores <= 0 { 0 } else { millicores.saturating_mul(QUOTA_PERIOD / 1000).max(MIN_QUOTA) }
}

impl Limits {
    /// The value of v1's `cpu.shares`.
    pub(crate) fn v1_shares(&self) -> u64 {
        self.cpu_shares.unwrap_or(DEFAULT_SHARES).clamp(MIN_SHARES, MAX_SHARES)
    }

    /// The value of v2's `cpu.weight`. The kubelet's conversion is linear, unlike runc's for containers.
    pub(crate) fn v2_weight(&self) -> u64 {
        match self.cpu_shares {
            Some(_) => 1 + (self.v1_shares() - MIN_SHARES) * (MAX_WEIGHT - 1) / (MAX_SHARES - MIN_SHARES),
            None => DEFAULT_WEIGHT,
        }
    }
}

/// The fewest shares that have this weight, so that writing what was read changes nothing.
fn weight_to_shares(weight: u64) -> u64 {
    MIN_SHARES + ((weight.clamp(1, MAX_WEIGHT) - 1) * (MAX_SHARES - MIN_SHARES)).div_ceil(MAX_WEIGHT - 1)
}

pub(crate) fn positive(limit: Option<i64>) -> Option<u64> {
    limit.filter(|limit| *limit > 0).map(i64::unsigned_abs)
}

/// What becomes of the page sizes that [`Limits::hugepages`] does not list.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum UnlistedHugePages {
    Keep,
    Deny,
}

pub(crate) fn write(
    layout: &Layout,
    path: &Path,
    limits: &Limits,
    unlisted: UnlistedHugePages,
) -> Result<(), Error> {
    let text = |limit, unlimited: &str| positive(limit).map_or(unlimited.to_owned(), |n| n.to_string());
    // A kernel without CFS bandwidth control serves pods that have no CPU limit.
    let write_quota = |file: PathBuf, value: &str| match files::write(&file, value) {
        Err(error) if error.is_not_found() && positive(limits.cpu_quota).is_none() => Ok(()),
        result => result,
    };
    let (cpu, memory) = (layout.cpu_dir(path), layout.memory_dir(path));
    if layout.is_v2() {
        files::write(&cpu.join("cpu.weight"), &limits.v2_weight().to_string())?;
        write_quota(cpu.join("cpu.max"), &format!("{} {QUOTA_PERIOD}", text(limits.cpu_quota, "max")))?;
        files::write(&memory.join("memory.max"), &text(limits.memory, "max"))?;
    } else {
        files::write(&cpu.join("cpu.shares"), &limits.v1_shares().to_string())?;
        write_quota(cpu.join("cpu.cfs_period_us"), &QUOTA_PERIOD.to_string())?;
        write_quota(cpu.join("cpu.cfs_quota_us"), &text(limits.cpu_quota, "-1"))?;
        files::write(&memory.join("memory.limit_in_bytes"), &text(limits.memory, "-1"))?;
    }
    if let Some(dir) = layout.optional_dir("pids", path) {
        files::write(&dir.join("pids.max"), &text(limits.pids.filter(|pids| *pids <= MAX_PIDS), "max"))?;
    }
    for (page_size, file) in hugetlb_files(layout, path)? {
        match limits.hugepages.get(&page_size) {
            Some(bytes) => files::write(&file, &bytes.max(&0).to_string())?,
            None if unlisted == UnlistedHugePages::Deny => files::write(&file, "0")?,
            None => {}
        }
    }
    Ok(())
}

pub(crate) fn read(layout: &Layout, path: &Path) -> Result<Limits, Error> {
    let (cpu, memory) = (layout.cpu_dir(path), layout.memory_dir(path));
    let (cpu_shares, quota_file, memory_file) = if layout.is_v2() {
        (weight_to_shares(files::number(&cpu.join("cpu.weight"))?), "cpu.max", "memory.max")
    } else {
        (files::number(&cpu.join("cpu.shares"))?, "cpu.cfs_quota_us", "memory.limit_in_bytes")
    };
    let cpu_quota = match read_limit(&cpu.join(quota_file)) {
        Err(error) if error.is_not_found() => None,
        result => result?,
    };
    let pids = match layout.optional_dir("pids", path) {
        Some(dir) => read_limit(&dir.join("pids.max"))?,
        None => None,
    };
    let mut hugepages = BTreeMap::new();
    for (page_size, file) in hugetlb_files(layout, path)? {
        hugepages.extend(read_limit(&file)?.map(|bytes| (page_size, bytes)));
    }
    let memory = read_limit(&memory.join(memory_file))?;
    Ok(Limits { cpu_shares: Some(cpu_shares), cpu_quota, memory, pids, hugepages })
}

/// The first number in a file, if it is a limit.
fn read_limit(file: &Path) -> Result<Option<i64>, Error> {
    // v1 shows "unlimited" as the most pages that the kernel can count.
    const UNLIMITED: i64 = if usize::BITS > 32 { 1 << 62 } else { 1 << 42 };
    match files::read(file)?.split_whitespace().next().unwrap_or_default() {
        "max" => Ok(None),
        number => Ok(Some(files::parse(number, file)?).filter(|limit| (1..UNLIMITED).contains(limit))),
    }
}

/// The limit file for each page size that the kernel has, such as `hugetlb.2MB.max`.
fn hugetlb_files(layout: &Layout, path: &Path) -> Result<Vec<(u64, PathBuf)>, Error> {
    let Some(dir) = layout.optional_dir("hugetlb", path) else { return Ok(Vec::new()) };
    let suffix = if layout.is_v2() { ".max" } else { ".limit_in_bytes" };
    let page_size = |name: &str| {
        let size = name.strip_prefix("hugetlb.")?.strip_suffix(suffix)?;
        [("KB", 10), ("MB", 20), ("GB", 30)]
            .into_iter()
            .find_map(|(unit, shift)| Some(size.strip_suffix(unit)?.parse::<u64>().ok()? << shift))
    };
    let entries = std::fs::read_dir(&dir).map_err(Error::io("list", &dir))?.map_while(Result::ok);
    Ok(entries.filter_map(|entry| Some((page_size(entry.file_name().to_str()?)?, entry.path()))).collect())
}
