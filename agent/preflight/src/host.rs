//! Read-only access to a host's files.

use std::io::Read;
use std::path::{Path, PathBuf};

/// The maximum number of bytes to read from a file.
const MAX_FILE: u64 = 16 << 20;

/// A host, as the root of its file system.
pub(super) struct Host {
    root: PathBuf,
}

impl Host {
    /// This host.
    pub(super) fn local() -> Host {
        Host::at(Path::new("/"))
    }

    /// A host whose files are under `root`.
    pub(super) fn at(root: &Path) -> Host {
        Host { root: root.to_owned() }
    }

    /// The path of a file under the root.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.root.join(name.trim_start_matches('/'))
    }

    /// The text of a file; empty if it cannot be read.
    pub(super) fn text(&self, name: &str) -> String {
        read(&self.path(name)).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default()
    }

    /// The number in a file.
    pub(super) fn number(&self, name: &str) -> Option<u64> {
        self.text(name).trim().parse().ok()
    }

    /// The kernel's release.
    pub(super) fn kernel(&self) -> String {
        self.text("/proc/sys/kernel/osrelease").trim().to_owned()
    }

    /// Finds a program.
    pub(super) fn program(&self, name: &str) -> Option<PathBuf> {
        // The PATH of services, regardless of the user's own.
        let dirs = ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"];
        let installed = dirs.iter().map(|dir| self.path(dir).join(name)).find(|path| path.is_file());
        // A release brings some for the host that it runs on.
        let is_bundled = |path: &PathBuf| {
            path.starts_with(&self.root) && path.parent().is_some_and(|dir| dir.ends_with("skiff/bin/aux"))
        };
        installed.or_else(|| skiff_containerd::find_program(name).filter(is_bundled))
    }

    /// The names of the running processes.
    pub(super) fn processes(&self) -> Vec<String> {
        let entries = std::fs::read_dir(self.path("/proc")).into_iter().flatten().flatten();
        let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
        let pids = names.filter(|name| name.bytes().all(|byte| byte.is_ascii_digit()));
        pids.map(|pid| self.text(&format!("/proc/{pid}/comm")).trim().to_owned()).collect()
    }
}

/// Reads up to [`MAX_FILE`] bytes of a file.
pub(super) fn read(path: &Path) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(MAX_FILE).read_to_end(&mut bytes)?;
    Ok(bytes)
}
