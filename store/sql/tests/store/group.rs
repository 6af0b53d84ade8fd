//! Servers on different members of a MySQL replication group, each of which takes writes.

use skiff_store::conformance::support::*;
use skiff_store::{Code, StoreExt};

use crate::base::Base;
use crate::faults::{some_work, survive_on};
use crate::galera::{assert_one_order, two};
use crate::support::{MysqlGroup, Stop};

/// Revisions are one order without holes, nothing acknowledged is lost, watchers of both see all, whatever
/// happens to one of the members.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by make soak"]
async fn servers_on_two_members_share_one_order_soak() {
    let Some(mut group) = tokio::task::block_in_place(|| MysqlGroup::start(3)) else { return };
    let bases = [0, 1].map(|member| Base::at(&group.endpoint(member, "kubernetes")));
    survive_on(two(&bases).await, async {
        for _ in 0..3 {
            some_work(&bases[0]).await;
        }
        tokio::task::block_in_place(|| group.stop(1, Stop::Kill));
        some_work(&bases[0]).await;
        tokio::task::block_in_place(|| group.resume(1));
        some_work(&bases[1]).await;
        tokio::task::block_in_place(|| group.leave(1));
        some_work(&bases[0]).await;
        tokio::task::block_in_place(|| group.come_back(1));
        some_work(&bases[1]).await;
    })
    .await;
    assert_one_order(&bases).await;
}

/// A member that left its group still answers, but of what was.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_left_its_group_is_not_read() {
    let Some(group) = tokio::task::block_in_place(|| MysqlGroup::start(2)) else { return };
    let bases = [0, 1].map(|member| Base::at(&group.endpoint(member, "kubernetes")));
    let [one, other] = two(&bases).await;
    put(&*one, "a", "old").await;
    assert_eq!(text(&get(&*other, "a").await.unwrap().value), "old");
    tokio::task::block_in_place(|| group.leave(1));
    put(&*one, "a", "new").await;
    let refused = other.range(everything()).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable, "{refused}");
    tokio::task::block_in_place(|| group.come_back(1));
    assert_eq!(text(&get(&*other, "a").await.unwrap().value), "new");
    one.stop().await;
    other.stop().await;
}
