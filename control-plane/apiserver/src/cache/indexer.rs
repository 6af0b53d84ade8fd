//! Indexes that are built on their first use, and from then on change with the cache's objects.
//!
//! Upstream: `Indexer` in `client-go/tools/cache`.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use serde::Deserialize;
use skiff_kube::core::ObjectReference;

use super::Cache;
use super::watch_cache::State;
use crate::storage::Stored;

/// Users choose the label keys, and each index costs every write a lookup: none is added beyond so many indexes.
const MAX_INDEXES: usize = 64;

/// What objects are indexed by.
#[derive(PartialEq, Eq, Hash)]
pub(crate) enum IndexBy {
    /// `namespace/value` of the label with this key.
    Label(Box<str>),
    /// One of [`Stored::fields`].
    Field(usize),
    /// `namespace/name` of a PersistentVolume's claim.
    Claim,
}

impl IndexBy {
    fn value<'a>(&self, object: &'a Stored) -> Option<Cow<'a, str>> {
        match self {
            IndexBy::Label(key) => Some(Cow::Owned([object.namespace(), object.label(key)?].join("/"))),
            IndexBy::Field(field) => object.fields().get(*field).map(|value| Cow::Borrowed(&**value)),
            IndexBy::Claim => claim_of(object).map(Cow::Owned),
        }
    }
}

fn claim_of(volume: &Stored) -> Option<String> {
    #[derive(Deserialize)]
    struct Volume {
        spec: Spec,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Spec {
        claim_ref: Option<ObjectReference>,
    }
    let claim = serde_json::from_slice::<Volume>(volume.json()).ok()?.spec.claim_ref?;
    Some([claim.namespace?, claim.name?].join("/"))
}

/// Compares by namespace and name, so that an index holds no copy of the keys.
struct ByName(Arc<Stored>);

impl Ord for ByName {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.0.namespace(), self.0.name()).cmp(&(other.0.namespace(), other.0.name()))
    }
}

impl PartialOrd for ByName {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for ByName {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for ByName {}

#[derive(Default)]
struct Index(HashMap<String, BTreeSet<ByName>>);

impl Index {
    fn insert(&mut self, by: &IndexBy, object: &Arc<Stored>) {
        if let Some(value) = by.value(object) {
            self.0.entry(value.into_owned()).or_default().replace(ByName(object.clone()));
        }
    }

    fn remove(&mut self, by: &IndexBy, object: &Arc<Stored>) {
        if let Some(value) = by.value(object)
            && let Some(objects) = self.0.get_mut(&*value)
            && objects.remove(&ByName(object.clone()))
            && objects.is_empty()
        {
            self.0.remove(&*value);
        }
    }

    fn count(&self, value: &str) -> usize {
        self.0.get(value).map_or(0, BTreeSet::len)
    }

    fn get(&self, value: &str) -> Vec<Arc<Stored>> {
        self.0.get(value).into_iter().flatten().map(|object| object.0.clone()).collect()
    }
}

#[derive(Default)]
pub(super) struct Indexes(HashMap<IndexBy, Index>);

impl Indexes {
    pub(super) fn update(&mut self, old: Option<&Arc<Stored>>, new: Option<&Arc<Stored>>) {
        for (by, index) in &mut self.0 {
            if let Some(old) = old {
                index.remove(by, old);
            }
            if let Some(new) = new {
                index.insert(by, new);
            }
        }
    }
}

impl State {
    fn index(&mut self, by: IndexBy) -> &Index {
        let objects = &self.objects;
        self.indexes.0.entry(by).or_insert_with_key(|by| {
            let mut index = Index::default();
            objects.values().for_each(|object| index.insert(by, object));
            index
        })
    }

    fn label_index(&mut self, key: &str) -> Option<&Index> {
        let by = IndexBy::Label(key.into());
        if self.indexes.0.len() >= MAX_INDEXES && !self.indexes.0.contains_key(&by) {
            return None;
        }
        Some(self.index(by))
    }

    fn with_rarest_label(&mut self, namespace: &str, labels: &[(&str, &str)]) -> Option<Vec<Arc<Stored>>> {
        let counted = labels.iter().filter_map(|&(key, value)| {
            let value = [namespace, value].join("/");
            Some((self.label_index(key)?.count(&value), key, value))
        });
        let (_, key, value) = counted.min()?;
        Some(self.label_index(key)?.get(&value))
    }
}

impl Cache {
    /// The objects with an indexed value, without waiting for the cache to sync.
    pub(crate) fn by_index(&self, by: IndexBy, value: &str) -> Vec<Arc<Stored>> {
        self.state.lock().index(by).get(value)
    }

    /// The objects of one namespace that have the rarest of some labels; `None` if none of those is indexed.
    pub(crate) fn with_rarest_label(
        &self,
        namespace: &str,
        labels: &[(&str, &str)],
    ) -> Option<Vec<Arc<Stored>>> {
        self.state.lock().with_rarest_label(namespace, labels)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use serde_json::{Value, json};

    use super::*;
    use crate::cache::Change;
    use crate::resource::Registry;

    fn write(state: &mut State, key: &str, object: Option<Value>) {
        let (registry, revision) = (Registry::builtin(), state.revision + 1);
        let (namespace, name) = key.split_once('/').unwrap();
        let after = object.map(|mut object| {
            object["metadata"]["namespace"] = namespace.into();
            object["metadata"]["name"] = name.into();
            Arc::new(Stored::new(registry.get("", "v1", "pods").unwrap(), object, revision).unwrap())
        });
        state.advance(
            vec![(key.to_owned(), Change { revision, before: None, after })],
            revision,
            Instant::now(),
        );
    }

    fn versions(objects: Vec<Arc<Stored>>) -> Vec<String> {
        objects.iter().map(|object| format!("{}@{}", object.name(), object.revision)).collect()
    }

    #[test]
    fn a_label_index_follows_writes_and_relists() {
        let state = &mut State::default();
        let app = |app: &str| Some(json!({"metadata": {"labels": {"tier": "all", "app": app}}}));
        let web = |state: &mut State| {
            versions(state.with_rarest_label("a", &[("tier", "all"), ("app", "web")]).unwrap())
        };
        for (key, label) in [("a/q", "web"), ("a/p", "db"), ("b/p", "web")] {
            write(state, key, app(label));
        }
        assert_eq!(web(state), ["q@1"]);
        let listed = state.objects.clone();
        write(state, "a/p", app("web"));
        write(state, "a/q", app("web"));
        assert_eq!(web(state), ["p@4", "q@5"]);
        write(state, "a/p", None);
        write(state, "a/q", Some(json!({})));
        assert_eq!((web(state).len(), state.label_index("app").unwrap().0.len()), (0, 1));
        state.fill(listed, 9);
        assert_eq!(web(state), ["q@1"]);
    }

    #[test]
    fn only_label_indexes_are_limited() {
        let state = &mut State::default();
        write(state, "/v", Some(json!({"spec": {"claimRef": {"namespace": "a", "name": "c"}}})));
        assert!((0..MAX_INDEXES).all(|key| state.label_index(&key.to_string()).is_some()));
        assert!(state.with_rarest_label("a", &[("new", "x")]).is_none());
        assert!(state.with_rarest_label("a", &[("new", "x"), ("0", "x")]).is_some());
        assert_eq!(versions(state.index(IndexBy::Claim).get("a/c")), ["v@1"]);
        write(state, "/v", Some(json!({"spec": {}})));
        assert_eq!(state.index(IndexBy::Claim).count("a/c"), 0);
    }
}
