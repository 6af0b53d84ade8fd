//! Disks without room, and disks that fail: a member waits and goes on.

use skiff_raft::disk::Fault;
use skiff_store::pb::etcdserverpb as pb;
use skiff_store::{ApiError, Cluster as _, Error, NodeError, Store, StoreExt};
use skiff_test_support::wait::{ensure, expect_eq, expect_that};

use crate::harness::{Cluster, get, put, until};

/// Such an error once ended the member.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_without_room_waits_and_the_member_stays() {
    let mut cluster = Cluster::start_tuned(3, |config| {
        config.flush_bytes = 2000;
        config.catchup_entries = 5;
        config.log_limit_bytes = 0;
    })
    .await;
    let leader = cluster.leader().await;
    let late = (leader + 1) % 3;
    // A member that stops with an entry that it has not applied serves no read until it has, which takes the snapshot.
    // So the cluster's own first entries come before the write.
    cluster.published().await;
    until("there is a cluster version", || {
        expect_that(cluster.node(leader).status(), |status| !status.cluster_version.is_empty())
    })
    .await;
    put(cluster.node(leader), "before", "v").await.unwrap();
    until("the member has it", || expect_that(cluster.node(late).status(), |status| status.revision >= 2))
        .await;
    cluster.stop(late).await;
    for i in 0..1000 {
        put(cluster.node(leader), &format!("k{i}"), "some value that takes some space").await.unwrap();
    }
    cluster.set_full(late, true);
    cluster.boot(late).await;
    let node = cluster.node(late).clone();
    until("the member says what it lacks", || {
        expect_that(node.status().errors, |errors| {
            errors.iter().any(|error| error.contains("failed to write the"))
        })
    })
    .await;
    assert!(node.ended().borrow().is_none(), "it stays up");
    assert_eq!(get(&node, "before", true).await.unwrap().as_deref(), Some("v"), "its state is readable");
    // The others have room, and are enough to go on.
    let others = cluster.node(leader).clone();
    put(&others, "meanwhile", "v").await.unwrap();
    assert!(others.status().alarms.is_empty());

    cluster.set_full(late, false);
    put(&others, "after", "v").await.unwrap();
    let revision = others.status().revision;
    until("the member catches up", || expect_that(node.status(), |status| status.revision >= revision)).await;
    until("its errors are gone", || expect_that(node.status().errors, Vec::is_empty)).await;
    let request = pb::HashKvRequest { revision };
    let hashes = (node.hash_kv(request).await.unwrap().hash, others.hash_kv(request).await.unwrap().hash);
    assert_eq!(hashes.0, hashes.1);
    // The received state is the one it starts from next time.
    cluster.crash(late).await;
    cluster.boot(late).await;
    assert!(get(cluster.node(late), "k999", false).await.unwrap().is_some());
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn too_few_members_with_room_refuse_writes() {
    let mut cluster = Cluster::start(3).await;
    for index in [0, 1] {
        cluster.crash(index).await;
        // More than any disk has free.
        cluster.members[index].config.disk_reserve = 1 << 60;
        cluster.boot(index).await;
    }
    let node = cluster.node(2).clone();
    until("both alarms are raised", || expect_that(node.status(), |status| status.alarms.len() == 2)).await;
    let refused = put(&node, "refused", "v").await;
    assert!(matches!(refused, Err(Error::Api(ApiError::NoSpace))), "{refused:?}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_is_not_removed_where_the_rest_would_lack_room() {
    let mut cluster = Cluster::start(3).await;
    cluster.published().await;
    cluster.crash(2).await;
    cluster.members[2].config.disk_reserve = 1 << 60;
    cluster.boot(2).await;
    (0..3).for_each(|index| cluster.node(index).allow_early_reconfiguration());
    let (node, full) = (cluster.node(0).clone(), cluster.node(2).clone());
    until("it is full, and follows", || {
        expect_that(full.status(), |status| {
            !status.errors.is_empty() && ![0, full.id()].contains(&status.leader)
        })
    })
    .await;
    put(&full, "k", "v").await.unwrap();
    let refused = node.remove(cluster.node(1).id()).await;
    assert!(matches!(refused, Err(Error::Node(NodeError::UnhealthyCluster))), "{refused:?}");
    assert_eq!(node.remove(full.id()).await.unwrap().len(), 2);
    cluster.end().await;
}

/// Two full members would otherwise hand leadership to each other for ever: among equals the
/// one with the highest id is taken.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_leader_hands_over_to_one_with_room() {
    let mut cluster = Cluster::start(5).await;
    let mut by_id: Vec<usize> = (0..5).collect();
    by_id.sort_by_key(|index| cluster.node(*index).id());
    let full = [by_id[3], by_id[4]];
    for index in full {
        cluster.crash(index).await;
        // More than any disk has free.
        cluster.members[index].config.disk_reserve = 1 << 60;
        cluster.boot(index).await;
    }
    let leader = cluster.leader().await;
    if !full.contains(&leader) {
        // Where that one has handed over again already, the better.
        let _ = cluster.node(leader).move_leader(cluster.node(full[0]).id()).await;
    }
    let leads = |index: &usize| cluster.node(*index).status().leader == cluster.node(*index).id();
    let leader = until("one with room leads", || {
        let leader = (0..5).find(leads);
        leader
            .filter(|index| !full.contains(index))
            .ok_or_else(|| format!("{leader:?} leads, {full:?} are full"))
    })
    .await;
    put(cluster.node(leader), "k", "v").await.unwrap();
    assert!(cluster.node(leader).status().alarms.is_empty());
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quota_alarm_outlives_restarts_until_it_is_ended() {
    let mut cluster = Cluster::start_tuned(3, |config| config.quota_bytes = 40_000).await;
    let value = "x".repeat(1000);
    let mut filled = 0;
    let refused = loop {
        match put(cluster.node(0), &format!("k{filled}"), &value).await {
            Ok(_) => filled += 1,
            Err(error) => break error,
        }
        assert!(filled < 100, "the quota is not kept");
    };
    assert!(matches!(refused, Error::Api(ApiError::NoSpace)), "{refused}");
    for index in 0..3 {
        cluster.crash(index).await;
    }
    for index in 0..3 {
        cluster.boot(index).await;
    }
    let leader = cluster.leader().await;
    let node = cluster.node(leader);
    assert_eq!(get(node, "k0", false).await.unwrap(), Some(value.clone()));
    let alarms = node.status().alarms;
    assert_eq!(alarms.len(), 1, "{alarms:?}");
    let refused = put(node, "small", "v").await;
    assert!(matches!(refused, Err(Error::Api(ApiError::NoSpace))), "{refused:?}");

    // As an operator does it: remove, compact, end the alarm.
    let all = pb::DeleteRangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
    let revision = node.delete_range(all).await.unwrap().header.unwrap().revision;
    node.compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
    // The member that was asked last has raised its own beside the first.
    for alarm in node.status().alarms {
        let end = pb::AlarmRequest {
            action: pb::alarm_request::AlarmAction::Deactivate as i32,
            member_id: alarm.member_id,
            alarm: alarm.alarm,
        };
        node.alarm(end).await.unwrap();
    }
    put(node, "small", "v").await.unwrap();
    for index in 0..3 {
        cluster.crash(index).await;
        cluster.boot(index).await;
    }
    let leader = cluster.leader().await;
    // Read through the cluster: by then this member has applied everything.
    assert_eq!(get(cluster.node(leader), "small", false).await.unwrap().as_deref(), Some("v"));
    assert!(cluster.node(leader).status().alarms.is_empty(), "an ended alarm does not come back");
    cluster.end().await;
}

/// Restarts the only member with another reserve; `1 << 60` is more than any disk has free.
async fn restart_with_reserve(cluster: &mut Cluster, reserve: u64) {
    cluster.crash(0).await;
    cluster.members[0].config.disk_reserve = reserve;
    cluster.boot(0).await;
    cluster.leader().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_alarm_of_a_full_disk_ends_by_itself_after_a_restart() {
    let mut cluster = Cluster::start_tuned(1, |config| config.disk_reserve = 1 << 60).await;
    until("the alarm is raised", || expect_that(cluster.node(0).status(), |status| status.alarms.len() == 1))
        .await;
    assert_eq!(cluster.node(0).storage_fault(), None, "a full disk fails no liveness probe");
    restart_with_reserve(&mut cluster, 1 << 60).await;
    let refused = put(cluster.node(0), "k", "v").await;
    assert!(matches!(refused, Err(Error::Api(ApiError::NoSpace))), "{refused:?}");
    restart_with_reserve(&mut cluster, 1).await;
    get(cluster.node(0), "k", false).await.unwrap();
    until("the alarm ends", || expect_that(cluster.node(0).status(), |status| status.alarms.is_empty()))
        .await;
    put(cluster.node(0), "k", "v").await.unwrap();
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operators_alarm_outlasts_a_full_disk() {
    let mut cluster = Cluster::start(3).await;
    let (raised, witness) = (cluster.node(0).id(), cluster.node(1).id());
    let request = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Activate as i32,
        member_id: raised,
        alarm: pb::AlarmType::Nospace as i32,
    };
    cluster.node(0).alarm(request).await.unwrap();
    // The second member's own alarm comes and goes after the first has looked at its disk.
    for (reserve, expected) in [(1 << 60, vec![raised.min(witness), raised.max(witness)]), (1, vec![raised])]
    {
        for index in [0, 1] {
            cluster.crash(index).await;
            cluster.members[index].config.disk_reserve = reserve;
            cluster.boot(index).await;
        }
        let alarms = || cluster.node(2).status().alarms.into_iter().map(|alarm| alarm.member_id);
        until("the other member's alarm changes", || expect_eq(alarms().collect::<Vec<_>>(), &expected[..]))
            .await;
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_log_fails_says_why_and_raises_no_alarm() {
    let cluster = Cluster::start(3).await;
    let failing = cluster.leader().await;
    let node = cluster.node(failing).clone();
    cluster.disk(failing).inject(Fault::FailSyncs(u32::MAX));
    // Whatever comes of it: the others may commit it alone.
    let _ = put(&node, "k", "v").await;
    until("there is a fault", || expect_that(node.storage_fault(), Option::is_some)).await;
    let errors = node.status().errors;
    assert!(errors.iter().any(|error| error.contains("failed to write the log")), "{errors:?}");
    let leader = cluster.node(cluster.leader_other_than(Some(failing)).await).clone();
    let revision = put(&leader, "meanwhile", "v").await.unwrap();
    assert!(leader.status().alarms.is_empty());

    cluster.disk(failing).clear_faults();
    until("it goes on", || {
        expect_that((node.storage_fault(), node.status().revision), |(fault, at)| {
            fault.is_none() && *at >= revision
        })
    })
    .await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fatal_error_of_raft_keeps_its_reason() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let (away, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let node = cluster.node(leader).clone();
    // openraft probes a member that never answered with a few entries, which end before the damage. This write
    // needs the member's answer.
    cluster.stop(other).await;
    put(&node, "answered", "v").await.unwrap();
    cluster.boot(other).await;
    cluster.published().await;
    cluster.stop(away).await;
    // More than the cache holds: whoever sends them to the lagging member reads the file.
    for i in 0..30 {
        put(&node, &format!("k{i}"), &"x".repeat(100_000)).await.unwrap();
    }
    let segment = cluster.members[leader].config.data_dir.join("member/wal/0000000000000001.wal");
    assert!(cluster.disk(leader).flip_bit(&segment, 450_000, 0));
    // The member stays away: an attempt that was read before the damage must not reach it.
    until("the leader ends", || ensure(node.ended().borrow().is_some(), "it runs")).await;
    let told = [
        format!("{:?}", *node.ended().borrow()),
        node.status().errors.join(" "),
        node.storage_fault().unwrap(),
        put(&node, "k", "v").await.unwrap_err().to_string(),
    ];
    assert!(told.iter().all(|text| text.contains(segment.to_str().unwrap())), "{told:#?}");
    cluster.end().await;
}
