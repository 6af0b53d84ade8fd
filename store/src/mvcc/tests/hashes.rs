//! What the hashes depend on.

use super::*;

/// Revisions 2 to 6; 5 is a tombstone's.
fn written() -> Harness {
    let put = |key: &'static str, value: &'static str| {
        Op::Put(pb::PutRequest { key: key.into(), value: value.into(), ..Default::default() })
    };
    let delete = Op::DeleteRange(pb::DeleteRangeRequest { key: "b".into(), ..Default::default() });
    let mut harness = Harness::new();
    for op in [put("a", "1"), put("b", "2"), put("a", "3"), delete, put("c", "4")] {
        apply(&mut harness, op);
    }
    harness
}

fn apply(harness: &mut Harness, op: Op) {
    harness.push(op);
    harness.end_entry();
    let outcomes = harness.mvcc.apply(&std::mem::take(&mut harness.batch)).unwrap();
    assert!(outcomes[0].replies[0].is_ok(), "{outcomes:?}");
}

fn compact(harness: &mut Harness, revision: i64) {
    apply(harness, Op::Compact(pb::CompactionRequest { revision, physical: false }));
}

#[test]
fn no_compaction_changes_hash_kv() {
    let mut harness = written();
    let from =
        |harness: &Harness, first| (first..=6).map(|at| hash_kv(&harness.mvcc, at).1).collect::<Vec<_>>();
    let before = from(&harness, 1);
    assert!(before.windows(2).all(|pair| pair[0] != pair[1]), "{before:?}");
    for revision in 1..=6 {
        compact(&mut harness, revision);
        assert_eq!(from(&harness, revision), before[revision as usize - 1..]);
        while harness.mvcc.compact_step().unwrap() {}
        assert_eq!(from(&harness, revision), before[revision as usize - 1..]);
    }
}

/// The numbers are those that released members answer their peers: any other would raise CORRUPT during an upgrade.
#[test]
fn the_hash_that_members_compare_is_frozen() {
    let mut harness = written();
    assert_eq!(harness.mvcc.hash_history(0).unwrap().hash, 1_384_717_862);
    compact(&mut harness, 5);
    assert_eq!(harness.mvcc.hash_history(0).unwrap().hash, 2_147_198_844);
    assert_eq!(harness.mvcc.hash_history(5).unwrap().hash, 918_333_833);
}
