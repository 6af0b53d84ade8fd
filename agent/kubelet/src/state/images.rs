//! Pull permits, and when each image was last used.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use skiff_cri::pb;
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::Instant;

use crate::Config;
use crate::registry::provider;

/// What the pods of a node share about images.
pub(crate) struct Images {
    pub(crate) pulls: Semaphore,
    /// A pull takes one of its namespace's permits first, so that a namespace has few places in the node's queue.
    namespaces: Mutex<HashMap<String, Weak<Semaphore>>>,
    pub(crate) providers: provider::Providers,
    /// Set once the pulls that a crash has interrupted are recorded.
    pub(crate) recovered: OnceCell<()>,
    /// When each image, by its id, was last needed or seen in use.
    pub(crate) last_used: Mutex<HashMap<String, Instant>>,
    /// The age of the other images counts from here.
    pub(crate) started: Instant,
    /// The ids in the last list.
    pub(crate) listed: Mutex<Option<HashSet<String>>>,
}

impl Images {
    pub(crate) fn new(config: &Config) -> Images {
        Images {
            pulls: Semaphore::new(config.max_parallel_image_pulls),
            namespaces: Mutex::default(),
            providers: provider::Providers::load(config),
            recovered: OnceCell::new(),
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

    /// Where pulls run in parallel, a namespace with a slow registry leaves a place for the others.
    pub(crate) fn permits_of(&self, namespace: &str, config: &Config) -> Arc<Semaphore> {
        let mut all = self.namespaces.lock();
        all.retain(|_, permits| permits.strong_count() > 0);
        all.get(namespace).and_then(Weak::upgrade).unwrap_or_else(|| {
            let permits = Arc::new(Semaphore::new(config.max_parallel_image_pulls.saturating_sub(1).max(1)));
            all.insert(namespace.to_owned(), Arc::downgrade(&permits));
            permits
        })
    }

    pub(crate) fn touch(&self, id: &str) {
        self.last_used.lock().insert(id.to_owned(), Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_pulls_of_a_namespace_leave_a_place_for_another() {
        let mut config = Config::new("n".to_owned(), Vec::new());
        for (of_node, of_namespace) in [(3, 2), (1, 1)] {
            config.max_parallel_image_pulls = of_node;
            let images = Images::new(&config);
            let start = |namespace: &str| images.permits_of(namespace, &config).try_acquire_owned().ok();
            let slow: Vec<_> = (0..5).filter_map(|_| start("slow")).collect();
            assert_eq!((slow.len(), start("other").is_some()), (of_namespace, true));
        }
    }
}
