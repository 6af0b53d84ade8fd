//! The limit on open files (`RLIMIT_NOFILE`).

use rustix::process::{Resource, Rlimit};

/// File descriptors reserved for files rather than connections.
const RESERVED_DESCRIPTORS: u64 = 512;

/// Raises the limit on open files as far as allowed; returns how many connections fit.
pub fn connection_slots() -> usize {
    let got = raise_open_files();
    usize::try_from(got.saturating_sub(RESERVED_DESCRIPTORS).max(got / 2)).unwrap_or(1024)
}

/// Raises the limit on open files as far as allowed; returns the new limit.
pub fn raise_open_files() -> u64 {
    let limit = rustix::process::getrlimit(Resource::Nofile);
    let most = limit.maximum.unwrap_or(1 << 20).min(1 << 20);
    let raised = Rlimit { current: Some(most), maximum: limit.maximum };
    match rustix::process::setrlimit(Resource::Nofile, raised) {
        Ok(()) => most,
        Err(_) => limit.current.unwrap_or(1024),
    }
}
