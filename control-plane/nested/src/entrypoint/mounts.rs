//! Makes a privileged container look like a machine to the kubelet: shared mounts, and cgroups whose root is the
//! container's own. Without that the inner kubelet would manage the host's `kubepods`. Upstream: kind's entrypoint.

use std::ffi::CString;
use std::fs;
use std::path::Path;

use rustix::mount::{MountFlags, MountPropagationFlags, UnmountFlags, mount, mount_change, unmount};
use rustix::thread::UnshareFlags;

use crate::Error;

const CGROUP_ROOT: &str = "/sys/fs/cgroup";

/// A cgroup hierarchy that is mounted.
#[derive(Debug, PartialEq, Eq)]
struct Hierarchy<'a> {
    path: &'a str,
    file_system: &'a str,
    /// Its controllers, and its name.
    options: String,
}

pub(super) fn prepare() -> Result<(), Error> {
    let mountinfo =
        fs::read_to_string("/proc/self/mountinfo").map_err(Error::file("/proc/self/mountinfo"))?;
    // Only unsharing file descriptors is unsound, which is why the function is deprecated.
    #[allow(deprecated)]
    rustix::thread::unshare(UnshareFlags::NEWCGROUP).map_err(Error::system("create a cgroup namespace"))?;
    mount_change(CGROUP_ROOT, MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)
        .map_err(Error::system("make the cgroup mounts private"))?;
    for Hierarchy { path, file_system, options } in hierarchies(&mountinfo) {
        let options = CString::new(options).map_err(Error::system(format!("read the options of {path}")))?;
        let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
        unmount(path, UnmountFlags::DETACH)
            .and_then(|()| mount(file_system, path, file_system, flags, options.as_c_str()))
            .map_err(Error::system(format!("mount {path} again")))?;
    }
    delegate(Path::new(CGROUP_ROOT))?;
    mount_change("/", MountPropagationFlags::SHARED | MountPropagationFlags::REC)
        .map_err(Error::system("make the mounts shared"))
}

fn hierarchies(mountinfo: &str) -> Vec<Hierarchy<'_>> {
    let mut found: Vec<Hierarchy<'_>> = Vec::new();
    for (mount, source) in mountinfo.lines().filter_map(|line| line.split_once(" - ")) {
        let source: Vec<&str> = source.split(' ').collect();
        let (Some(path), &[file_system @ ("cgroup" | "cgroup2"), _, options]) =
            (mount.split(' ').nth(4), &source[..])
        else {
            continue;
        };
        if Path::new(path).starts_with(CGROUP_ROOT) && found.iter().all(|known| known.path != path) {
            // The others hold for the whole machine, and only its first cgroup namespace may set them.
            let is_kept = |option: &&str| {
                file_system == "cgroup"
                    && !matches!(*option, "ro" | "rw")
                    && !option.starts_with("release_agent=")
            };
            let options = options.split(',').filter(is_kept).collect::<Vec<_>>().join(",");
            found.push(Hierarchy { path, file_system, options });
        }
    }
    found
}

/// On cgroup v2 a cgroup has either processes or controllers for its children.
fn delegate(root: &Path) -> Result<(), Error> {
    let Ok(controllers) = fs::read_to_string(root.join("cgroup.controllers")) else { return Ok(()) };
    let write = |path: &Path, text: &str| fs::write(path, text).map_err(Error::file(path));
    let init = root.join("init");
    fs::create_dir_all(&init).map_err(Error::file(&init))?;
    write(&init.join("cgroup.procs"), "0")?;
    let enabled: Vec<String> = controllers.split_whitespace().map(|name| format!("+{name}")).collect();
    write(&root.join("cgroup.subtree_control"), &enabled.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_hierarchy_is_found_once_with_its_controllers() {
        let mountinfo = "\
            1 0 0:1 / /sys/fs/cgroup rw - tmpfs tmpfs rw\n\
            2 1 0:2 /a /sys/fs/cgroup/cpu,cpuacct rw master:3 - cgroup cgroup rw,cpu,cpuacct\n\
            3 1 0:3 /a /sys/fs/cgroup/systemd rw - cgroup cgroup rw,release_agent=/x,name=systemd\n\
            4 1 0:4 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw,nsdelegate\n\
            5 4 0:4 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw,nsdelegate\n\
            6 0 0:4 / /mnt rw - cgroup2 cgroup2 rw\n";
        let found = hierarchies(mountinfo);
        let found: Vec<_> = found.iter().map(|found| (&found.path[14..], found.options.as_str())).collect();
        assert_eq!(found, [("/cpu,cpuacct", "cpu,cpuacct"), ("/systemd", "name=systemd"), ("/unified", "")]);
    }
}
