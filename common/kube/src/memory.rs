//! The memory that this process has, from which its budgets are derived.
//!
//! Upstream has no counterpart; Go programs use `GOMEMLIMIT`.

use std::fs::read_to_string;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// How long a reading is reused. A limit can change at any time, as by `systemctl set-property`.
const MAX_AGE: Duration = Duration::from_secs(1);
/// Assumed where `/proc` cannot be read.
const FALLBACK_BYTES: u64 = 2 << 30;

/// The memory of this process in bytes: the lowest limit of its cgroup and of that cgroup's ancestors, and at most
/// the host's memory. It follows a changed limit within a second, and is cheap enough to call for each use.
pub fn limit() -> u64 {
    static MOUNT: LazyLock<Option<Mount>> =
        LazyLock::new(|| Mount::find(&String::from_utf8_lossy(&std::fs::read("/proc/self/mountinfo").ok()?)));
    static LAST: Mutex<Option<(Instant, u64)>> = Mutex::new(None);
    let last = *LAST.lock();
    if let Some((_, bytes)) = last.filter(|(read_at, _)| read_at.elapsed() < MAX_AGE) {
        return bytes;
    }
    let host = field(Path::new("/proc/meminfo"), "MemTotal:").map(|kib| kib.saturating_mul(1024));
    let cgroup = MOUNT.as_ref().and_then(|mount| mount.limit(&read_to_string("/proc/self/cgroup").ok()?));
    // A process that is out of file descriptors keeps its last reading.
    let host = host.or(last.map(|(_, bytes)| bytes)).unwrap_or(FALLBACK_BYTES);
    let bytes = host.min(cgroup.unwrap_or(u64::MAX));
    *LAST.lock() = Some((Instant::now(), bytes));
    bytes
}

/// A budget in bytes: [`limit`] divided by `divisor`, but from `min` to `max`.
pub fn budget(divisor: u64, min: usize, max: usize) -> usize {
    usize::try_from(limit() / divisor.max(1)).unwrap_or(usize::MAX).min(max).max(min)
}

/// The number after `name` in a file of such lines.
fn field(file: &Path, name: &str) -> Option<u64> {
    let text = read_to_string(file).ok()?;
    text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok())
}

/// The mount of the cgroup hierarchy that has the memory controller.
struct Mount {
    is_v1: bool,
    /// The cgroup that is at the mount point.
    root: PathBuf,
    point: PathBuf,
}

impl Mount {
    fn find(mountinfo: &str) -> Option<Mount> {
        let mounts = mountinfo.lines().filter_map(|line| {
            let (mount, filesystem) = line.split_once(" - ")?;
            let (mut mount, mut filesystem) = (mount.split(' '), filesystem.split(' '));
            let is_v1 = match filesystem.next()? {
                "cgroup2" => false,
                "cgroup" if has_memory(filesystem.nth(1)?) => true,
                _ => return None,
            };
            Some(Mount { is_v1, root: mount.nth(3)?.into(), point: mount.next()?.into() })
        });
        // On a hybrid host v1 has the controller. Of equal mounts, the last hides the others.
        mounts.max_by_key(|mount| (mount.is_v1, mount.point.starts_with("/sys/fs/cgroup")))
    }

    /// The limit of the process with this `/proc/PID/cgroup`.
    fn limit(&self, cgroups: &str) -> Option<u64> {
        let own = cgroups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            let matches = if self.is_v1 { has_memory(controllers) } else { controllers.is_empty() };
            matches.then_some(Path::new(path))
        })?;
        let own = own.strip_prefix(&self.root).unwrap_or(Path::new(""));
        if self.is_v1 {
            return field(&self.point.join(own).join("memory.stat"), "hierarchical_memory_limit");
        }
        // Above `memory.high` a process is throttled until it all but stops.
        let files = |cgroup| ["memory.max", "memory.high"].map(|file| self.point.join(cgroup).join(file));
        own.ancestors().flat_map(files).filter_map(|file| field(&file, "")).min()
    }
}

fn has_memory(controllers: &str) -> bool {
    controllers.split(',').any(|controller| controller == "memory")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_above_the_process_counts() {
        let dir = std::env::temp_dir().join(format!("skiff-memory-{}", std::process::id()));
        for (file, text) in [
            ("v2/system.slice/memory.max", "900\n"),
            ("v2/system.slice/a/memory.max", "max\n"),
            ("v2/system.slice/b/memory.high", "700\n"),
            ("v1/init/memory.stat", "cache 1\nhierarchical_memory_limit 500\n"),
        ] {
            std::fs::create_dir_all(dir.join(file).parent().unwrap()).unwrap();
            std::fs::write(dir.join(file), text).unwrap();
        }
        let v2 = format!("4 3 0:4 / {}/v2 rw shared:9 - cgroup2 cgroup2 rw\n", dir.display());
        let hybrid = format!("5 3 0:5 /docker/x {}/v1 rw - cgroup cgroup rw,memory\n{v2}", dir.display());
        let limits = [
            (&v2, "0::/system.slice/a\n"),
            (&v2, "0::/system.slice/b\n"),
            (&v2, "0::/\n"),
            (&hybrid, "5:cpu:/\n4:memory:/docker/x/init\n0::/system.slice/a\n"),
        ]
        .map(|(mountinfo, cgroups)| Mount::find(mountinfo).unwrap().limit(cgroups));
        std::fs::remove_dir_all(dir).unwrap();
        assert_eq!(limits, [Some(900), Some(700), None, Some(500)]);
    }
}
