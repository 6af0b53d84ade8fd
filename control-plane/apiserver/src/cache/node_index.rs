//! The objects of each node, for a kubelet's lists and for the Node authorizer.
//!
//! Upstream: the `spec.nodeName` indexer of the pod registry.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::{Cache, Change};
use crate::resource::Resource;
use crate::selector::node_name_field;
use crate::storage::Stored;

/// Objects by node and key. Those without a node are left out.
#[derive(Default)]
pub(super) struct NodeIndex {
    field: Option<usize>,
    nodes: HashMap<Box<str>, BTreeMap<Box<str>, Arc<Stored>>>,
}

impl NodeIndex {
    pub(super) fn new(resource: &Resource, objects: &BTreeMap<String, Arc<Stored>>) -> NodeIndex {
        let mut index = NodeIndex { field: node_name_field(resource), nodes: HashMap::new() };
        for (key, object) in objects {
            index.insert(key, object);
        }
        index
    }

    pub(super) fn apply(&mut self, key: &str, change: &Change) {
        if let Some(node) = change.before.as_deref().and_then(|object| self.node_of(object))
            && let Some(objects) = self.nodes.get_mut(node)
        {
            objects.remove(key);
            if objects.is_empty() {
                self.nodes.remove(node);
            }
        }
        if let Some(object) = &change.after {
            self.insert(key, object);
        }
    }

    fn insert(&mut self, key: &str, object: &Arc<Stored>) {
        if let Some(node) = self.node_of(object) {
            self.nodes.entry(node.into()).or_default().insert(key.into(), object.clone());
        }
    }

    fn node_of<'a>(&self, object: &'a Stored) -> Option<&'a str> {
        object.fields().get(self.field?).map(|node| &**node).filter(|node| !node.is_empty())
    }

    fn get(&self, node: &str) -> Vec<Arc<Stored>> {
        self.nodes.get(node).into_iter().flat_map(BTreeMap::values).cloned().collect()
    }
}

/// What a cache finds without a scan.
#[derive(Clone, Copy)]
pub(crate) enum Lookup<'a> {
    Key(&'a str),
    /// In all namespaces.
    Node(&'a str),
}

impl Cache {
    /// Lists a node's objects in all namespaces, without waiting for the cache to sync.
    pub(crate) fn on_node(&self, node: &str) -> Vec<Arc<Stored>> {
        self.state.lock().by_node.get(node)
    }

    /// As [`Cache::since`], for some objects only.
    pub(crate) async fn look_up(&self, wanted: i64, lookup: Lookup<'_>) -> Option<(Vec<Arc<Stored>>, i64)> {
        self.catch_up(wanted).await?;
        let state = self.state.lock();
        let objects = match lookup {
            Lookup::Key(key) => state.objects.get(key).cloned().into_iter().collect(),
            Lookup::Node(node) => state.by_node.get(node),
        };
        state.unreadable.is_empty().then_some((objects, state.revision))
    }
}
