//! A host that is held to some memory, and what its cgroup reports.

use std::fs::{self, File};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use rustix::event::{EventfdFlags, eventfd};
use skiff_testbed::{Host, runtime_bin};
use tempfile::TempDir;

const MIB: f64 = (1 << 20) as f64;
/// Programs of the runtime's folder that no node runs.
const CLIENTS: [&str; 2] = ["kubectl", "ctr"];

/// `confine.sh` with copies of the node's programs, whose page cache no other process shares.
pub(super) struct Launcher(TempDir);

impl Launcher {
    pub(super) fn new(skiff: &Path, memory_mib: u32) -> Launcher {
        let base = std::env::var_os("SKIFF_TEST_DIR").map_or_else(std::env::temp_dir, PathBuf::from);
        let write = || -> std::io::Result<Launcher> {
            let launcher = Launcher(tempfile::Builder::new().prefix("skiff-churn-").tempdir_in(&base)?);
            let bin = launcher.0.path().join("bin");
            fs::create_dir(&bin)?;
            fs::copy(skiff, bin.join("skiff"))?;
            for entry in fs::read_dir(runtime_bin())? {
                let entry = entry?;
                if !CLIENTS.iter().any(|client| entry.file_name() == *client) {
                    fs::copy(entry.path(), bin.join(entry.file_name()))?;
                }
            }
            fs::write(launcher.0.path().join("limit"), (u64::from(memory_mib) << 20).to_string())?;
            fs::write(launcher.path(), include_str!("confine.sh"))?;
            fs::set_permissions(launcher.path(), fs::Permissions::from_mode(0o755))?;
            Ok(launcher)
        };
        write().unwrap_or_else(|error| {
            panic!("cannot copy {} and the runtime to {}: {error}", skiff.display(), base.display())
        })
    }

    /// What to run in place of the skiff binary.
    pub(super) fn path(&self) -> PathBuf {
        self.0.path().join("confine.sh")
    }
}

/// What a cgroup and all below it use.
#[derive(Clone, Copy)]
pub(super) struct Usage {
    /// With the page cache and the kernel's memory.
    pub(super) total_mib: f64,
    /// Without inactive file pages; eviction goes by this.
    pub(super) working_set_mib: f64,
    pub(super) anonymous_mib: f64,
    /// Since the start. They come fast when the limit pushes the programs' own pages out.
    pub(super) major_faults: u64,
}

/// The memory cgroup of a host.
pub(super) struct Cgroup {
    dir: PathBuf,
    /// On v1, where a kill is counted only in its victim's cgroup, which may be gone a moment later: the eventfd
    /// of OOM notifications, and the count so far.
    v1_ooms: Option<(OwnedFd, u64)>,
}

impl Cgroup {
    pub(super) fn of(host: &Host) -> Cgroup {
        let dir = host.cgroups().into_iter().find(|dir| dir.join("memory.stat").exists());
        let mut cgroup = Cgroup { dir: dir.expect("the host's memory cgroup"), v1_ooms: None };
        if let Ok(control) = File::open(cgroup.dir.join("memory.oom_control")) {
            let events = eventfd(0, EventfdFlags::NONBLOCK | EventfdFlags::CLOEXEC).expect("an eventfd");
            let request = format!("{} {}", events.as_raw_fd(), control.as_raw_fd());
            fs::write(cgroup.dir.join("cgroup.event_control"), request).expect("OOM notifications");
            cgroup.v1_ooms = Some((events, cgroup.field("memory.oom_control", "oom_kill")));
        }
        cgroup
    }

    pub(super) fn version(&self) -> u8 {
        if self.v1_ooms.is_some() { 1 } else { 2 }
    }

    /// The number after a key; the empty key stands for a file of one number.
    fn field(&self, file: &str, key: &str) -> u64 {
        let text = fs::read_to_string(self.dir.join(file)).unwrap_or_else(|error| panic!("{file}: {error}"));
        let mut fields = text.lines().map(|line| line.split_once(' ').unwrap_or(("", line)));
        let value = fields.find(|(name, _)| *name == key).and_then(|(_, value)| value.parse().ok());
        value.unwrap_or_else(|| panic!("no {key} in {file}"))
    }

    pub(super) fn usage(&self) -> Usage {
        let (file, keys) = match self.version() {
            1 => ("memory.usage_in_bytes", ["total_inactive_file", "total_rss", "total_pgmajfault"]),
            _ => ("memory.current", ["inactive_file", "anon", "pgmajfault"]),
        };
        let total = self.field(file, "");
        let [inactive, anonymous, major_faults] = keys.map(|key| self.field("memory.stat", key));
        Usage {
            total_mib: total as f64 / MIB,
            working_set_mib: total.saturating_sub(inactive) as f64 / MIB,
            anonymous_mib: anonymous as f64 / MIB,
            major_faults,
        }
    }

    /// Since the host's start.
    pub(super) fn oom_kills(&mut self) -> u64 {
        let Some((events, count)) = &mut self.v1_ooms else { return self.field("memory.events", "oom_kill") };
        let mut new = [0; 8];
        if rustix::io::read(&*events, &mut new).is_ok() {
            *count += u64::from_ne_bytes(new);
        }
        *count
    }

    /// Panics unless Skiff, containerd, the shims and the pods' web servers are all in it.
    pub(super) fn assert_holds_the_node(&self, host: &Host) {
        let name = host.cgroup_root();
        let programs = ["skiff", "containerd", "containerd-shim-runc-v2", "traefik", "httpd"];
        for program in programs {
            let processes = host.processes().into_iter().filter(|process| process.program() == program);
            // Some have ended meanwhile.
            let cgroups: Vec<_> = processes
                .filter_map(|process| host.read(&format!("/proc/{}/cgroup", process.pid)).ok())
                .collect();
            assert!(!cgroups.is_empty(), "no {program} runs");
            let controller = if self.version() == 1 { ":memory:" } else { "0::" };
            for lines in cgroups {
                let is_inside = lines.lines().any(|line| line.contains(controller) && line.contains(&name));
                assert!(is_inside, "{program} is outside {name}:\n{lines}");
            }
        }
    }
}
