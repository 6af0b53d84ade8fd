//! A whole snapshot and increments on top of it lead to the state at any revision.

use skiff_test_support::settings::scaled;

use super::export_view::{apply, bytes_of, file_of, played, range, written_as};
use super::*;
use crate::api::SnapshotSpec;
use crate::conformance::fuzz::mutated;
use crate::etcd_snapshot::{Checksum, ENDED_LEASE_TTL, EtcdSnapshot, fill_chain};

fn taken(mvcc: &Mvcc, since: Option<i64>) -> Result<EtcdSnapshot> {
    let notes = format!("from {since:?}");
    let file = written_as(mvcc, &SnapshotSpec { since, notes: notes.clone().into(), ..Default::default() })?;
    let snapshot = EtcdSnapshot::open(file, Checksum::Compare)?;
    assert_eq!((snapshot.revision(), snapshot.since()), (mvcc.revision(), since));
    assert_eq!(snapshot.compact_revision(), mvcc.compact_revision());
    assert_eq!(snapshot.notes(), notes);
    Ok(snapshot)
}

fn filled(chain: &[EtcdSnapshot], until: Option<i64>) -> Result<Arc<Mvcc>> {
    let engine: Arc<dyn Engine> = Arc::new(MemEngine::new());
    let revision = fill_chain(chain, until, engine.clone())?;
    audit(engine.as_ref(), None)?;
    let mvcc = open(&engine);
    assert_eq!(mvcc.revision(), revision);
    Ok(mvcc)
}

fn refusal(chain: &[EtcdSnapshot], until: Option<i64>) -> String {
    match filled(chain, until) {
        Err(Error::Other(text)) => text,
        Err(error) => panic!("{error}"),
        Ok(_) => panic!("it was taken"),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: scaled(48, 100), ..Default::default() })]

    #[test]
    fn a_chain_leads_to_every_revision(parts in prop::collection::vec(prop::collection::vec(step(), 0..15), 1..5)) {
        let mut harness = Harness::new();
        let mut chain: Vec<EtcdSnapshot> = Vec::new();
        for steps in &parts {
            steps.iter().for_each(|step| harness.run(step));
            harness.end_batch();
            let since = chain.last().map(EtcdSnapshot::revision);
            match taken(&harness.mvcc, since) {
                Ok(snapshot) => chain.push(snapshot),
                Err(Error::Api(ApiError::Compacted)) => {
                    prop_assert!(since.unwrap() < harness.mvcc.compact_revision());
                    chain = vec![taken(&harness.mvcc, None).unwrap()];
                }
                Err(error) => panic!("{error}"),
            }
        }
        let newest = filled(&chain, None).unwrap();
        prop_assert_eq!(hash_kv(&newest, 0), hash_kv(&harness.mvcc, 0));
        prop_assert_eq!(range(&newest, 0), range(&harness.mvcc, 0));
        for until in chain[0].compact_revision().max(1)..=harness.mvcc.revision() {
            let then = filled(&chain, Some(until)).unwrap();
            let expected: Vec<KeyValue> = harness.model.revisions[&until].values().cloned().collect();
            prop_assert_eq!(range(&then, 0).kvs, expected, "at {}", until);
        }
        let oldest = chain[0].compact_revision().max(1);
        prop_assert!(refusal(&chain, Some(oldest - 1)).contains("has been compacted"));
        prop_assert!(refusal(&chain, Some(harness.mvcc.revision() + 1)).contains("snapshots end at"));
    }

    #[test]
    fn strange_increments_never_panic(steps in prop::collection::vec(step(), 0..20), seed in any::<u64>()) {
        let harness = played(&steps);
        let whole = taken(&Harness::new().mvcc, None).unwrap();
        let spec = SnapshotSpec { since: Some(1), notes: "notes".into(), ..Default::default() };
        let Ok(file) = written_as(&harness.mvcc, &spec) else { return Ok(()) };
        let bytes = bytes_of(&file);
        // The bucket of skiff's lies near the end, in the root of the tree.
        let (before, end) = bytes.split_at(bytes.len().saturating_sub(3 * 4096));
        let bytes = [before, &mutated(end, seed)].concat();
        if let Ok(increment) = EtcdSnapshot::open(file_of(&bytes), Checksum::Ignore) {
            let _ = filled(&[whole, increment], None);
        }
    }
}

