//! How much controllers may still create of one kind in one namespace. A small object can ask for any number of
//! large ones, and all of them are in the memory of every server.
//!
//! Upstream has no counterpart.

use std::sync::atomic::{AtomicUsize, Ordering};

use skiff_kube::labels::MAX_REQUIREMENTS;
use skiff_kube::{Error, Lister, Object, memory};

/// The limit is the server's memory divided by this, and at least [`MIN_LIMIT`].
const DIVISOR: u64 = 16;
const MIN_LIMIT: usize = 16 << 20;
/// A smaller object counts as this, for its defaults, events and entries in indexes.
const MIN_OBJECT_BYTES: usize = 8 << 10;

/// The error of an object that is beyond a limit of a controller.
pub(crate) fn limit_exceeded(message: String) -> Error {
    Error::Status { code: 403, reason: "Forbidden".to_owned(), message }
}

/// For a selector whose size no pod template bounds.
pub(crate) fn check_selector(requirements: usize) -> Result<(), Error> {
    match requirements > MAX_REQUIREMENTS {
        true => Err(limit_exceeded(format!(
            "its selector is beyond the limit of {MAX_REQUIREMENTS} requirements"
        ))),
        false => Ok(()),
    }
}

/// For one reconcile. The cache has what earlier ones have created, so only concurrent ones can overshoot, each by
/// at most a batch.
pub(crate) struct Allowance<'a, K> {
    lister: &'a Lister<K>,
    namespace: &'a str,
    used: AtomicUsize,
    /// What has been taken since the cache was last measured.
    unmeasured: AtomicUsize,
}

/// The cache is measured again after so many bytes, or after a fraction of the room that is left if that is more: each
/// measurement lists the namespace.
const REMEASURE_BYTES: usize = 256 << 10;
const REMEASURE_DIVISOR: usize = 64;

impl<'a, K: Object> Allowance<'a, K> {
    pub(crate) fn new(lister: &'a Lister<K>, namespace: &'a str) -> Self {
        // More than any interval, so that the first object measures.
        Allowance { lister, namespace, used: 0.into(), unmeasured: (usize::MAX / 2).into() }
    }

    /// Counts a new object with so many bytes of JSON, if there is room for it.
    pub(crate) fn take(&self, bytes: usize) -> Result<(), Error> {
        let (bytes, limit) = (bytes.max(MIN_OBJECT_BYTES), memory::budget(DIVISOR, MIN_LIMIT, usize::MAX));
        let room = limit.saturating_sub(self.used.load(Ordering::Relaxed));
        if self.unmeasured.fetch_add(bytes, Ordering::Relaxed)
            >= REMEASURE_BYTES.max(room / REMEASURE_DIVISOR)
        {
            let objects = self.lister.list(self.namespace);
            let cached = objects.iter().map(|object| object.json().len().max(MIN_OBJECT_BYTES)).sum();
            self.used.fetch_max(cached, Ordering::Relaxed);
            self.unmeasured.store(bytes, Ordering::Relaxed);
        }
        if self.used.fetch_add(bytes, Ordering::Relaxed).saturating_add(bytes) <= limit {
            return Ok(());
        }
        Err(limit_exceeded(format!(
            "the {} of namespace {} are at the limit of {} MiB, 1/{DIVISOR} of the server's memory",
            self.lister.resource().plural,
            self.namespace,
            limit >> 20
        )))
    }
}
