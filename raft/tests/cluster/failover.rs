//! Leaders that die, are cut off, or hand over.

use std::time::Duration;

use skiff_store::{Cluster as _, Store};
use skiff_test_support::wait::expect_that;

use crate::harness::{Cluster, get, once_healthy, put, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_member_takes_any_request() {
    let cluster = Cluster::start(3).await;
    for index in 0..3 {
        let key = format!("from-{index}");
        put(cluster.node(index), &key, "v").await.unwrap();
        for other in 0..3 {
            assert_eq!(get(cluster.node(other), &key, false).await.unwrap().as_deref(), Some("v"));
        }
        // What a member acknowledged, it has applied itself.
        assert_eq!(get(cluster.node(index), &key, true).await.unwrap().as_deref(), Some("v"));
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_leader_is_replaced_and_nothing_acknowledged_is_lost() {
    let mut cluster = Cluster::start(3).await;
    for round in 0..3 {
        let leader = cluster.leader().await;
        for i in 0..10 {
            put(cluster.node(leader), &format!("{round}-{i}"), "v").await.unwrap();
        }
        cluster.crash(leader).await;
        let next = cluster.leader_other_than(Some(leader)).await;
        assert_ne!(next, leader);
        for i in 0..10 {
            let value = get(cluster.node(next), &format!("{round}-{i}"), false).await.unwrap();
            assert_eq!(value.as_deref(), Some("v"), "{round}-{i}");
        }
        cluster.boot(leader).await;
        put(cluster.node(leader), &format!("{round}-back"), "v").await.unwrap();
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_cut_off_serves_nothing_stale() {
    let cluster = Cluster::start(3).await;
    let old = cluster.leader().await;
    put(cluster.node(old), "k", "old").await.unwrap();
    cluster.wires.isolate(cluster.node(old).id());
    let new = cluster.leader_other_than(Some(old)).await;
    put(cluster.node(new), "k", "new").await.unwrap();

    let cut_off = cluster.node(old).clone();
    let read = tokio::spawn(async move { get(&cut_off, "k", false).await });
    until("the old leader notices", || expect_that(cluster.node(old).status(), |status| status.leader == 0))
        .await;
    cluster.wires.heal();
    // Either it failed while cut off or it answered after the cut was healed.
    if let Ok(value) = read.await.unwrap() {
        assert_eq!(value.as_deref(), Some("new"));
    }
    until("the old leader follows", || {
        expect_that(cluster.node(old).status(), |status| status.leader == cluster.node(new).id())
    })
    .await;
    assert_eq!(get(cluster.node(old), "k", false).await.unwrap().as_deref(), Some("new"));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_moves_on_request_and_on_stop() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let target = (leader + 1) % 3;
    let id = cluster.node(target).id();
    assert!(cluster.node(target).move_leader(id).await.is_err(), "only a leader moves leadership");
    cluster.node(leader).move_leader(id).await.unwrap();
    assert_eq!(cluster.leader().await, target);
    put(cluster.node(leader), "k", "v").await.unwrap();

    let before = tokio::time::Instant::now();
    cluster.stop(target).await;
    let next = cluster.leader_other_than(Some(target)).await;
    assert!(before.elapsed() < Duration::from_secs(20));
    assert_eq!(get(cluster.node(next), "k", false).await.unwrap().as_deref(), Some("v"));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_missed_the_log_gets_a_snapshot() {
    let mut cluster = Cluster::start_tuned(3, |config| {
        config.flush_bytes = 2000;
        config.catchup_entries = 5;
        config.log_limit_bytes = 0;
    })
    .await;
    let late = (cluster.leader().await + 1) % 3;
    let mut count = 0;
    // When the log is cut is the flusher's affair: once more where it was busy.
    while cluster.wires.snapshots() == 0 {
        assert!(count < 10_000, "the log was not purged");
        cluster.crash(late).await;
        let leader = cluster.leader_other_than(Some(late)).await;
        for i in count..count + 1000 {
            put(cluster.node(leader), &format!("k{i}"), "some value that takes some space").await.unwrap();
        }
        count += 1000;
        cluster.boot(late).await;
        let revision = cluster.node(leader).status().revision;
        until("the member catches up", || {
            expect_that(cluster.node(late).status(), |status| status.revision >= revision)
        })
        .await;
    }
    for i in 0..count {
        let value = get(cluster.node(late), &format!("k{i}"), true).await.unwrap();
        assert!(value.is_some(), "k{i} is missing");
    }
    // The received state is the one it starts from next time.
    cluster.crash(late).await;
    cluster.boot(late).await;
    assert!(get(cluster.node(late), "k0", false).await.unwrap().is_some());
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_within_the_entries_kept_gets_no_snapshot() {
    assert!(!needs_a_snapshot_after("v").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fewer_large_entries_are_kept() {
    assert!(needs_a_snapshot_after(&"v".repeat(48 << 10)).await);
}

/// Whether a member needs one that has missed fewer writes of a value than entries are kept.
async fn needs_a_snapshot_after(value: &str) -> bool {
    let mut cluster = Cluster::start_tuned(3, |config| {
        config.flush_entries = 50;
        config.catchup_entries = 700;
    })
    .await;
    let leader = cluster.leader().await;
    let (late, next) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.stop(late).await;
    for i in 0..600 {
        put(cluster.node(leader), &format!("k{i}"), value).await.unwrap();
    }
    // A follower cuts its log whoever lags; then it leads.
    let id = cluster.node(next).id();
    cluster.node(leader).move_leader(id).await.unwrap();
    cluster.boot(late).await;
    let revision = cluster.node(leader).status().revision;
    until("the member catches up", || {
        expect_that(cluster.node(late).status(), |status| status.revision >= revision)
    })
    .await;
    let snapshots = cluster.wires.snapshots();
    cluster.end().await;
    snapshots > 0
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_learner_does_not_hold_back_the_log_of_a_sole_voter() {
    let mut cluster = Cluster::start_tuned(1, |config| {
        config.flush_bytes = 1 << 20;
        config.catchup_entries = 5;
        config.log_limit_bytes = 8 << 20;
    })
    .await;
    cluster.published().await;
    let url = cluster.next_url();
    once_healthy(async || cluster.node(0).add(vec![url.clone()], true).await).await.unwrap();
    let learner = cluster.join().await;
    put(cluster.node(0), "k", "v").await.unwrap();
    until("the learner has it", || {
        expect_that(cluster.node(learner).status(), |status| status.revision >= 2)
    })
    .await;
    cluster.crash(learner).await;
    let value = "x".repeat(50_000);
    // 100 MB in all.
    for i in 0..2000 {
        put(cluster.node(0), &format!("k{}", i % 10), &value).await.unwrap();
    }
    // Segments are of 4 MiB: the limit, and those kept ready. How far the log grows before the
    // next look depends on the machine, and the next look on writes; held back, it would stay above
    // what was written.
    let is_cut = || cluster.disk(0).used() < 28 << 20;
    for _ in 0..2000 {
        if is_cut() {
            break;
        }
        put(cluster.node(0), "k", &value).await.unwrap();
    }
    assert!(is_cut(), "the log still has {} bytes", cluster.disk(0).used());
    cluster.boot(learner).await;
    let revision = cluster.node(0).status().revision;
    until("the learner catches up", || {
        expect_that(cluster.node(learner).status(), |status| status.revision >= revision)
    })
    .await;
    assert!(cluster.wires.snapshots() > 0);
    cluster.end().await;
}
