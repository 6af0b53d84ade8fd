//! What the kubelet sets on its host. None of it is fatal, and all of it blocks.
//!
//! Upstream: `setupKernelTunables` of `pkg/kubelet/cm`, and `MakeRShared` of `pkg/volume/util/hostutil`.

use std::path::Path;
use std::{fs, io};

use rustix::mount::{MountPropagationFlags, mount_change};
use skiff_cgroups::mountinfo;

/// The sysctls that the kubelet sets, or with `protectKernelDefaults` requires.
pub const KERNEL_TUNABLES: [(&str, &str); 6] = [
    ("vm.overcommit_memory", "1"),
    ("vm.panic_on_oom", "0"),
    ("kernel.panic", "10"),
    ("kernel.panic_on_oops", "1"),
    ("kernel.keys.root_maxkeys", "1000000"),
    ("kernel.keys.root_maxbytes", "25000000"),
];
/// The kernel's `PROC_PID_INIT_INO`.
const INITIAL_PID_NAMESPACE: &str = "pid:[4026531836]";

pub(crate) fn set_up(root_dir: &Path) {
    // The OOM killer is to take pods first. Not every host lets a process lower its score.
    let _ = fs::write("/proc/self/oom_score_adj", "-999");
    set_kernel_tunables(Path::new("/proc"));
    for dir in [root_dir, &root_dir.join("pods")] {
        if let Err(error) = make_shared(dir) {
            tracing::warn!(dir = %dir.display(), %error, "failed to make the mount shared, which CSI drivers need");
        }
    }
}

/// They have no namespace, so a node in a container leaves them to the machine's owner.
fn set_kernel_tunables(proc: &Path) {
    let namespace = |link: &str| fs::read_link(proc.join(link)).ok();
    if namespace("self/ns/pid") != Some(INITIAL_PID_NAMESPACE.into())
        || namespace("self/ns/net") != namespace("1/ns/net")
    {
        return tracing::debug!("running in a container; not setting kernel tunables");
    }
    for (name, value) in KERNEL_TUNABLES {
        let file = proc.join("sys").join(name.replace('.', "/"));
        if fs::read_to_string(&file).is_ok_and(|found| found.trim() != value) {
            match fs::write(&file, value) {
                Ok(()) => tracing::info!("set sysctl {name} to {value}"),
                Err(error) => tracing::warn!(%error, "failed to set sysctl {name} to {value}"),
            }
        }
    }
}

/// Changes the mount that holds the directory, as systemd does at boot. Upstream binds the directory onto itself,
/// which would hide the volumes of pods that already run.
fn make_shared(dir: &Path) -> io::Result<()> {
    let (dir, mounts) = (dir.canonicalize()?, mountinfo::read()?);
    let holder = dir.ancestors().find(|above| mounts.iter().any(|mount| mount.mount_point == *above));
    Ok(mount_change(holder.ok_or(io::ErrorKind::NotFound)?, MountPropagationFlags::SHARED)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tunables_are_set_only_outside_of_a_container() {
        for (pid, net, expected) in [
            (INITIAL_PID_NAMESPACE, "net:[1]", "10"),
            (INITIAL_PID_NAMESPACE, "net:[2]", "0\n"),
            ("pid:[7]", "net:[1]", "0\n"),
        ] {
            let proc = tempfile::tempdir().unwrap();
            let path = |name: &str| proc.path().join(name);
            for dir in ["self/ns", "1/ns", "sys/kernel"] {
                fs::create_dir_all(path(dir)).unwrap();
            }
            for (link, target) in [("self/ns/pid", pid), ("self/ns/net", net), ("1/ns/net", "net:[1]")] {
                std::os::unix::fs::symlink(target, path(link)).unwrap();
            }
            fs::write(path("sys/kernel/panic"), "0\n").unwrap();
            set_kernel_tunables(proc.path());
            assert_eq!(fs::read_to_string(path("sys/kernel/panic")).unwrap(), expected, "{pid} {net}");
        }
    }
}
