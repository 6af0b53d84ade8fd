//! Replays a history into a target that assigns its own revisions: one write per revision of the source.
//!
//! For compacted history only the result is known: each key's create revision, mod revision and version.
//! The writes in between are synthesized so that those three come out the same. Revisions without a known
//! change are consumed by writing the [`FILLER`] key, which is deleted at the end.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use bytes::Bytes;
use skiff_store::mvcc::{ExportView, Version};
use skiff_store::{Error, Result};

/// The key that is written to consume a revision.
pub(super) const FILLER: &[u8] = b"\0skiff-datastore-migrate";

/// The revision of the first write to an empty store.
const FIRST: i64 = 2;

/// What to write.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Step {
    /// Consume all revisions up to this one.
    Idle(i64),
    /// Apply these changes, in order, at this revision.
    Change(i64, Vec<Change>),
}

/// A change of a key.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Change {
    /// A put: key, value, lease.
    Put(Bytes, Bytes, i64),
    /// A delete.
    Delete(Bytes),
}

/// A key at the compacted revision.
#[derive(Debug)]
struct CompactedKey {
    key: Bytes,
    created: i64,
    changed: i64,
    version: i64,
    deleted: bool,
}

/// Passes the steps after revision `after` to `visit`.
///
/// # Errors
/// The state is corrupt, no sequence of writes can produce it, or `visit` fails.
pub(super) fn steps(
    chronicle: &ExportView,
    after: i64,
    visit: &mut dyn FnMut(Step) -> Result<()>,
) -> Result<()> {
    let stored = chronicle.stored();
    let compacted = stored.compact_revision.max(0);
    let mut out = Steps { at: FIRST - 1, after, visit };
    if compacted > after {
        let mut keys = Vec::new();
        chronicle.versions(&mut |version| {
            if version.kv.mod_revision <= compacted {
                keys.push(CompactedKey::of(&version)?);
            }
            Ok(())
        })?;
        replay_compacted(chronicle, keys, compacted, &mut out)?;
    } else {
        out.at = after;
    }
    let mut changes = Vec::new();
    let mut at = 0;
    chronicle.since(out.at.max(compacted), &mut |version| {
        let revision = version.kv.mod_revision;
        if revision != at && !changes.is_empty() {
            out.change(at, std::mem::take(&mut changes))?;
        }
        at = revision;
        changes.push(match version.deleted {
            true => Change::Delete(version.kv.key),
            false => Change::Put(version.kv.key, version.kv.value, version.kv.lease),
        });
        Ok(())
    })?;
    if !changes.is_empty() {
        out.change(at, changes)?;
    }
    out.idle_through(stored.revision)
}

/// Emits steps in order, and skips those up to `after`.
struct Steps<'a> {
    at: i64,
    after: i64,
    visit: &'a mut dyn FnMut(Step) -> Result<()>,
}

impl Steps<'_> {
    fn change(&mut self, revision: i64, changes: Vec<Change>) -> Result<()> {
        self.idle_through(revision - 1)?;
        self.at = revision;
        if revision > self.after { (self.visit)(Step::Change(revision, changes)) } else { Ok(()) }
    }

    fn idle_through(&mut self, revision: i64) -> Result<()> {
        if revision <= self.at {
            return Ok(());
        }
        self.at = revision;
        if revision > self.after { (self.visit)(Step::Idle(revision)) } else { Ok(()) }
    }
}

impl CompactedKey {
    fn of(version: &Version) -> Result<Self> {
        let kv = &version.kv;
        let key = Self {
            key: kv.key.clone(),
            // A tombstone at the compacted revision records nothing about its key's past.
            created: if version.deleted { kv.mod_revision - 1 } else { kv.create_revision },
            changed: kv.mod_revision,
            version: if version.deleted { 2 } else { kv.version },
            deleted: version.deleted,
        };
        let between = key.changed - key.created;
        let possible = key.created >= FIRST
            && match key.version {
                1 => between == 0,
                version => version > 1 && between >= version - 1,
            };
        if possible {
            return Ok(key);
        }
        Err(Error::Other(format!(
            "key {:?} has mod revision {}, create revision {} and version {}, which no sequence of etcd writes \
             can produce; use a snapshot or a database as the target",
            String::from_utf8_lossy(&key.key),
            key.changed,
            key.created,
            key.version
        )))
    }

    /// How many puts between the first and the last remain after `made` of them.
    fn left(&self, made: i64) -> i64 {
        self.version - 2 - made
    }
}

/// Synthesizes the history up to the compacted revision.
fn replay_compacted(
    chronicle: &ExportView,
    keys: Vec<CompactedKey>,
    compacted: i64,
    out: &mut Steps<'_>,
) -> Result<()> {
    let (mut firsts, mut lasts) = (by(&keys, |key| key.created), by(&keys, |key| key.changed));
    // Keys that need intermediate puts (at most one per revision), by the latest revision at which
    // those must start.
    let mut between: BinaryHeap<Reverse<(i64, usize)>> = BinaryHeap::new();
    let mut made = vec![0; keys.len()];
    let mut revision = FIRST;
    while revision <= compacted {
        let mut changes = Vec::new();
        let mut added = Vec::new();
        for index in firsts.remove(&revision).unwrap_or_default() {
            let key = &keys[index];
            if key.version == 1 {
                // Its first put is its last.
                continue;
            }
            changes.push(Change::Put(key.key.clone(), Bytes::new(), 0));
            added.push(index);
        }
        for index in lasts.remove(&revision).unwrap_or_default() {
            changes.push(last_change(chronicle, &keys[index])?);
        }
        while let Some(Reverse((latest, index))) = between.peek().copied()
            && (latest <= revision || changes.is_empty())
        {
            between.pop();
            made[index] += 1;
            changes.push(Change::Put(keys[index].key.clone(), Bytes::new(), 0));
            added.push(index);
        }
        for index in added {
            let key = &keys[index];
            let left = key.left(made[index]);
            if left > 0 {
                between.push(Reverse((key.changed - left, index)));
            }
        }
        if !changes.is_empty() {
            out.change(revision, changes)?;
            revision += 1;
            continue;
        }
        // Nothing happens until the next first or last put.
        let next = [firsts.keys().next(), lasts.keys().next()].into_iter().flatten().min().copied();
        let next = next.unwrap_or(compacted + 1).min(compacted + 1);
        out.idle_through(next - 1)?;
        revision = next;
    }
    Ok(())
}

