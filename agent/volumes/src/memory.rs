//! The budget for volumes in tmpfs. The kernel charges their pages to the process that writes them, which is this
//! one, and cannot reclaim them. Upstream has no counterpart.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::{DiskUsage, VolumeError, mounts, tree};

/// The budget is this fraction of the process's memory.
const DIVISOR: u64 = 8;
/// What every pod gets, whatever others take.
const GUARANTEED: u64 = 256 << 10;
/// Estimates of the kernel's own memory.
const MOUNT_BYTES: u64 = 16 << 10;
const INODE_BYTES: u64 = 2 << 10;

/// One for the process, as its memory is. An entry lasts as long as the mounts do.
static LEDGER: Mutex<Ledger> = Mutex::new(Ledger(BTreeMap::new()));

fn ledger() -> MutexGuard<'static, Ledger> {
    LEDGER.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Who pays for a volume.
pub(crate) struct Owner {
    pub(crate) namespace: String,
    pub(crate) pod_dir: PathBuf,
}

impl Owner {
    /// Lets `write` fill the tmpfs at `dir`, if the budget has room for `usage`. Blocks.
    pub(crate) fn fill(
        &self,
        dir: &Path,
        usage: DiskUsage,
        write: impl FnOnce() -> Result<(), VolumeError>,
    ) -> Result<(), VolumeError> {
        let cost = |usage: DiskUsage| MOUNT_BYTES + usage.bytes + usage.inodes * INODE_BYTES;
        // What an earlier run has left counts too. The files of an emptyDir are charged to their pod.
        let record_present = || {
            let files = || if usage.inodes == 0 { usage } else { tree::disk_usage(dir).unwrap_or_default() };
            let present = if mounts::is_mount_point(dir).unwrap_or(false) { cost(files()) } else { 0 };
            ledger().set(self, dir, present);
        };
        record_present();
        ledger().reserve(self, dir, cost(usage), skiff_kube::memory::limit() / DIVISOR)?;
        write().inspect_err(|_| record_present())
    }
}

/// For a pod whose volumes are unmounted.
pub(crate) fn release(pod_dir: &Path) {
    ledger().0.remove(pod_dir);
}

/// By the pod's directory.
struct Ledger(BTreeMap<PathBuf, Account>);

#[derive(Default)]
struct Account {
    namespace: String,
    volumes: BTreeMap<PathBuf, u64>,
    total: u64,
}

impl Ledger {
    /// Returns what the volume had before, and what its pod has now.
    fn set(&mut self, owner: &Owner, volume: &Path, bytes: u64) -> (u64, u64) {
        let account = self.0.entry(owner.pod_dir.clone()).or_default();
        account.namespace.clone_from(&owner.namespace);
        let before = account.volumes.insert(volume.to_owned(), bytes).unwrap_or(0);
        account.total = account.total - before + bytes;
        (before, account.total)
    }

    /// A namespace may hold half of what the others leave, so there is always room for another.
    fn reserve(&mut self, owner: &Owner, volume: &Path, bytes: u64, budget: u64) -> Result<(), VolumeError> {
        let (before, of_pod) = self.set(owner, volume, bytes);
        let held = |own: bool| -> u64 {
            let accounts = self.0.values().filter(|account| (account.namespace == owner.namespace) == own);
            accounts.map(|account| account.total).sum()
        };
        let share = budget.saturating_sub(held(false)) / 2;
        if bytes <= before || of_pod <= GUARANTEED || held(true) <= share {
            return Ok(());
        }
        self.set(owner, volume, before);
        Err(VolumeError::MemoryBudget(share))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_namespace_that_fills_the_budget_bears_the_result() {
        let mut ledger = Ledger(BTreeMap::new());
        let mut reserve = |namespace: &str, pod: &str, kib: u64| {
            let owner = Owner { namespace: namespace.to_owned(), pod_dir: pod.into() };
            ledger.reserve(&owner, Path::new("v"), kib << 10, 64_000 << 10).is_ok()
        };
        assert!(reserve("a", "1", 32_000) && !reserve("a", "2", 300));
        assert!(!reserve("b", "3", 17_000) && reserve("b", "3", 16_000));
        // Beyond its share a namespace still renews what it has, and starts ordinary pods.
        assert!(reserve("a", "1", 32_000) && !reserve("a", "1", 32_001) && reserve("a", "2", 200));
        assert!(reserve("a", "1", 0) && reserve("a", "2", 20_000));
    }
}
