//! Images: pulls with back-off, credentials, and garbage collection. Upstream: `pkg/kubelet/images`.

mod credentials;
mod gc;
mod pulls;
mod records;
mod reference;

use std::collections::{HashMap, HashSet};

use parking_lot::Mutex;
use skiff_cri::pb;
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
    /// The age of the other images counts from here.
    started: Instant,
    /// The ids in the last list.
    listed: Mutex<Option<HashSet<String>>>,
}

impl Images {
    pub(crate) fn new(config: &Config) -> Images {
        Images {
            pulls: Semaphore::new(config.max_parallel_image_pulls),
            last_used: Mutex::default(),
            started: Instant::now(),
            listed: Mutex::default(),
        }
    }

    /// Takes a list of all images. Those that are new since the last, such as imported ones, count as just used.
    pub(crate) fn observe(&self, images: &[pb::Image]) {
        let ids: HashSet<_> = images.iter().map(|image| image.id.clone()).collect();
        if let Some(before) = self.listed.lock().replace(ids.clone()) {
            ids.difference(&before).for_each(|id| self.touch(id));
            self.last_used.lock().retain(|id, _| ids.contains(id) || !before.contains(id));
        }
    }

    fn touch(&self, id: &str) {
        self.last_used.lock().insert(id.to_owned(), Instant::now());
    }
}
