//! A list of values that their owners keep alive.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

pub(crate) struct Registry<T>(Mutex<Vec<Weak<T>>>);

impl<T> Registry<T> {
    pub(crate) const fn new() -> Self {
        Registry(Mutex::new(Vec::new()))
    }

    /// Lists a value until the result is dropped.
    pub(crate) fn add(&self, value: T) -> Arc<T> {
        let (value, mut entries) = (Arc::new(value), self.0.lock());
        entries.retain(|entry| entry.strong_count() > 0);
        entries.push(Arc::downgrade(&value));
        value
    }

    pub(crate) fn list(&self) -> Vec<Arc<T>> {
        self.0.lock().iter().filter_map(Weak::upgrade).collect()
    }
}
