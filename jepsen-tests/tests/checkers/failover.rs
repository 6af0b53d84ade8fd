//! Histories of a database's failover: what may be lost, what may not, and how long writes failed.

use jepsen_tests::check::Kind;
use jepsen_tests::failover::{ASYNCHRONOUS, DEATH, PROMOTION, REPLICATED, SERVER_DOWN, outages};
use jepsen_tests::history::{
    Action, Answer, Body, Delivery, Done, Event, Fault, History, KeyValue, Operation, Outcome, Put, Range,
    Request, Revision, Run, Watch,
};
use jepsen_tests::report::Report;

use crate::{found, found_by};

const SECOND: u64 = 1_000_000_000;
/// Where revisions go on after a loss.
const JUMP: Revision = 1_800_000_000_000_000;

/// It takes half a second.
fn operation(second: u64, request: Request, revision: Revision, body: Body) -> Operation {
    let (start, outcome) = (second * SECOND, Outcome::Ok(Answer { revision, body }));
    Operation { process: second, client: 0, start, end: start + SECOND / 2, request, outcome }
}

/// A probe, whose key is named by its second.
fn put(second: u64, revision: Revision) -> Operation {
    let put = Put { key: format!("probe/{second}"), ..Put::default() };
    operation(second, Request::Kv(Action::Put(put)), revision, Body::Kv(Done::Put(None)))
}

fn in_doubt(second: u64) -> Operation {
    Operation { outcome: Outcome::Unknown("timeout".into()), ..put(second, 0) }
}

fn pair(&(second, revision): &(u64, Revision)) -> KeyValue {
    let key = format!("probe/{second}");
    KeyValue { key, create_revision: revision, mod_revision: revision, version: 1, ..KeyValue::default() }
}

fn list(second: u64, pairs: &[(u64, Revision)]) -> Operation {
    let all = Range { key: "probe/".into(), range_end: "probe0".into(), ..Range::default() };
    let done = Done::Range { kvs: pairs.iter().map(pair).collect(), count: pairs.len() as i64 };
    operation(second, Request::Kv(Action::Range(all)), pairs[pairs.len() - 1].1, Body::Kv(done))
}

fn watch(second: u64, start_revision: Revision, event: (u64, Revision)) -> Operation {
    let watch =
        Watch { key: "probe/".into(), range_end: "probe0".into(), start_revision, ..Watch::default() };
    let events = vec![Event { deleted: false, kv: pair(&event), prev_kv: None }];
    let deliveries = vec![Delivery { at: second * SECOND, revision: event.1, events }];
    operation(
        second,
        Request::Watch(watch),
        event.1,
        Body::Watched { created: 1, deliveries, compact_revision: 0 },
    )
}

fn mark(kind: &str, detail: &str, start: u64, end: u64) -> Fault {
    Fault { kind: kind.into(), detail: detail.into(), start: start * SECOND, end: end * SECOND }
}

fn asynchronous(operations: Vec<Operation>) -> History {
    History { operations, faults: vec![mark(ASYNCHRONOUS, "", 0, 0)], ..History::default() }
}

/// The second of three writes is lost.
fn loss() -> History {
    asynchronous(vec![put(1, 2), put(2, 3), put(5, JUMP), list(9, &[(1, 2), (5, JUMP)])])
}

#[test]
fn only_an_asynchronous_database_may_lose_a_write() {
    assert_eq!(found(&loss()), [].into());
    let mut history = History { faults: Vec::new(), ..loss() };
    assert_eq!(found_by("acknowledged writes", &history), [Kind::LostElement].into());
    history.operations[1] = in_doubt(2);
    assert_eq!(found(&history), [].into());
}

#[test]
fn a_write_that_was_replicated_may_not_be_lost() {
    let mut history = loss();
    history.faults.extend([mark(REPLICATED, "", 0, 2), mark(REPLICATED, "", 3, 9)]);
    assert_eq!(found(&history), [].into());
    history.faults.push(mark(REPLICATED, "", 2, 3));
    assert_eq!(found(&history), [Kind::LostElement].into());
}

#[test]
fn a_revision_is_used_once_whoever_saw_it() {
    for operations in [
        vec![put(1, 2), put(2, 2)],
        vec![put(1, 2), in_doubt(2), list(3, &[(2, 2)])],
        vec![in_doubt(1), watch(2, 2, (1, 2)), in_doubt(3), list(4, &[(3, 2)])],
    ] {
        assert_eq!(found(&asynchronous(operations)), [Kind::DuplicateRevision].into());
    }
}

#[test]
fn a_loss_excuses_neither_older_revisions_nor_phantoms() {
    assert_eq!(found(&asynchronous(vec![put(1, 5), put(2, 4)])), [Kind::ReversedWrites].into());
    assert_eq!(
        found(&asynchronous(vec![put(1, 2), put(2, 3), list(3, &[(1, 2)])])),
        [Kind::StaleRead].into()
    );
    assert_eq!(found(&asynchronous(vec![list(3, &[(1, 2)])])), [Kind::Phantom].into());
}

#[test]
fn no_watch_goes_on_over_a_loss() {
    let resumed = |from| {
        let mut history = loss();
        history.operations.push(watch(6, from, (5, JUMP)));
        found(&history)
    };
    assert_eq!(resumed(JUMP), [].into());
    assert_eq!(resumed(2), [Kind::WatchResumable].into());
    assert_eq!(resumed(4), [Kind::WatchResumable].into());
}

#[test]
fn an_outage_lasts_until_the_slowest_live_server_writes() {
    let on_second = |operation| Operation { client: 1, ..operation };
    let mut history = History {
        run: Run { clients: vec!["n1".into(), "n2".into()], ..Run::default() },
        operations: vec![put(1, 2), in_doubt(3), put(4, 3), on_second(put(7, 4)), put(9, 5)],
        faults: vec![mark(PROMOTION, "power", 2, 2), mark(DEATH, "server-kill", 8, 8)],
    };
    let seconds =
        |history: &History| outages(history).iter().map(|outage| outage.seconds).collect::<Vec<_>>();
    assert_eq!(seconds(&history), [Some(5.5), None]);
    history.faults.push(mark(SERVER_DOWN, "n2", 8, 10));
    assert_eq!(seconds(&history), [Some(5.5), Some(1.5)]);

    let report = Report { history: &history, verdicts: &[], faults: &[] };
    assert!(report.html().contains("no writes on n1 (1.5 to 4.5 s)"));
    assert_eq!(report.summary()["outages"][0]["seconds"], 5.5);
}
