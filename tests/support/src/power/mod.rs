//! A disk that loses what was not synced when its power goes.
//!
//! SIGKILL leaves everything that was written in the page cache of the kernel. This is a file system in memory
//! (FUSE) that tells written from synced, and forgets the difference on request: some pages of 4 KiB, or all, are
//! as they were at the last fsync. Names, and lengths that were cut, are durable at once, as on a file system
//! whose journal has just been written.

mod files;
mod mount;

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use fuser::{BackgroundSession, Config, MountOption, Session};

use self::files::Files;
use self::mount::Mounted;
use crate::Fault;

/// A disk whose power can go.
pub struct PowerDisk {
    files: Arc<Mutex<Files>>,
    delay: Arc<AtomicU64>,
    // Unmounts it.
    _session: BackgroundSession,
}

impl PowerDisk {
    /// Whether this system lets file systems be made.
    pub fn possible() -> bool {
        crate::needs::Need::Fuse.check().is_ok()
    }

    /// Mounts an empty disk of so many MiB at `dir`. What a loss keeps follows from `seed`.
    ///
    /// # Errors
    /// When this system does not let it.
    pub fn mount(dir: &Path, mib: usize, seed: u64) -> Result<PowerDisk, Fault> {
        let files = Arc::new(Mutex::new(Files::new(mib << 20, seed)));
        let delay = Arc::new(AtomicU64::new(0));
        let mut config = Config::default();
        config.mount_options = vec![MountOption::FSName("skiff-test-power".to_owned())];
        let session = Session::new(Mounted::new(files.clone(), delay.clone()), dir, &config)
            .and_then(Session::spawn)
            .map_err(|error| format!("cannot mount a file system at {}: {error}", dir.display()))?;
        Ok(PowerDisk { files, delay, _session: session })
    }

    /// Lets it take no more than so many writes and syncs a second; 0 for as many as come.
    pub fn slow_down(&self, writes_per_second: u32) {
        let micros = 1_000_000_u64.checked_div(writes_per_second.into()).unwrap_or(0);
        self.delay.store(micros, Ordering::Relaxed);
    }

    /// From now on it says of each sync that it is done when only the one before it is.
    pub fn lie(&self) {
        self.files.lock().unwrap_or_else(PoisonError::into_inner).lies = true;
    }

    /// Forgets what was not synced. Nobody may have files open. Answers how many pages that were.
    pub fn lose_power(&self) -> usize {
        self.files.lock().unwrap_or_else(PoisonError::into_inner).lose_power()
    }
}