fn put(key: &'static str, lease: i64) -> Op {
    Op::Put(pb::PutRequest { key: key.into(), lease, ..Default::default() })
}

#[test]
fn only_what_follows_each_other_is_put_together() {
    let engine: Arc<dyn Engine> = Arc::new(MemEngine::new());
    let mvcc = open(&engine);
    apply(&mvcc, [put("a", 0)]);
    let whole = taken(&mvcc, None).unwrap();
    apply(&mvcc, [put("b", 0)]);
    let first = taken(&mvcc, Some(2)).unwrap();
    apply(&mvcc, [put("c", 0)]);
    let second = taken(&mvcc, Some(3)).unwrap();
    assert!(refusal(&[], None).contains("no snapshot"));
    let increment = first;
    assert!(refusal(std::slice::from_ref(&increment), None).contains("incremental from revision 2"));
    let chain = [whole, second];
    assert!(refusal(&chain, None).contains("ends at revision 2, the next one begins at 3"));
    let [whole, second] = chain;
    filled(&[whole, increment, second], None).unwrap();
    let ahead = written_as(&mvcc, &SnapshotSpec { since: Some(5), ..Default::default() });
    assert!(matches!(ahead, Err(Error::Api(ApiError::FutureRevision))), "{ahead:?}");
}

#[test]
fn a_newer_format_is_refused_by_name() {
    let mvcc = Harness::new().mvcc;
    let bytes = bytes_of(&written_as(&mvcc, &SnapshotSpec { since: Some(1), ..Default::default() }).unwrap());
    let format = [&b"format"[..], &1i64.to_be_bytes()].concat();
    let at = bytes.windows(format.len()).position(|found| found == format).unwrap();
    let mut newer = bytes;
    newer[at + format.len() - 1] = 2;
    let error = EtcdSnapshot::open(file_of(&newer), Checksum::Ignore).unwrap_err().to_string();
    assert!(error.contains("format 2 by a newer skiff"), "{error}");
}

/// The key is back as it was, and its lease with it, which had ended since.
#[test]
fn a_key_of_the_past_does_not_outlive_its_lease() {
    let engine: Arc<dyn Engine> = Arc::new(MemEngine::new());
    let mvcc = open(&engine);
    let lease = |id| Op::LeaseGrant(pb::LeaseGrantRequest { id, ttl: 1000 });
    let revoke = |id| Op::LeaseRevoke(LeaseRevoke { id, expired_in_term: 0 });
    apply(&mvcc, [lease(7), lease(8), lease(9), put("ended", 7), put("living", 8), put("gone", 9)]);
    apply(&mvcc, [put("gone", 0), revoke(9)]);
    let whole = taken(&mvcc, None).unwrap();
    apply(&mvcc, [revoke(7)]);
    let chain = [whole, taken(&mvcc, Some(5)).unwrap()];
    assert_eq!(mvcc.revision(), 6);
    let ttls = |until| {
        let leases = filled(&chain, until).unwrap().leases();
        leases.iter().map(|lease| (lease.id, lease.ttl)).collect::<Vec<_>>()
    };
    assert_eq!(ttls(None), [(8, 1000)]);
    assert_eq!(ttls(Some(5)), [(7, 1000), (8, 1000)], "as the whole snapshot has them");
    assert_eq!(ttls(Some(4)), [(7, 1000), (8, 1000), (9, ENDED_LEASE_TTL)]);
    let chain = [taken(&mvcc, None).unwrap()];
    let then = filled(&chain, Some(5)).unwrap();
    assert_eq!(then.lease(7).unwrap().ttl, ENDED_LEASE_TTL);
    assert_eq!(range(&then, 0).kvs.iter().filter(|kv| kv.lease == 7).count(), 1);
}
