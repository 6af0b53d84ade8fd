//! Nodes and what is on them.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use serde_json::Value;
use skiff_apiserver::error::Result;
use skiff_apiserver::object;
use skiff_apiserver::storage::Stored;

use super::resources::Resources;
use super::wish::Wish;
use crate::placement::Taint;

/// A node.
#[derive(Debug, Clone, Default)]
pub(super) struct Node {
    pub(super) name: String,
    /// None where pods are on it that nobody has heard of yet.
    pub(super) stored: Option<Arc<Stored>>,
    pub(super) taints: Vec<Taint>,
    /// Its administrator wants no new pods on it.
    pub(super) closed: bool,
    pub(super) has: Resources,
    /// Images that are there, and their sizes.
    pub(super) images: HashMap<String, i64>,
    pub(super) used: Resources,
    /// The same, where pods that ask for nothing count too.
    pub(super) about: Resources,
    pub(super) pods: HashMap<String, Arc<Wish>>,
}

impl Node {
    pub(super) fn label(&self, key: &str) -> Option<&str> {
        self.stored.as_ref()?.label(key)
    }

    /// The same as a function, as affinities ask.
    pub(super) fn labels(&self) -> impl Fn(&str) -> Option<String> + '_ {
        |key| self.label(key).map(str::to_owned)
    }

    pub(super) fn add(&mut self, pod: Arc<Wish>) {
        self.used.add(&pod.resources);
        self.about.add(&pod.about);
        if let Some(before) = self.pods.insert(pod.uid.clone(), pod) {
            self.used.take(&before.resources);
            self.about.take(&before.about);
        }
    }

    pub(super) fn remove(&mut self, uid: &str) -> Option<Arc<Wish>> {
        let pod = self.pods.remove(uid)?;
        self.used.take(&pod.resources);
        self.about.take(&pod.about);
        Some(pod)
    }
}

/// All nodes.
#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) nodes: BTreeMap<String, Node>,
    /// Where pods are.
    places: HashMap<String, String>,
    /// Those that do not want others near them.
    pub(super) shy: HashSet<String>,
}

impl State {
    /// Takes over a node, or its end; answers whether pods may find a place now that had none.
    pub(super) fn set_node(&mut self, name: &str, stored: Option<&Arc<Stored>>) -> Result<bool> {
        let Some(stored) = stored else {
            if let Some(node) = self.nodes.get_mut(name) {
                node.stored = None;
            }
            self.forget(name);
            return Ok(false);
        };
        let object = stored.value()?;
        let node = self
            .nodes
            .entry(name.to_owned())
            .or_insert_with(|| Node { name: name.to_owned(), ..Node::default() });
        let taints = serde_json::from_value(object["spec"]["taints"].clone()).unwrap_or_default();
        let has = Resources::read(object["status"]["allocatable"].as_object());
        let labels = |stored: &Stored| {
            stored.value().map(|node| node["metadata"]["labels"].clone()).unwrap_or_default()
        };
        let closed = object::flag(&object, "spec.unschedulable");
        let same = node.taints == taints
            && node.closed == closed
            && node.has == has
            && node.stored.as_ref().is_some_and(|before| labels(before) == object["metadata"]["labels"]);
        (node.taints, node.closed, node.has, node.stored) = (taints, closed, has, Some(stored.clone()));
        let images = object["status"]["images"].as_array().into_iter().flatten();
        node.images = images.flat_map(names).collect();
        Ok(!same)
    }

    /// A pod is on a node, or will be.
    pub(super) fn place(&mut self, pod: Arc<Wish>, node: &str) {
        if self.places.get(&pod.uid).is_some_and(|before| before != node) {
            self.remove(&pod.uid);
        }
        self.places.insert(pod.uid.clone(), node.to_owned());
        if !pod.apart.is_empty() {
            self.shy.insert(pod.uid.clone());
        }
        let node = self
            .nodes
            .entry(node.to_owned())
            .or_insert_with(|| Node { name: node.to_owned(), ..Node::default() });
        node.add(pod);
    }

    /// A pod is on no node any more; answers whether it was on one.
    pub(super) fn remove(&mut self, uid: &str) -> bool {
        let Some(name) = self.places.remove(uid) else { return false };
        self.shy.remove(uid);
        if let Some(node) = self.nodes.get_mut(&name) {
            node.remove(uid);
        }
        self.forget(&name);
        true
    }

    pub(super) fn is_placed(&self, uid: &str) -> bool {
        self.places.contains_key(uid)
    }

    /// Forgets a node that is gone, with all that was on it.
    fn forget(&mut self, name: &str) {
        if self.nodes.get(name).is_some_and(|node| node.stored.is_none() && node.pods.is_empty()) {
            self.nodes.remove(name);
        }
    }

    /// The nodes that there are.
    pub(super) fn real(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().filter(|node| node.stored.is_some())
    }
}

fn names(image: &Value) -> Vec<(String, i64)> {
    let size = image["sizeBytes"].as_i64().unwrap_or(0);
    let names = image["names"].as_array().into_iter().flatten().filter_map(Value::as_str);
    names.map(|name| (name.to_owned(), size)).collect()
}
