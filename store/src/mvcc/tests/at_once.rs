//! For whoever must not wait.

use super::*;

fn next(mvcc: &Mvcc, op: Op) -> [Entry; 1] {
    [Entry { term: 1, index: mvcc.applied_index() + 1, position: Bytes::new(), commands: vec![op.into()] }]
}

fn put_of(bytes: usize) -> Op {
    Op::Put(pb::PutRequest { key: "key".into(), value: vec![0; bytes].into(), ..Default::default() })
}

#[test]
fn nobody_waits_for_a_copy_of_the_state_or_a_step_of_compaction() {
    let dir = tempfile::tempdir().unwrap();
    let engine = Arc::new(RocksEngine::open(&dir.path().join("db"), &RocksOptions::default()).unwrap());
    let mvcc = Mvcc::open(engine.clone(), MvccConfig::default()).unwrap();
    let busy = (mvcc.applier.lock(), mvcc.compaction.lock());
    assert!(mvcc.apply_at_once(&next(&mvcc, put_of(1))).is_none());
    assert!(!mvcc.compacted_physically(1));
    drop(busy);
    assert!(mvcc.apply_at_once(&next(&mvcc, put_of(1))).is_some());
    assert_eq!((mvcc.revision(), audit(engine.as_ref(), None).unwrap().keys), (2, 1));
}

#[test]
fn what_may_read_much_is_not_applied_at_once() {
    let mvcc = Mvcc::open(Arc::new(MemEngine::new()), MvccConfig::default()).unwrap();
    let gets = |count, revision| {
        let get =
            Request::RequestRange(pb::RangeRequest { key: "key".into(), revision, ..Default::default() });
        Op::Txn(pb::TxnRequest {
            failure: vec![pb::RequestOp { request: Some(get) }; count],
            ..Default::default()
        })
    };
    let compare = vec![pb::Compare { range_end: "z".into(), ..Default::default() }];
    let table = [
        (put_of(100 << 10), true),
        (gets(2, 0), true),
        (gets(3, 0), false),
        (gets(1, 2), false),
        (Op::Txn(pb::TxnRequest { compare, ..Default::default() }), false),
        (Op::DeleteRange(pb::DeleteRangeRequest { range_end: "z".into(), ..Default::default() }), false),
        (Op::LeaseRevoke(LeaseRevoke::default()), false),
    ];
    for (line, (op, is_light)) in table.into_iter().enumerate() {
        let entries = next(&mvcc, op);
        assert_eq!(mvcc.prepare_at_once(&entries).is_some(), is_light, "{line}");
        assert_eq!(mvcc.apply_at_once(&entries).is_some(), is_light, "{line}");
        assert_eq!(mvcc.applied_index() == entries[0].index, is_light, "{line}");
    }
}

#[test]
fn a_commit_that_would_wait_or_is_stale_is_handed_back() {
    let mvcc = Mvcc::open(Arc::new(MemEngine::new()), MvccConfig::default()).unwrap();
    let [first, stale] = [1, 2].map(|bytes| mvcc.prepare_at_once(&next(&mvcc, put_of(bytes))).unwrap());
    let busy = mvcc.applier.lock();
    let Err(first) = mvcc.commit_at_once(first) else { panic!("applied without the lock") };
    drop(busy);
    assert!(mvcc.commit_at_once(*first).is_ok());
    assert!(mvcc.commit_at_once(stale).is_err());
    assert_eq!(mvcc.revision(), 2);
}
