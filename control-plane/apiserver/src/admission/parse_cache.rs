//! What was read of objects that every write asks for: each is read once for each of its revisions.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::Value;

use crate::error::Result;
use crate::storage::Stored;

/// So many are kept; then all are read anew, and those that are gone are forgotten.
const MAX_ENTRIES: usize = 1024;

/// What was read, by the names of the objects, with their revisions.
pub(super) struct ParseCache<T>(Mutex<HashMap<String, (i64, Arc<T>)>>);

impl<T> Default for ParseCache<T> {
    fn default() -> Self {
        ParseCache(Mutex::default())
    }
}

impl<T> ParseCache<T> {
    /// What `read` makes of an object.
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
