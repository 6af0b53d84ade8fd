//! What this host allows containerd to do.

use std::ffi::CString;
use std::fs;
use std::os::fd::AsRawFd;
use std::path::Path;

use rustix::io::Errno;
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use rustix::thread::{CapabilitySet, capabilities};
use tracing::warn;

use crate::{Config, Error, find_program};

const OVERLAYFS: &str = "overlayfs";
/// The snapshotters that K3s builds into containerd, with the program and the socket of each one's own daemon.
const REMOTE_SNAPSHOTTERS: [(&str, &str, &str); 3] = [
    ("stargz", "containerd-stargz-grpc", "/run/containerd-stargz-grpc/containerd-stargz-grpc.sock"),
    ("fuse-overlayfs", "containerd-fuse-overlayfs-grpc", "/run/containerd-fuse-overlayfs.sock"),
    ("nix", "nix-snapshotter", "/run/nix-snapshotter/nix-snapshotter.sock"),
];

#[derive(Debug)]
pub(crate) struct Host {
    pub(crate) snapshotter: String,
    pub(crate) systemd_cgroup: bool,
    pub(crate) in_user_namespace: bool,
    /// Negative OOM scores are not allowed; a sandbox that asks for one would not start.
    pub(crate) restrict_oom_score_adj: bool,
    pub(crate) disable_apparmor: bool,
}

impl Host {
    /// Blocks.
    pub(crate) fn detect(config: &Config) -> Result<Host, Error> {
        let in_user_namespace = fs::read_to_string("/proc/self/uid_map")
            .is_ok_and(|map| !map.split_whitespace().eq(["0", "0", "4294967295"]));
        let may_lower_oom_score =
            capabilities(None).is_ok_and(|own| own.effective.contains(CapabilitySet::SYS_RESOURCE));
        let runs_systemd_on_v2 = Path::new("/run/systemd/system").is_dir()
            && Path::new("/sys/fs/cgroup/cgroup.controllers").exists();
        Ok(Host {
            snapshotter: snapshotter(config, config.snapshotter.as_deref())?,
            in_user_namespace,
            systemd_cgroup: config.systemd_cgroup.unwrap_or(runs_systemd_on_v2 && !in_user_namespace),
            restrict_oom_score_adj: in_user_namespace || !may_lower_oom_score,
            disable_apparmor: in_user_namespace || find_program("apparmor_parser").is_none(),
        })
    }

    /// The program and the socket of the snapshotter, if it is a daemon.
    pub(crate) fn remote_snapshotter(&self) -> Option<(&'static str, &'static str)> {
        let found = REMOTE_SNAPSHOTTERS.into_iter().find(|(name, ..)| *name == self.snapshotter);
        found.map(|(_, program, socket)| (program, socket))
    }

    /// Takes the default snapshotter in place of one whose daemon is not installed. Blocks.
    pub(crate) fn replace_missing_snapshotter(&mut self, config: &Config) -> Result<(), Error> {
        if let Some((program, socket)) = self.remote_snapshotter()
            && !Path::new(socket).exists()
            && find_program(program).is_none()
        {
            let asked = std::mem::replace(&mut self.snapshotter, snapshotter(config, None)?);
            warn!("--snapshotter {asked} needs {program} to serve {socket}; using {}", self.snapshotter);
        }
        Ok(())
    }
}

fn snapshotter(config: &Config, asked: Option<&str>) -> Result<String, Error> {
    let asked = asked.filter(|name| !name.is_empty());
    if let Some(other) = asked.filter(|name| *name != OVERLAYFS) {
        return Ok(other.to_owned());
    }
    let dir = config.root_dir();
    match try_overlayfs(&dir.join("overlayfs-check")) {
        // A full disk says nothing about overlayfs, and the node must come up to free it.
        Ok(()) | Err(Errno::NOSPC | Errno::DQUOT) => Ok(OVERLAYFS.to_owned()),
        // The kernel has no overlayfs, or this filesystem cannot be its upper layer.
        Err(Errno::NODEV | Errno::INVAL) if asked.is_none() => {
            warn!(
                "overlayfs does not work in {}: using the native snapshotter, which copies an image for each container",
                dir.display()
            );
            Ok("native".to_owned())
        }
        Err(errno) => Err(Error::Overlayfs { dir, source: errno.into() }),
    }
}

/// Mounts an overlay with two lower layers in a scratch directory.
fn try_overlayfs(dir: &Path) -> Result<(), Errno> {
    let merged = dir.join("merged");
    let clean_up = || {
        let _ = unmount(&merged, UnmountFlags::DETACH);
        let _ = fs::remove_dir_all(dir);
    };
    let attempt = || {
        let errno = |error: std::io::Error| Errno::from_io_error(&error).unwrap_or(Errno::IO);
        for name in ["lower1", "lower2", "upper", "work", "merged"] {
            fs::create_dir_all(dir.join(name)).map_err(errno)?;
        }
        // By descriptor, since commas and colons in a path would be read as separators.
        let handle = fs::File::open(dir).map_err(errno)?;
        let at = format!("/proc/self/fd/{}", handle.as_raw_fd());
        let options = format!("lowerdir={at}/lower2:{at}/lower1,upperdir={at}/upper,workdir={at}/work");
        let options = CString::new(options).map_err(|_| Errno::INVAL)?;
        mount("overlay", &merged, "overlay", MountFlags::empty(), options.as_c_str())
    };
    clean_up();
    let result = attempt();
    clean_up();
    result
}