fn by(keys: &[CompactedKey], revision: impl Fn(&CompactedKey) -> i64) -> BTreeMap<i64, Vec<usize>> {
    let mut found: BTreeMap<i64, Vec<usize>> = BTreeMap::new();
    for (index, key) in keys.iter().enumerate() {
        found.entry(revision(key)).or_default().push(index);
    }
    found
}

fn last_change(chronicle: &ExportView, key: &CompactedKey) -> Result<Change> {
    if key.deleted {
        return Ok(Change::Delete(key.key.clone()));
    }
    let found = chronicle.before(&key.key, key.changed + 1)?;
    let (kv, _) = found
        .ok_or_else(|| Error::Corruption(format!("key {:?} not found", String::from_utf8_lossy(&key.key))))?;
    Ok(Change::Put(kv.key, kv.value, kv.lease))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;
    use skiff_store::engine::mem::MemEngine;
    use skiff_store::mvcc::{Entry, Mvcc, MvccConfig};
    use skiff_store::pb::etcdserverpb as pb;
    use skiff_store::pb::skiff::v1::Command;
    use skiff_store::pb::skiff::v1::command::Op;

    use super::*;
    use crate::migrate::etcd_target::operation;

    /// A store that assigns revisions as etcd does.
    struct Store {
        mvcc: Arc<Mvcc>,
        index: u64,
    }

    impl Store {
        fn new() -> Self {
            let mvcc = Mvcc::open(Arc::new(MemEngine::new()), MvccConfig::default()).expect("a store");
            Self { mvcc, index: 0 }
        }

        fn run(&mut self, op: Op) {
            self.index += 1;
            let commands = vec![Command::from(op)];
            let entry = Entry { term: 1, index: self.index, position: Bytes::new(), commands };
            self.mvcc.apply(&[entry]).expect("it is applied");
        }

        fn change(&mut self, changes: &[Change]) {
            let txn =
                pb::TxnRequest { success: changes.iter().map(operation).collect(), ..Default::default() };
            self.run(Op::Txn(txn));
        }

        fn compact(&mut self, revision: i64) {
            self.run(Op::Compact(pb::CompactionRequest { revision, physical: true }));
        }

        /// Applies a step as the etcd target does.
        fn replay(&mut self, step: &Step) {
            match step {
                Step::Idle(through) => {
                    while self.mvcc.revision() < *through {
                        self.change(&[Change::Put(FILLER.into(), Bytes::new(), 0)]);
                    }
                }
                Step::Change(revision, changes) => {
                    assert_eq!(self.mvcc.revision() + 1, *revision);
                    let mut changes = changes.clone();
                    changes.push(Change::Delete(FILLER.into()));
                    self.change(&changes);
                    assert_eq!(self.mvcc.revision(), *revision);
                }
            }
        }
    }

    /// The changes of one revision, each to a different key.
    fn changes() -> impl Strategy<Value = Vec<Change>> {
        proptest::collection::btree_map(0..6u8, proptest::option::of(0..9u8), 1..4).prop_map(|changes| {
            let change = |(key, value): (u8, Option<u8>)| {
                let key = Bytes::from(vec![b'k', key]);
                match value {
                    Some(value) => Change::Put(key, vec![value].into(), 0),
                    None => Change::Delete(key),
                }
            };
            changes.into_iter().map(change).collect()
        })
    }

    proptest! {
        /// For any history and compaction, a replay has the same digest, even if it is interrupted once.
        #[test]
        fn replay_preserves_the_digest(
            history in proptest::collection::vec(changes(), 1..60),
            compacted in proptest::option::of(0.0..1.0f64),
            interrupted_at in 0.0..1.0f64,
        ) {
            let mut origin = Store::new();
            for changes in &history {
                origin.change(changes);
            }
            let revision = origin.mvcc.revision();
            let compacted = compacted.map(|part| 2 + ((revision - 2).max(0) as f64 * part) as i64);
            let compacted = compacted.filter(|at| *at <= revision);
            if let Some(at) = compacted {
                origin.compact(at);
            }
            let chronicle = origin.mvcc.export_view();
            let mut copy = Store::new();
            let stop = (revision as f64 * interrupted_at) as i64;
            steps(&chronicle, 1, &mut |step| {
                let at = match &step { Step::Idle(at) | Step::Change(at, _) => *at };
                if at <= stop {
                    copy.replay(&step);
                }
                Ok(())
            }).expect("steps");
            steps(&chronicle, copy.mvcc.revision(), &mut |step| {
                copy.replay(&step);
                Ok(())
            }).expect("steps");
            if let Some(at) = compacted {
                copy.compact(at);
            }
            let copied = copy.mvcc.export_view().digest(FILLER).expect("a digest");
            prop_assert_eq!(copied, chronicle.digest(FILLER).expect("a digest"));
        }
    }
}
