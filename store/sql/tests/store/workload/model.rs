//! What etcd holds after a sequence of requests: every revision since the last compaction.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use skiff_store::pb::mvccpb::KeyValue;

/// One change of a revision.
#[derive(Debug, Clone)]
pub(super) enum Change {
    Put {
        key: String,
        value: String,
        lease: i64,
    },
    /// The keys from `first` through `last`.
    Delete {
        first: String,
        last: String,
    },
}

type Keys = BTreeMap<String, KeyValue>;

pub(super) struct Model {
    /// Never empty; the first entry is the compacted revision.
    history: BTreeMap<i64, Keys>,
    pub(super) leases: BTreeSet<i64>,
}

impl Model {
    /// An empty store at a revision.
    pub(super) fn new(revision: i64) -> Self {
        Self { history: BTreeMap::from([(revision, Keys::new())]), leases: BTreeSet::new() }
    }

    pub(super) fn revision(&self) -> i64 {
        *self.history.keys().next_back().expect("a revision")
    }

    /// The oldest revision that can be read.
    pub(super) fn oldest(&self) -> i64 {
        *self.history.keys().next().expect("a revision")
    }

    pub(super) fn at(&self, revision: i64) -> &Keys {
        &self.history[&revision]
    }

    pub(super) fn current(&self) -> &Keys {
        self.at(self.revision())
    }

    /// Applies a transaction. One that changes nothing gets no revision.
    pub(super) fn apply(&mut self, changes: &[Change]) {
        let (mut keys, revision) = (self.current().clone(), self.revision() + 1);
        for change in changes {
            match change {
                Change::Put { key, value, lease } => {
                    let before = keys.get(key);
                    let pair = KeyValue {
                        key: Bytes::from(key.clone()),
                        value: Bytes::from(value.clone()),
                        create_revision: before.map_or(revision, |before| before.create_revision),
                        mod_revision: revision,
                        version: before.map_or(1, |before| before.version + 1),
                        lease: *lease,
                    };
                    keys.insert(key.clone(), pair);
                }
                Change::Delete { first, last } => keys.retain(|key, _| key < first || key > last),
            }
        }
        if keys != *self.current() {
            self.history.insert(revision, keys);
        }
    }

    /// The keys attached to a lease, in order.
    pub(super) fn keys_of(&self, lease: i64) -> Vec<String> {
        self.current().iter().filter(|(_, pair)| pair.lease == lease).map(|(key, _)| key.clone()).collect()
    }

    pub(super) fn revoke(&mut self, lease: i64) {
        let attached = self.keys_of(lease).into_iter();
        let deletes: Vec<_> = attached.map(|key| Change::Delete { first: key.clone(), last: key }).collect();
        self.apply(&deletes);
        self.leases.remove(&lease);
    }

    pub(super) fn compact(&mut self, revision: i64) {
        self.history = self.history.split_off(&revision);
    }
}
