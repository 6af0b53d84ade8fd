//! An etcd with users: who we are there, and who others are that ask us.

use std::time::Duration;

use skiff_remote::{Login, Options};
use skiff_store::conformance::support::*;
use skiff_store::{Access, ApiError, Caller, Store, StoreExt};
use skiff_test_support::tools::{etcdctl, oracle};
use skiff_test_support::{Member, Program, Scratch};

use super::{connect, good};

fn as_user(name: &str, password: &str) -> Options {
    Options { login: Some(Login { name: name.into(), password: password.into() }), ..Options::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_of_a_real_etcd() {
    check(Program::oracle()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_of_skiff_etcd() {
    check(super::skiff()).await;
}

async fn check(program: Program) {
    let scratch = Scratch::new("remote");
    let mut member = good(Member::single(program, scratch.path()).await);
    for line in [
        "user add root:secret",
        "user grant-role root root",
        "role add app",
        "role grant-permission app readwrite app/ --prefix",
        "user add u:hers",
        "user grant-role u app",
        "auth enable",
    ] {
        let words: Vec<&str> = line.split(' ').collect();
        good(etcdctl(&oracle().etcdctl, &member.address(), &words, None).await).ok();
    }
    let store = connect(&member.address(), as_user("u", "hers"));
    put(&*store, "app/a", "1").await;
    assert_error(store.put(put_request("b", "1")).await, ApiError::PermissionDenied);
    let mut watcher = store.watch(watch_spec("app/", "app0", 0));
    put(&*store, "app/a", "2").await;
    assert_eq!(text(&next_events(&mut watcher, 1).await[0].kv.as_ref().unwrap().value), "2");
    let mut forbidden = store.watch(watch_spec("b", "", 0));
    let last = next_item(&mut forbidden).await;
    assert!(
        matches!(&last, skiff_store::watch::WatchItem::Closed(error) if error.to_string().contains("permission denied")),
        "{last:?}"
    );

    // A client of ours is not us.
    let nobody = Caller::default();
    assert_error(store.by(&nobody).range(range_request("app/a", "")).await, ApiError::UserEmpty);
    assert_error(store.authorize(&nobody, Access::Read(b"app/a", b"")), ApiError::PermissionDenied);
    let somebody = Caller { user: "root".into(), auth_revision: 9 };
    assert_error(store.by(&somebody).range(range_request("app/a", "")).await, ApiError::PermissionDenied);

    // The tokens it gave are forgotten; the watch goes on too.
    good(member.stop().await);
    good(member.start());
    put(&*store, "app/a", "3").await;
    assert_eq!(text(&next_events(&mut watcher, 1).await[0].kv.as_ref().unwrap().value), "3");

    let options = Options { timeout: Duration::from_secs(3), ..as_user("u", "wrong") };
    let stranger = connect(&member.address(), options);
    assert_error(stranger.put(put_request("app/a", "4")).await, ApiError::AuthFailed);
}
