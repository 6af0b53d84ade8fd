//! The watches that a kubelet holds: on its pods, and on its own Node. Upstream: kubemark's hollow kubelet.

use std::collections::HashSet;
use std::sync::Arc;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::Error;
use super::api::{Api, STREAMS};
use super::objects::{NODES, Object};
use super::run::Run;
use super::watch::{RetryWatcher, closed};

const NODES_PER_CONNECTION: usize = STREAMS / 2;

/// The watches of all fake nodes, which end when this is dropped.
pub(super) struct NodeWatches {
    /// A task ends only if its watch fails.
    tasks: JoinSet<Error>,
    /// How many pods their nodes have seen.
    pods: watch::Sender<usize>,
}

impl Run<'_> {
    /// Starts the watches, if the run has them, on all endpoints in turn.
    pub(super) async fn start_node_watches(&self) -> Result<Option<NodeWatches>, Error> {
        if !self.options.node_watches {
            return Ok(None);
        }
        let mut watches = NodeWatches { tasks: JoinSet::new(), pods: watch::Sender::new(0) };
        let (nodes, mut target) = (self.options.size.nodes, self.target.clone());
        for first in (0..nodes).step_by(NODES_PER_CONNECTION) {
            let api = Arc::new(Api::open(&target, 1, self.options.timeout).await?);
            target.access.addresses.rotate_left(1);
            for node in (first..nodes).take(NODES_PER_CONNECTION) {
                let name = self.scope.node_name(node);
                let pods = list_and_watch(&api, "/api/v1/pods", "spec.nodeName", &name).await?;
                watches.tasks.spawn(count_objects(pods, Some(watches.pods.clone())));
                let own = list_and_watch(&api, NODES, "metadata.name", &name).await?;
                watches.tasks.spawn(count_objects(own, None));
            }
        }
        Ok(Some(watches))
    }

    /// Waits until the nodes have seen as many pods as the run has bound.
    pub(super) async fn finish_node_watches(&mut self, mut watches: NodeWatches) -> Result<(), Error> {
        let (size, limit) = (&self.options.size, self.options.timeout);
        let expected = size.pods + size.pending + self.options.replicas;
        let mut pods = watches.pods.subscribe();
        loop {
            let seen = *pods.borrow_and_update();
            let is_stalled = seen < expected && timeout(limit, pods.changed()).await.is_err();
            if let Some(ended) = watches.tasks.try_join_next() {
                return Err(ended.unwrap_or_else(|_| closed()));
            }
            if is_stalled {
                return Err(Error::Timeout(format!("the nodes have seen {seen} of {expected} pods"), limit));
            }
            if seen >= expected {
                self.results.note("seen by their nodes", seen as f64, "pods");
                return Ok(());
            }
        }
    }
}

async fn list_and_watch(
    api: &Arc<Api>,
    collection: &str,
    field: &str,
    value: &str,
) -> Result<RetryWatcher, Error> {
    let path = format!("{collection}?fieldSelector={field}%3D{value}");
    let list: Object = api.read(&format!("{path}&limit=500&resourceVersion=0")).await?;
    let path = format!("{path}&watch=1&allowWatchBookmarks=true&resourceVersion=");
    RetryWatcher::start(api.clone(), path, list.metadata.resource_version).await
}

async fn count_objects(mut events: RetryWatcher, total: Option<watch::Sender<usize>>) -> Error {
    let mut names = HashSet::new();
    loop {
        let name = match events.next().await {
            Ok(name) => name,
            Err(error) => return error,
        };
        if names.insert(name)
            && let Some(total) = &total
        {
            total.send_modify(|total| *total += 1);
        }
    }
}
