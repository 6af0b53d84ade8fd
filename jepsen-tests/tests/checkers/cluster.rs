//! The checkers of a whole cluster: one correct history, and single changes of it.

use std::collections::BTreeMap;

use jepsen_tests::cluster::check::{Verdict, check, nodes, pods, watches, writes};
use jepsen_tests::cluster::history::*;
use jepsen_tests::cluster::outage;
use jepsen_tests::report::ClusterReport;

type Checker = fn(&History) -> Verdict;

/// Write `i` is sent at `10 i + 10` s, has revision `i + 1`, and is followed by list `i`. n1 is down from 15 to 40 s.
fn correct() -> History {
    let endpoint = Endpoint::VirtualAddress;
    let mut list = List {
        endpoint: endpoint.clone(),
        consistent: true,
        start: 0,
        end: 1,
        revision: 0,
        objects: BTreeMap::new(),
    };
    let mut watch = Watch { list: list.clone(), events: Vec::new(), through: 5 };
    let mut history = History { end: 60 * SECOND, ..History::default() };
    let steps = [
        (Verb::Create, "a", EventType::Added),
        (Verb::Patch, "a", EventType::Modified),
        (Verb::Update, "a", EventType::Modified),
        (Verb::Create, "b", EventType::Added),
        (Verb::Delete, "b", EventType::Deleted),
    ];
    for (index, (verb, name, kind)) in steps.into_iter().enumerate() {
        let (name, revision) = (name.to_owned(), index as u64 + 1);
        let (start, at) = (revision * 10 * SECOND, (revision * 10 + 1) * SECOND);
        let elements = list.objects.remove(&name).map(|object| object.elements).unwrap_or_default();
        let mut object = Object { revision, elements };
        if verb != Verb::Delete {
            object.elements.insert(index);
            list.objects.insert(name.clone(), object.clone());
        }
        let outcome = Outcome::Acknowledged { at, revision: (verb != Verb::Delete).then_some(revision) };
        history.writes.push(Write { endpoint: endpoint.clone(), verb, name: name.clone(), start, outcome });
        history.lists.push(List { start: at + 1, end: at + 2, revision, ..list.clone() });
        watch.events.push(Event { at, kind, name, object });
    }
    history.watches.push(watch);
    history.faults.push(Fault {
        kind: "kill".to_owned(),
        detail: "<n1>".to_owned(),
        unhealthy: vec!["n1".to_owned()],
        start: 15 * SECOND,
        end: 40 * SECOND,
        recovered: 45 * SECOND,
    });
    history.containers = vec![container("db-0", "n1", 1, 42), container("db-0", "n2", 43, 60)];
    set_ready(&mut history, "n1", &[(0, true), (35, false), (36, false), (44, true)]);
    set_ready(&mut history, "n2", &[(0, true), (60, true)]);
    history
}

fn container(pod: &str, node: &str, from: u64, to: u64) -> Container {
    Container {
        pod: pod.to_owned(),
        node: node.to_owned(),
        first_seen: from * SECOND,
        last_seen: to * SECOND,
    }
}

fn set_ready(history: &mut History, node: &str, versions: &[(u64, bool)]) {
    let ready = versions.iter().map(|(at, ready)| (at * SECOND, *ready)).collect();
    history.nodes.insert(node.to_owned(), Node { ready, heartbeats: Vec::new() });
}

fn listed(history: &mut History, list: usize) -> &mut Object {
    history.lists[list].objects.get_mut("a").expect("the object")
}

fn after<T>(checker: Checker, change: impl FnOnce(&mut History) -> T) -> Verdict {
    let mut history = correct();
    change(&mut history);
    checker(&history)
}

#[track_caller]
fn finds<T>(checker: Checker, anomaly: &str, change: impl FnOnce(&mut History) -> T) {
    let verdict = after(checker, change);
    assert!(!verdict.holds() && verdict.anomalies.iter().any(|found| found.contains(anomaly)), "{verdict:?}");
}

#[track_caller]
fn accepts<T>(checker: Checker, change: impl FnOnce(&mut History) -> T) {
    let verdict = after(checker, change);
    assert!(verdict.holds(), "{verdict:?}");
}

#[track_caller]
fn lacks_evidence<T>(checker: Checker, change: impl FnOnce(&mut History) -> T) {
    let verdict = after(checker, change);
    assert!(!verdict.holds() && verdict.found == 0, "{verdict:?}");
}

#[test]
fn a_correct_history_passes_and_an_empty_one_does_not() {
    assert!(check(&correct()).iter().all(Verdict::holds));
    assert!(!check(&History::default()).iter().any(Verdict::holds));
}

#[test]
fn lost_writes_are_found() {
    finds(writes, "write 1 (Patch a)", |h| listed(h, 4).elements.remove(&1));
    finds(writes, "write 0 (Create a)", |h| h.lists[4].objects.clear());
    finds(writes, "write 3 (Create b)", |h| h.lists[3].objects.remove("b"));
    finds(writes, "write 3 (Create b)", |h| h.writes[4].outcome = Outcome::Rejected);
    finds(writes, "write 4 (Delete b)", |h| h.lists[4].objects = h.lists[3].objects.clone());
    finds(writes, "write 3 (Create b)", |h| h.lists[4].revision = 3);
    finds(writes, "both have resourceVersion 3", |h| h.writes[1].outcome = h.writes[2].outcome);
}

