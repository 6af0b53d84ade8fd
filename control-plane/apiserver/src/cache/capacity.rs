//! Keeps one namespace from filling the server's memory with objects, which the watch caches hold until they are
//! deleted. Upstream has no counterpart.

use super::Caches;
use crate::budget;
use crate::error::Result;

/// A write that adds no more than this is always allowed: a lease, a status, a deletion.
const SMALL_GROWTH: usize = 8 << 10;
/// The watch caches are full at this fraction of the process's memory.
const MEMORY_DIVISOR: u64 = 5;
/// Then only namespaces below this fraction of that may grow.
const NAMESPACE_DIVISOR: usize = 8;

impl Caches {
    /// Checks a write that makes a namespace's objects larger by `growth` bytes.
    ///
    /// # Errors
    /// 429: the caches are full, and that namespace has a large part in it.
    pub(crate) fn check_capacity(&self, namespace: &str, growth: usize) -> Result<()> {
        if growth <= SMALL_GROWTH || ["", "kube-system"].contains(&namespace) {
            return Ok(());
        }
        let (mut total, mut own) = (0, 0);
        for (cache, _) in self.0.caches.lock().values() {
            let state = cache.state.lock();
            total += state.object_bytes;
            own += state.namespace_bytes.get(namespace).copied().unwrap_or(0);
        }
        let capacity = skiff_kube::memory::budget(MEMORY_DIVISOR, 32 << 20, usize::MAX);
        if total < capacity || own < capacity / NAMESPACE_DIVISOR {
            return Ok(());
        }
        let message = format!(
            "the server's memory budget for objects is {} MiB, and those of namespace {namespace} take {} MiB: \
             delete some, or give the server more memory",
            capacity >> 20,
            own >> 20
        );
        Err(budget::rejected("objects", &message))
    }
}
