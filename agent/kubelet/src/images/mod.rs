//! Images: pulls with back-off, credentials, and garbage collection. Upstream: `pkg/kubelet/images`.

mod credentials;
mod gc;
mod pulls;
mod records;
mod reference;

use std::collections::HashMap;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

pub(crate) use gc::{Collector, remove_unused};
pub(crate) use pulls::{Pulls, Wanted};

use crate::Config;

/// What the pods of a node share about images.
pub(crate) struct Images {
    pulls: Semaphore,
    /// When each image, by its id, was last needed or seen in use.
    last_used: Mutex<HashMap<String, Instant>>,
}

impl Images {
    pub(crate) fn new(config: &Config) -> Images {
        Images { pulls: Semaphore::new(config.max_parallel_image_pulls), last_used: Mutex::default() }
    }

    fn touch(&self, id: &str) {
        self.last_used.lock().insert(id.to_owned(), Instant::now());
    }
}
