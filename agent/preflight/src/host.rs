//! The files of a machine.

use std::io::Read;
use std::path::{Path, PathBuf};

/// More is read of no file.
const MAX_FILE: u64 = 16 << 20;

/// A machine, by its files.
pub(super) struct Host {
    root: PathBuf,
}

impl Host {
    /// This one.
    pub(super) fn local() -> Host {
        Host::at(Path::new("/"))
    }

    /// One whose files are below a directory.
    pub(super) fn at(root: &Path) -> Host {
        Host { root: root.to_owned() }
    }

    /// The place of a file.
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

    /// Where a program is.
    pub(super) fn program(&self, name: &str) -> Option<PathBuf> {
        // Services are started with these, whatever the user's own PATH is.
        let dirs = ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"];
        dirs.iter().map(|dir| self.path(dir).join(name)).find(|path| path.is_file())
    }

    /// The names of the processes that run.
    pub(super) fn processes(&self) -> Vec<String> {
        let entries = std::fs::read_dir(self.path("/proc")).into_iter().flatten().flatten();
        let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
        let pids = names.filter(|name| name.bytes().all(|byte| byte.is_ascii_digit()));
        pids.map(|pid| self.text(&format!("/proc/{pid}/comm")).trim().to_owned()).collect()
    }
}

/// The bytes of a file, but not without end.
pub(super) fn read(path: &Path) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(MAX_FILE).read_to_end(&mut bytes)?;
    Ok(bytes)
}
