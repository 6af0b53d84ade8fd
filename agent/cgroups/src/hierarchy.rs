//! Which hierarchies are mounted, and how a cgroup is created in them.
//!
//! As in runc, a cgroup's path counts from the mount point. So a hierarchy that is mounted from a sub-root,
//! or in a cgroup namespace, needs no special care.

use std::path::{Path, PathBuf};

use rustix::io::Errno;

use crate::mountinfo::Mount;
use crate::{Driver, Error, files};

pub(crate) const MOUNT_POINT: &str = "/sys/fs/cgroup";

/// The controllers in which we create cgroups. The runtime creates them in the others.
const MANAGED: [&str; 7] = ["cpu", "cpuacct", "cpuset", "memory", "pids", "hugetlb", "io"];

/// Where the processes of a container's root cgroup are moved, as K3s and Docker-in-Docker do.
const LEAF: &str = "init";

/// How often that is tried: a process may fork meanwhile.
const EVACUATION_ATTEMPTS: usize = 10;

#[derive(Debug)]
struct Hierarchy {
    mount_point: PathBuf,
    /// The [`MANAGED`] ones that it has.
    controllers: Vec<&'static str>,
}

/// The mounted hierarchies. Those of cpu and memory are among them.
#[derive(Debug)]
pub(crate) struct Layout {
    v2: bool,
    hierarchies: Vec<Hierarchy>,
    cpu: PathBuf,
    cpu_accounting: PathBuf,
    memory: PathBuf,
}

impl Layout {
    /// Takes the hierarchies that are visible at or below `base`.
    pub(crate) fn detect(mounts: &[Mount], base: &Path) -> Result<Self, Error> {
        let mut visible: Vec<&Mount> = Vec::new();
        for mount in mounts.iter().filter(|mount| mount.mount_point.starts_with(base)) {
            visible.retain(|earlier| !earlier.mount_point.starts_with(&mount.mount_point));
            visible.push(mount);
        }
        visible.retain(|mount| matches!(mount.fs_type.as_str(), "cgroup" | "cgroup2"));
        let v2 = visible.iter().any(|mount| mount.fs_type == "cgroup2" && mount.mount_point == base);
        let hierarchy = |mount_point: &Path, listed: &str| Hierarchy {
            mount_point: mount_point.to_owned(),
            controllers: MANAGED
                .into_iter()
                .filter(|managed| listed.split([',', ' ', '\n']).any(|name| name == *managed))
                .collect(),
        };
        let hierarchies: Vec<_> = if v2 {
            vec![hierarchy(base, &files::read(&base.join("cgroup.controllers"))?)]
        } else {
            visible.iter().map(|mount| hierarchy(&mount.mount_point, &mount.super_options)).collect()
        };
        if hierarchies.is_empty() {
            return Err(Error::NotMounted(base.to_owned()));
        }
        let require = |controller| {
            find(&hierarchies, controller).map(Path::to_owned).ok_or(Error::MissingController(controller))
        };
        let (memory, cpu) = (require("memory")?, require("cpu")?);
        let cpu_accounting = require(if v2 { "cpu" } else { "cpuacct" })?;
        if find(&hierarchies, "pids").is_none() {
            tracing::warn!("the pids cgroup controller is not available; PID limits are not enforced");
        }
        Ok(Self { v2, hierarchies, cpu, cpu_accounting, memory })
    }

    pub(crate) fn is_v2(&self) -> bool {
        self.v2
    }

    pub(crate) fn cpu_dir(&self, path: &Path) -> PathBuf {
        self.cpu.join(path)
    }

    pub(crate) fn cpu_accounting_dir(&self, path: &Path) -> PathBuf {
        self.cpu_accounting.join(path)
    }

    pub(crate) fn memory_dir(&self, path: &Path) -> PathBuf {
        self.memory.join(path)
    }

    /// The directory for a controller that may be missing.
    pub(crate) fn optional_dir(&self, controller: &str, path: &Path) -> Option<PathBuf> {
        Some(find(&self.hierarchies, controller)?.join(path))
    }

    /// The directories in all hierarchies, managed or not.
    pub(crate) fn all_dirs(&self, path: &Path) -> impl Iterator<Item = PathBuf> {
        self.hierarchies.iter().map(move |hierarchy| hierarchy.mount_point.join(path))
    }

    /// Creates a cgroup and its ancestors in the managed hierarchies.
    pub(crate) fn create(&self, path: &Path, driver: Driver) -> Result<(), Error> {
        for hierarchy in self.hierarchies.iter().filter(|hierarchy| !hierarchy.controllers.is_empty()) {
            let mut parent = hierarchy.mount_point.clone();
            for part in path {
                let dir = parent.join(part);
                if self.v2 {
                    // Only a root that is not the machine's has a type.
                    let evacuate = driver == Driver::Cgroupfs
                        && parent == hierarchy.mount_point
                        && parent.join("cgroup.type").exists();
                    enable_controllers(&parent, &hierarchy.controllers, evacuate)?;
                }
                let is_new = files::create(&dir)?;
                if !self.v2 && hierarchy.controllers.contains(&"cpuset") {
                    inherit_cpuset(&parent, &dir)?;
                }
                if !self.v2 && is_new && hierarchy.controllers.contains(&"memory") {
                    // Off by default before Linux 5.11. Refused only where it is on already, or gone.
                    let _ = files::write(&dir.join("memory.use_hierarchy"), "1");
                }
                parent = dir;
            }
        }
        Ok(())
    }
}

fn find<'a>(hierarchies: &'a [Hierarchy], controller: &str) -> Option<&'a Path> {
    let hierarchy = hierarchies.iter().find(|hierarchy| hierarchy.controllers.contains(&controller))?;
    Some(&hierarchy.mount_point)
}

/// A new v1 cpuset has no CPUs and no memory nodes, and takes no process until it gets some.
fn inherit_cpuset(parent: &Path, dir: &Path) -> Result<(), Error> {
    for file in ["cpuset.cpus", "cpuset.mems"] {
        if files::read(&dir.join(file))?.trim().is_empty() {
            files::write(&dir.join(file), files::read(&parent.join(file))?.trim())?;
        }
    }
    Ok(())
}

/// Hands controllers down to the children of a v2 cgroup, which then may hold no process itself.
fn enable_controllers(dir: &Path, controllers: &[&str], evacuate: bool) -> Result<(), Error> {
    let file = dir.join("cgroup.subtree_control");
    let enabled = files::read(&file)?;
    let missing: Vec<_> = controllers
        .iter()
        .filter(|controller| !enabled.split_whitespace().any(|name| name == **controller))
        .map(|controller| format!("+{controller}"))
        .collect();
    if missing.is_empty() {
        return Ok(());
    }
    let mut attempt = 1;
    loop {
        if evacuate {
            move_processes_to_leaf(dir)?;
        }
        match files::write(&file, &missing.join(" ")) {
            Err(error) if evacuate && error.is(Errno::BUSY) && attempt < EVACUATION_ATTEMPTS => attempt += 1,
            result => return result,
        }
    }
}

fn move_processes_to_leaf(dir: &Path) -> Result<(), Error> {
    let leaf = dir.join(LEAF);
    for pid in files::processes(dir)? {
        files::create(&leaf)?;
        match files::write(&leaf.join("cgroup.procs"), &pid.to_string()) {
            Err(error) if !error.is(Errno::SRCH) => return Err(error),
            _ => {}
        }
    }
    Ok(())
}
