//! Caches parsed policies and webhook configurations, which every write needs, by revision.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::Value;

use crate::error::Result;
use crate::storage::Stored;

/// When this many are cached, all are dropped, which also evicts deleted objects.
const MAX_ENTRIES: usize = 1024;

/// Parsed objects by name, with their revisions.
pub(super) struct ParseCache<T>(Mutex<HashMap<String, (i64, Arc<T>)>>);

impl<T> Default for ParseCache<T> {
    fn default() -> Self {
        ParseCache(Mutex::default())
    }
}

impl<T> ParseCache<T> {
    /// The result of `read` for an object, cached for its revision.
    pub(super) fn of(&self, stored: &Stored, read: impl FnOnce(&Value) -> T) -> Result<Arc<T>> {
        if let Some((revision, known)) = self.0.lock().get(stored.name())
            && *revision == stored.revision
        {
            return Ok(known.clone());
        }
        let made = Arc::new(read(&stored.value()?));
        let mut all = self.0.lock();
        if all.len() >= MAX_ENTRIES {
            all.clear();
        }
        all.insert(stored.name().to_owned(), (stored.revision, made.clone()));
        Ok(made)
    }
}