#[test]
fn writes_that_were_rejected_or_not_sent_are_found() {
    finds(writes, "listed with write 2", |h| h.writes[2].outcome = Outcome::Rejected);
    finds(writes, "listed with write 2", |h| listed(h, 0).elements.insert(2));
    finds(writes, "listed with write 99", |h| listed(h, 0).elements.insert(99));
}

#[test]
fn unknown_writes_and_concurrent_or_cached_lists_may_go_either_way() {
    accepts(writes, |h| h.writes[4].outcome = Outcome::Unknown);
    accepts(writes, |h| h.writes.push(Write { outcome: Outcome::Unknown, ..h.writes[1].clone() }));
    accepts(writes, |h| h.lists[0].end = h.end);
    accepts(writes, |h| {
        h.lists.push(List { consistent: false, start: h.end, end: h.end, ..h.lists[0].clone() })
    });
}

#[test]
fn watches_that_drop_repeat_or_reorder_events_are_found() {
    finds(watches, "missed write 1", |h| h.watches[0].events.remove(1));
    finds(watches, "got resourceVersion 2 after 3", |h| h.watches[0].events.swap(1, 2));
    finds(watches, "got resourceVersion 2 after 2", |h| {
        h.watches[0].events[2] = h.watches[0].events[1].clone()
    });
    finds(watches, "wrong type", |h| h.watches[0].events[1].kind = EventType::Added);
    // A bookmark has passed the deletion.
    finds(watches, "at 5: b is Some", |h| h.watches[0].events.pop());
    accepts(watches, |h| {
        h.watches[0].events.truncate(2);
        h.watches[0].through = 2;
    });
}

#[test]
fn lists_that_differ_from_a_watch_are_found() {
    finds(watches, "differs from the list", |h| listed(h, 2).elements.remove(&0));
    finds(watches, "differs from the list", |h| listed(h, 2).revision = 2);
    finds(watches, "at 3: b is None", |h| h.lists[3].revision = 3);
}

#[test]
fn a_pod_that_runs_twice_is_found() {
    finds(pods, "db-0 started on n2", |h| h.containers[0].last_seen = 44 * SECOND);
    finds(pods, "db-0 started on n1 at 5.0 s", |h| h.containers.push(container("db-0", "n1", 5, 6)));
    accepts(pods, |h| h.containers.push(container("db-1", "n2", 1, 60)));
}

#[test]
fn a_healthy_node_that_goes_not_ready_is_found() {
    finds(nodes, "n2 was healthy", |h| set_ready(h, "n2", &[(0, true), (35, false), (36, true)]));
    finds(nodes, "n1 was healthy", |h| h.faults[0].unhealthy.clear());
    finds(nodes, "NotReady at 14.0 s", |h| set_ready(h, "n1", &[(0, true), (14, false), (44, true)]));
    finds(nodes, "NotReady at 55.0 s", |h| set_ready(h, "n1", &[(35, false), (44, true), (55, false)]));
}

#[test]
fn no_checker_passes_without_evidence() {
    let history = History::default();
    assert!(!ClusterReport { history: &history, verdicts: &check(&history) }.problems().is_empty());
    lacks_evidence(writes, |h| h.lists.pop());
    lacks_evidence(writes, |h| h.writes.iter_mut().for_each(|write| write.outcome = Outcome::Unknown));
    lacks_evidence(watches, |h| h.lists.clear());
    lacks_evidence(pods, |h| h.containers[1].node = "n1".to_owned());
    lacks_evidence(pods, |h| h.faults[0].start = 50 * SECOND);
    lacks_evidence(nodes, |h| set_ready(h, "n2", &[(0, true)]));
}

#[test]
fn an_outage_is_the_longest_gap_within_its_fault() {
    let fault = Fault { start: 100, end: 200, ..Fault::default() };
    assert_eq!(outage::longest(&[10, 160, 190, 900], &fault), 60);
    assert_eq!(outage::longest(&[101, 110, 180, 199], &fault), 70);
    assert_eq!(outage::longest(&[101, 900], &fault), 99);
    assert_eq!(outage::longest(&[], &fault), 100);
}

#[test]
fn the_report_plots_each_outage_and_fails_with_the_run() {
    let mut history = correct();
    history.reconciles = (0..=17).chain(29..60).map(|second| second * SECOND).collect();
    let verdicts = check(&history);
    let report = ClusterReport { history: &history, verdicts: &verdicts };
    let page = report.html();
    assert_eq!(page.matches("<svg").count(), 2);
    for part in [
        "No anomalies found",
        "&lt;n1&gt;",
        "(17.0 to 29.0 s)",
        "(2.0 to 14.0 s)",
        "n1 NotReady",
        "db-0 on n2",
    ] {
        assert!(page.contains(part), "{part}: {page}");
    }
    assert_eq!(report.summary()["faults"][0]["outage_seconds"]["controllers"], 12.0);

    history.failures.push("skiff exited on n2".to_owned());
    let report = ClusterReport { history: &history, verdicts: &verdicts };
    assert!(report.html().contains("Check failed"));
    assert_eq!(report.summary()["passed"], false);
}
