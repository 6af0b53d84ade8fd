//! Members that die, hang and come back under the store.

use std::time::Duration;

use skiff_remote::{Options, RemoteStore};
use skiff_store::conformance::support::*;
use skiff_store::watch::{WatchItem, Watcher};
use skiff_store::{Cluster as _, Error, NodeError, Store, StoreExt};
use skiff_test_support::{Cluster, ClusterOptions, Member, Program, Scratch};

use super::{connect, good};

/// Writes numbers to one key until told otherwise; answers what was acknowledged.
async fn write(store: &RemoteStore, stop: &tokio::sync::watch::Receiver<bool>) -> Vec<i64> {
    let mut acknowledged = Vec::new();
    for number in 0.. {
        if *stop.borrow() {
            break;
        }
        match store.put(put_request("k", &number.to_string())).await {
            Ok(_) => acknowledged.push(number),
            // Nobody knows, or nothing happened; both go away by themselves.
            Err(Error::Node(_) | Error::Unavailable(_)) => {}
            Err(error) => panic!("{error}"),
        }
    }
    acknowledged
}

/// Every number that a watch tells, from behind a revision through another, checked to come in
/// order. What was sent and not answered may still be written later: that is left out.
async fn numbers(watcher: &mut Watcher, after: i64, through: i64) -> Vec<i64> {
    let (mut numbers, mut last) = (Vec::new(), after);
    while last < through {
        let WatchItem::Events { revision, events } = next_item(watcher).await else { panic!("it ended") };
        for event in events {
            let kv = event.kv.expect("a pair");
            assert!(kv.mod_revision > last, "revision {} after {last}", kv.mod_revision);
            last = kv.mod_revision;
            if last <= through {
                numbers.push(text(&kv.value).parse().expect("a number"));
            }
        }
        assert_eq!(revision, last);
    }
    numbers
}

async fn survive(program: Program) {
    let scratch = Scratch::new("remote");
    let mut cluster = good(Cluster::start(ClusterOptions::three(program), scratch.path()).await);
    let store = connect(&cluster.endpoints(), Options::default());
    let first = put(&*store, "k", "-1").await;
    let (stop, stopping) = tokio::sync::watch::channel(false);
    // It begins now, and is told the end when that is known.
    let mut watcher = store.watch(watch_spec("k", "", first + 1));
    let faults = async {
        for index in [0, 1, 2] {
            cluster.members[index].kill();
            until("two of three serve", async || store.put(put_request("other", "")).await.is_ok()).await;
            good(cluster.restart_member(index).await);
        }
        let leader = good(cluster.leader().await);
        cluster.members[leader].freeze(true);
        // With one member that hangs the others serve.
        until("writes go on", async || store.put(put_request("other", "")).await.is_ok()).await;
        cluster.members[leader].freeze(false);
        stop.send_replace(true);
    };
    let (acknowledged, ()) = tokio::join!(write(&store, &stopping), faults);
    assert!(acknowledged.len() > 10, "{}", acknowledged.len());
    until("a last write", async || store.put(put_request("k", "1000000000")).await.is_ok()).await;
    let end = get(&*store, "k").await.expect("the key").mod_revision;

    let live = numbers(&mut watcher, first, end).await;
    let later = numbers(&mut store.watch(watch_spec("k", "", first + 1)), first, end).await;
    let missed: Vec<_> = later.iter().filter(|number| !live.contains(number)).collect();
    assert!(missed.is_empty(), "the watch that lived through it missed {missed:?}");
    assert_eq!(live.len(), later.len(), "the watch that lived through it told of more");
    let lost: Vec<_> = acknowledged.iter().filter(|number| !live.contains(number)).collect();
    assert!(lost.is_empty(), "acknowledged and gone: {lost:?}");
    // A write whose outcome is not known may come late, but is not done again.
    let mut once = live.clone();
    once.sort();
    once.dedup();
    assert_eq!(once.len(), live.len(), "a write was done twice");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_lost_or_doubled_while_members_of_etcd_die() {
    survive(Program::oracle()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_lost_or_doubled_while_members_of_skiff_die() {
    survive(super::skiff()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_waits_for_its_etcd_and_says_when_it_does_not_come() {
    let scratch = Scratch::new("remote");
    let mut member = good(Member::single(Program::oracle(), scratch.path()).await);
    let options = Options { timeout: Duration::from_secs(2), ..Options::default() };
    let (hurried, patient) =
        (connect(&member.address(), options), connect(&member.address(), Options::default()));
    put(&*patient, "a", "1").await;
    put(&*hurried, "a", "1").await;
    good(member.stop().await);
    // Nothing was sent, so nothing can have happened.
    let error = hurried.put(put_request("a", "2")).await.expect_err("nobody is there");
    assert!(matches!(&error, Error::Unavailable(text) if text.contains(&member.address())), "{error:?}");
    let (written, started) = tokio::join!(patient.put(put_request("a", "3")), async { member.start() });
    good(started);
    assert_eq!(revision(&written.expect("it waits").header), 4);
    assert_eq!(patient.members(true).await.expect("members").len(), 1);

    // One that hangs has got the request: nobody knows.
    member.freeze(true);
    let error = hurried.put(put_request("a", "4")).await.expect_err("it hangs");
    assert!(matches!(error, Error::Node(NodeError::Timeout)), "{error:?}");
    member.freeze(false);
    until("it goes on", async || hurried.put(put_request("a", "5")).await.is_ok()).await;
}
