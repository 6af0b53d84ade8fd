//! Members that join, are promoted, move and leave.

use std::sync::Arc;

use skiff_store::Cluster;
use skiff_store::error::{ApiError, Error};

use super::member::cluster;
use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_joins_is_promoted_and_another_member_is_removed() {
    let mut members = cluster(3, &Arc::default(), |_| ()).await;
    put(&members[0], "key", "1").await;
    let mut joining = Member::joining("m3", &members.iter().collect::<Vec<_>>());
    let (added, all) = eventually("a learner is added", async || {
        members[0].node().add(vec![joining.url()], true).await.map_err(|error| error.to_string())
    })
    .await;
    assert_eq!((all.len(), added.is_learner), (4, true));

    let early = members[0].node().promote(added.id).await.unwrap_err();
    assert!(matches!(early, Error::Api(ApiError::LearnerNotReady)), "{early}");
    joining.start().await;
    assert_eq!(joining.node().id(), added.id);
    let all = eventually("the learner is promoted", async || {
        members[0].node().promote(added.id).await.map_err(|error| error.to_string())
    });
    assert!(all.await.iter().all(|member| !member.is_learner));

    let mut leaving = members.remove(2);
    let left = eventually("a member is removed", async || {
        members[0].node().remove(leaving.node().id()).await.map_err(|error| error.to_string())
    });
    assert_eq!(left.await.len(), 3);
    leaving.kill().await;
    put(&joining, "key", "2").await;
    agree(&[&joining, &members[0], &members[1]]).await;
    assert_eq!(get(&joining, "key", false).await.unwrap().as_deref(), Some("2"));
}

/// Two of three members start at new addresses. Only the former leader can be elected: it has the newest log.
async fn a_majority_moves(leader_moves: bool) {
    let mut members = cluster(3, &Arc::default(), |_| ()).await;
    put(&members[0], "key", "1").await;
    let name = leader(&members.iter().collect::<Vec<_>>()).await.name.clone();
    members.sort_by_key(|member| member.name != name);
    members[1].kill().await;
    members[2].kill().await;
    let unreplicated = members[0].node().put(put_request("unreplicated", ""));
    assert!(!matches!(tokio::time::timeout(Duration::from_millis(500), unreplicated).await, Ok(Ok(_))));
    if leader_moves {
        members[0].kill().await;
    }
    let stays = if leader_moves { 2 } else { 0 };
    for index in (0..3).filter(|index| *index != stays) {
        members[index].readdress();
        members[index].start().await;
    }
    if leader_moves {
        members[stays].start().await;
    }
    let moves = members.iter().map(|member| member.node().move_to(vec![member.url()]));
    let moved =
        tokio::time::timeout(DEADLINE, futures::future::join_all(moves)).await.expect("they are found");
    for (index, before) in moved.into_iter().enumerate() {
        assert_eq!(before.unwrap().is_none(), index == stays);
    }
    put(&members[1], "key", "2").await;
    agree(&members.iter().collect::<Vec<_>>()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_majority_moves_away_from_the_leader() {
    a_majority_moves(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_majority_moves_with_the_leader() {
    a_majority_moves(true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_members_move_to_new_addresses_and_then_to_each_other_s() {
    let mut members = cluster(3, &Arc::default(), |_| ()).await;
    put(&members[0], "key", "1").await;
    for is_exchange in [false, true] {
        agree(&members.iter().collect::<Vec<_>>()).await;
        let former: Vec<_> = members.iter().map(|member| member.address).collect();
        for (index, member) in members.iter_mut().enumerate() {
            member.kill().await;
            match is_exchange {
                true => member.address = former[(index + 1) % 3],
                false => member.readdress(),
            }
        }
        for member in &mut members {
            member.start().await;
        }
        let seeds = Vec::from_iter((!is_exchange).then(|| members[0].url()));
        let searches = futures::future::join_all(members.iter().map(async |member| {
            loop {
                member.node().find_members(&member.url(), async { seeds.clone() }).await;
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }));
        let moves = futures::future::try_join_all(members.iter().map(|m| m.node().move_to(vec![m.url()])));
        let recorded = async {
            tokio::time::timeout(DEADLINE, moves).await.expect("they are found").unwrap();
            put(&members[1], "key", "2").await;
            agree(&members.iter().collect::<Vec<_>>()).await;
            members[2].node().members(false).await.unwrap()
        };
        let recorded = tokio::select! {
            _ = searches => unreachable!(),
            recorded = recorded => recorded,
        };
        for member in &members {
            assert!(recorded.iter().any(|own| own.name == member.name && own.peer_ur_ls == [member.url()]));
        }
    }
}
