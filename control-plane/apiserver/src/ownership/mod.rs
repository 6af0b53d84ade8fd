//! The ownerReference graph of [`skiff_kubeapis::ownership`], and the feed of all objects' metadata that keeps it
//! up to date. The garbage collector reads the same feed through [`skiff_kube::Loopback::watch_metadata`].
//!
//! Upstream: the `GraphBuilder` of `pkg/controller/garbagecollector`.

mod feed;

use std::sync::Arc;

use parking_lot::Mutex;
use skiff_kubeapis::ownership;
pub use skiff_kubeapis::ownership::Uid;
use tokio::sync::watch;

pub(crate) use self::feed::MetadataFeed;
use crate::error::{Error, Result};
use crate::resource::{Registry, Resource};
use crate::storage::Storage;

/// All objects that can be owners or dependents.
pub type Graph = ownership::Graph<Arc<Resource>>;
/// An object in the graph.
pub type Node = ownership::Node<Arc<Resource>>;
/// A dependent of an owner.
pub type Owned = ownership::Dependent<Arc<Resource>>;

/// The graph, and the watch that feeds it.
pub struct Ownership {
    graph: Arc<Mutex<Graph>>,
    feed: MetadataFeed<Arc<Resource>>,
    pending: Vec<Uid>,
}

impl Ownership {
    /// Lists all objects.
    pub(crate) async fn read(storage: &Storage, served: watch::Receiver<Arc<Registry>>) -> Result<Ownership> {
        let (mut feed, mut graph) = (MetadataFeed::new(served, |resource| resource), Graph::default());
        while let Some(page) = feed.next_page(storage).await? {
            page.into_iter().for_each(|event| drop(graph.apply(event)));
        }
        Ok(Ownership { pending: graph.pending(), graph: Arc::new(Mutex::new(graph)), feed })
    }

    /// The graph, which [`Ownership::next`] keeps up to date.
    #[must_use]
    pub fn graph(&self) -> Arc<Mutex<Graph>> {
        self.graph.clone()
    }

    /// Waits for objects that a garbage collector must process. It is cancel safe.
    ///
    /// # Errors
    /// The watch has ended: list again.
    pub async fn next(&mut self) -> Result<Vec<Uid>> {
        while self.pending.is_empty() {
            let changes = self.feed.next_changes().await?;
            let changes = changes.ok_or_else(|| Error::expired("the served resources have changed"))?;
            let mut graph = self.graph.lock();
            self.pending.extend(changes.into_iter().flat_map(|event| graph.apply(event)));
        }
        Ok(std::mem::take(&mut self.pending))
    }
}
