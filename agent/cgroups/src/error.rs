//! What can go wrong with cgroups.

use std::io;
use std::path::{Path, PathBuf};

/// A failure to find, change or read cgroups.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// No cgroup filesystem is there.
    #[error(
        "no cgroup filesystem is mounted at {path}; mount one (mount -t cgroup2 none {path}), or with OpenRC start \
         the cgroups service",
        path = .0.display()
    )]
    NotMounted(PathBuf),
    /// A controller that pods cannot do without is missing.
    #[error("the {0} cgroup controller is not available; {advice}", advice = advice(.0))]
    MissingController(&'static str),
    /// `--cgroup-root` is no cgroup path.
    #[error("invalid cgroup root {0:?}: want an absolute path of letters, digits, '-', '_' and '.'")]
    InvalidRoot(String),
    /// A file or directory of a cgroup could not be used.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// What was tried.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The kernel's answer.
        source: io::Error,
    },
    /// The kernel refused a value.
    #[error("cannot write {value:?} to {}: {source}", path.display())]
    Write {
        /// The value.
        value: String,
        /// The file.
        path: PathBuf,
        /// The kernel's answer.
        source: io::Error,
    },
    /// A file did not hold the number that it should.
    #[error("unexpected content in {}", .0.display())]
    Malformed(PathBuf),
    /// systemd could not be reached, or refused.
    #[error("systemd: {method} of {unit} failed: {message}")]
    Systemd {
        /// The D-Bus method.
        method: &'static str,
        /// The slice.
        unit: String,
        /// What `busctl` said.
        message: String,
    },
}

fn advice(controller: &str) -> &'static str {
    if controller == "memory" {
        "add \"cgroup_memory=1 cgroup_enable=memory\" to the kernel command line \
         (/boot/firmware/cmdline.txt on a Raspberry Pi) and reboot, or delegate it to this container"
    } else {
        "remove it from \"cgroup_disable=\" on the kernel command line and mount it below /sys/fs/cgroup, \
         or delegate it to this container"
    }
}

impl Error {
    /// Whether the cgroup, or the file in it, does not exist.
    pub fn is_not_found(&self) -> bool {
        // A file that is open while its cgroup is removed gives ENODEV.
        self.is(rustix::io::Errno::NOENT) || self.is(rustix::io::Errno::NODEV)
    }

    pub(crate) fn is(&self, errno: rustix::io::Errno) -> bool {
        matches!(self, Self::Io { source, .. } | Self::Write { source, .. }
            if source.raw_os_error() == Some(errno.raw_os_error()))
    }

    pub(crate) fn io(action: &'static str, path: impl AsRef<Path>) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { action, path: path.as_ref().to_owned(), source }
    }
}
