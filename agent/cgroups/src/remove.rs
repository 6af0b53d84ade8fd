//! Empties and removes a pod's cgroups. Upstream: `Destroy` in pkg/kubelet/cm/pod_container_manager_linux.go.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use rustix::io::Errno;
use rustix::process::{Pid, Signal, getpid, kill_process};

use crate::{Error, files};

/// How long killed processes get to end. One that hangs in the kernel fails the removal.
const TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Removes `roots`, one cgroup's directories in the hierarchies, with all below them.
pub(crate) fn kill_and_remove(roots: &[PathBuf]) -> Result<(), Error> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let mut dirs = roots.to_vec();
        let mut listed = 0;
        while let Some(dir) = dirs.get(listed) {
            dirs.extend(files::children(dir)?);
            listed += 1;
        }
        let removed = dirs.iter().rev().try_for_each(|dir| match fs::remove_dir(dir) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Error::io("remove", dir)(error)),
            _ => Ok(()),
        });
        match removed {
            Err(error) if error.is(Errno::BUSY) && Instant::now() < deadline => {}
            result => return result,
        }
        dirs.iter().for_each(|dir| kill(dir));
        thread::sleep(RETRY_INTERVAL);
    }
}

/// Failures show in that the cgroup stays busy.
fn kill(dir: &Path) {
    // v2 kills without a race against forks.
    if files::write(&dir.join("cgroup.kill"), "1").is_ok() {
        return;
    }
    let pids = files::processes(dir).unwrap_or_default().into_iter().filter_map(Pid::from_raw);
    for pid in pids.filter(|pid| *pid != getpid()) {
        let _ = kill_process(pid, Signal::KILL);
    }
    // On v1 a frozen process does not die.
    let _ = files::write(&dir.join("freezer.state"), "THAWED");
}
