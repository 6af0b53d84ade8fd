//! Members that come and go.

use skiff_raft::node::{End, InitialState};
use skiff_store::pb::etcdserverpb::DowngradeRequest;
use skiff_store::{ApiError, Cluster as _, Error, NodeError, Store};
use skiff_test_support::wait::{expect_eq, expect_that};

use crate::harness::{Cluster, get, once_healthy, put, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_know_each_other() {
    let cluster = Cluster::start(3).await;
    let node = cluster.node(0);
    cluster.published().await;
    let members = node.members(true).await.unwrap();
    assert_eq!(members.len(), 3);
    assert!(members.is_sorted_by_key(|member| member.id));
    assert!(members.iter().all(|m| !m.is_learner && m.client_ur_ls.len() == 1 && m.peer_ur_ls.len() == 1));
    until("there is a cluster version", || {
        expect_that(node.status(), |status| status.cluster_version == "3.6.0")
    })
    .await;
    cluster.end().await;
}

/// Members are replaced by newer ones one by one: the cluster is as old as its oldest member, and what
/// was written before is read on.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_clusters_version_rises_with_the_last_member() {
    let mut cluster = Cluster::start_tuned(3, |config| config.version = "3.6.6".into()).await;
    let are = |cluster: &Cluster, version: &str| {
        cluster.running().try_for_each(|node| expect_eq(node.status().cluster_version, version))
    };
    until("there is a cluster version", || are(&cluster, "3.6.0")).await;
    put(cluster.node(0), "k", "v").await.unwrap();
    for index in 0..3 {
        are(&cluster, "3.6.0").unwrap();
        cluster.stop(index).await;
        cluster.members[index].config.version = "3.7.0".into();
        cluster.boot(index).await;
        cluster.leader().await;
        assert_eq!(get(cluster.node(index), "k", false).await.unwrap().as_deref(), Some("v"));
    }
    until("all have the newer version", || are(&cluster, "3.7.0")).await;
    assert!(cluster.running().all(|node| node.status().storage_version == "3.7.0"));
    let ask = async |version: &str| {
        let validate = DowngradeRequest { version: version.to_owned(), ..Default::default() };
        cluster.node(0).downgrade(validate).await
    };
    assert_eq!(ask("3.6.0").await.unwrap(), "3.7.0");
    for wrong in ["3.5.0", "3.7.0", "3.8.0"] {
        let refused = ask(wrong).await;
        assert!(matches!(refused, Err(Error::Api(ApiError::InvalidDowngradeTargetVersion))), "{refused:?}");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_joins_catches_up_and_is_promoted() {
    let mut cluster = Cluster::start(3).await;
    cluster.published().await;
    let leader = cluster.leader().await;
    for i in 0..50 {
        put(cluster.node(leader), &format!("k{i}"), "v").await.unwrap();
    }
    let url = cluster.next_url();
    let (added, members) =
        once_healthy(async || cluster.node(leader).add(vec![url.clone()], true).await).await.unwrap();
    assert!(added.is_learner);
    assert_eq!(members.len(), 4);
    let again = cluster.node(leader).add(vec![url], true).await;
    assert!(matches!(again, Err(Error::Api(ApiError::PeerUrlExists))), "{again:?}");
    let second = cluster.node(leader).add(vec!["http://10.9.9.9:1".into()], true).await;
    assert!(matches!(second, Err(Error::Api(ApiError::TooManyLearners))), "{second:?}");
    let early = cluster.node(leader).promote(added.id).await;
    assert!(matches!(early, Err(Error::Api(ApiError::LearnerNotReady))), "{early:?}");

    let learner = cluster.join().await;
    assert_eq!(cluster.node(learner).id(), added.id);
    until("the learner catches up", || {
        expect_that(cluster.node(learner).status(), |status| status.revision >= 51)
    })
    .await;
    until("the learner knows what it is", || {
        expect_that(cluster.node(learner).status(), |status| status.is_learner)
    })
    .await;
    assert_eq!(get(cluster.node(learner), "k0", true).await.unwrap().as_deref(), Some("v"));
    let refused = get(cluster.node(learner), "k0", false).await;
    assert!(matches!(refused, Err(Error::Node(NodeError::NotSupportedForLearner))), "{refused:?}");

    let members = cluster.node((leader + 1) % 3).promote(added.id).await.unwrap();
    assert!(members.iter().all(|member| !member.is_learner));
    until("the member notices", || expect_that(cluster.node(learner).status(), |status| !status.is_learner))
        .await;
    put(cluster.node(learner), "from-the-new", "v").await.unwrap();
    let voter = cluster.node(leader).promote(added.id).await;
    assert!(matches!(voter, Err(Error::Api(ApiError::MemberNotLearner))), "{voter:?}");
    cluster.end().await;
}

/// Whoever replaces members one by one takes the next one down as soon as the new one answers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_added_member_counts_from_its_first_answer() {
    let mut cluster = Cluster::start(2).await;
    put(cluster.node(0), "k", "v").await.unwrap();
    cluster.published().await;
    let url = cluster.next_url();
    once_healthy(async || cluster.node(0).add(vec![url.clone()], false).await).await.unwrap();
    let new = cluster.join().await;
    assert_eq!(get(cluster.node(new), "k", false).await.unwrap().as_deref(), Some("v"));
    let leader = cluster.leader().await;
    cluster.crash(leader).await;
    let next = cluster.leader_other_than(Some(leader)).await;
    put(cluster.node(next), "after", "v").await.unwrap();
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_member_grows_to_three_and_shrinks_again() {
    let mut cluster = Cluster::start(1).await;
    put(cluster.node(0), "k", "v").await.unwrap();
    cluster.published().await;
    for size in 2..=3 {
        let url = cluster.next_url();
        let (added, _) =
            once_healthy(async || cluster.node(0).add(vec![url.clone()], false).await).await.unwrap();
        assert!(!added.is_learner);
        // It has not started: the others go on without it.
        for _ in 0..300 {
            put(cluster.node(0), "while-waiting", "v").await.unwrap();
        }
        let index = cluster.join().await;
        until("the member publishes", || {
            let members = futures::executor::block_on(cluster.node(0).members(false)).unwrap();
            expect_that(members, |members| {
                members.iter().filter(|member| !member.name.is_empty()).count() == size
            })
        })
        .await;
        assert_eq!(get(cluster.node(index), "k", false).await.unwrap().as_deref(), Some("v"));
    }
    let leader = cluster.leader().await;
    let leaves = (leader + 1) % 3;
    let id = cluster.node(leaves).id();
    let left = once_healthy(async || cluster.node(leader).remove(id).await).await.unwrap();
    assert_eq!(left.len(), 2);
    put(cluster.node(leader), "after", "v").await.unwrap();
    let gone = cluster.node(leader).remove(id).await;
    assert!(matches!(gone, Err(Error::Api(ApiError::MemberNotFound))), "{gone:?}");
    let ended = cluster.node(leaves).ended();
    until("the removed member ends", || {
        expect_that(ended.borrow().clone(), |end| matches!(end, Some(End::Removed)))
    })
    .await;
    let error = put(cluster.node(leaves), "k", "v").await;
    assert!(error.is_err());
    // Its data directory does not start again.
    cluster.stop(leaves).await;
    let error = cluster.try_boot(leaves).await.err().expect("refused");
    assert!(error.to_string().contains("removed"), "{error}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_leader_steps_down_and_the_rest_goes_on() {
    let cluster = Cluster::start(3).await;
    cluster.published().await;
    let leader = cluster.leader().await;
    let id = cluster.node(leader).id();
    put(cluster.node(leader), "k", "v").await.unwrap();
    once_healthy(async || cluster.node((leader + 1) % 3).remove(id).await).await.unwrap();
    let next = cluster.leader_other_than(Some(leader)).await;
    put(cluster.node(next), "k", "w").await.unwrap();
    assert_eq!(cluster.node(next).members(true).await.unwrap().len(), 2);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_lost_its_data_does_not_begin_anew() {
    let mut cluster = Cluster::start(3).await;
    cluster.published().await;
    let leader = cluster.leader().await;
    let lost = (leader + 1) % 3;
    cluster.stop(lost).await;
    cluster.wipe(lost);
    for state in [InitialState::New, InitialState::Existing] {
        cluster.members[lost].config.initial_state = state;
        let error = cluster.try_boot(lost).await.err().expect("refused");
        assert!(error.to_string().contains("already been bootstrapped"), "{state:?}: {error}");
    }
    cluster.end().await;
}

/// Nobody is there to refuse its start, and with a member that lags it would be a quorum.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_lost_its_data_elects_nobody() {
    let mut cluster = Cluster::start(3).await;
    cluster.published().await;
    let leader = cluster.leader().await;
    let (lost, lagging) = ((leader + 1) % 3, (leader + 2) % 3);
    until("all names are everywhere", || {
        let members = futures::executor::block_on(cluster.node(lagging).members(false)).unwrap();
        expect_that(members, |members| members.iter().all(|member| !member.name.is_empty()))
    })
    .await;
    cluster.stop(lagging).await;
    put(cluster.node(leader), "acknowledged", "v").await.unwrap();
    cluster.crash(leader).await;
    cluster.crash(lost).await;
    cluster.wipe(lost);
    cluster.boot(lost).await;
    cluster.boot(lagging).await;
    let refused = put(cluster.node(lagging), "later", "v").await;
    assert!(refused.is_err(), "{refused:?}");
    cluster.boot(leader).await;
    cluster.leader().await;
    assert_eq!(get(cluster.node(lagging), "acknowledged", false).await.unwrap().as_deref(), Some("v"));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_initial_member_that_starts_late_has_its_vote() {
    let mut cluster = Cluster::prepared(3, |_| ());
    cluster.boot(0).await;
    cluster.boot(1).await;
    let leader = cluster.leader().await;
    put(cluster.node(leader), "k", "v").await.unwrap();
    cluster.crash(leader).await;
    cluster.boot(2).await;
    cluster.leader_other_than(Some(leader)).await;
    assert_eq!(get(cluster.node(2), "k", false).await.unwrap().as_deref(), Some("v"));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_strict_check_wants_a_quorum_that_has_been_connected_for_a_while() {
    let begun = std::time::Instant::now();
    let mut cluster = Cluster::start(3).await;
    cluster.published().await;
    let leader = cluster.leader().await;
    // An id follows from the URL and the second, and is never used again.
    let port = std::sync::atomic::AtomicU16::new(1);
    let url = || vec![format!("http://10.9.9.9:{}", port.fetch_add(1, std::sync::atomic::Ordering::Relaxed))];
    let (learner, _) = once_healthy(async || cluster.node(leader).add(url(), true).await).await.unwrap();
    assert!(begun.elapsed().as_secs() >= 5, "a learner was added after {:?}", begun.elapsed());
    cluster.node(leader).remove(learner.id).await.unwrap();

    let (down, up) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.crash(down).await;
    // Until its heartbeats are missed.
    while let Ok((learner, _)) = cluster.node(leader).add(url(), true).await {
        cluster.node(leader).remove(learner.id).await.unwrap();
        assert!(begun.elapsed().as_secs() < 60, "learners are added although a voter is down");
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    }
    let refused = [
        cluster.node(leader).add(url(), true).await.err(),
        cluster.node(leader).add(url(), false).await.err(),
        cluster.node(leader).remove(cluster.node(up).id()).await.err(),
    ];
    assert!(
        refused.iter().all(|e| matches!(e, Some(Error::Node(NodeError::UnhealthyCluster)))),
        "{refused:?}"
    );
    cluster.node(leader).allow_early_reconfiguration();
    cluster.node(leader).add(url(), true).await.unwrap();
    cluster.end().await;
}

/// Members that have nothing to do send heartbeats, and hardly anything else.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_members_ask_nothing() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    cluster.published().await;
    until("the version is decided", || {
        expect_that(cluster.node(leader).status(), |status| !status.cluster_version.is_empty())
    })
    .await;
    let (begun, asked) = cluster.wires.traffic();
    until("some heartbeats are sent", || expect_that(cluster.wires.traffic().0, |sent| *sent >= begun + 60))
        .await;
    let asked = cluster.wires.traffic().1 - asked;
    assert!(asked <= 12, "{asked} questions during 60 heartbeats");
    cluster.end().await;
}
