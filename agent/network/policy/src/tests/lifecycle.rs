//! Pods that come and go, restarts, and failures.

use futures::FutureExt;
use serde_json::{Value, json};
use skiff_test_support::wait::{ensure, expect_contains, expect_eq, expect_that};

use super::node::{Node, addresses, at, expect, is_dropped, passes, pod, policy, rules, sh, socket, until};
use crate::Start;
use crate::ruleset::Ruleset;
use crate::table::Table;

/// Only `friend` may reach `web`.
fn friends_only() -> Value {
    let ingress = json!([{"from": [{"podSelector": {"matchLabels": {"app": "friend"}}}]}]);
    policy("web", json!({"podSelector": {"matchLabels": {"app": "web"}}, "ingress": ingress}))
}

/// The table's content, in no particular order.
fn content() -> Option<Ruleset> {
    Ruleset::parse(&sh("nft --numeric --stateless list ruleset"))
}

#[tokio::test]
async fn a_pod_waits_for_what_was_written_before_it() {
    let node = Node::new();
    let [web, client] = [1, 2].map(|number| node.sandbox(number));
    let ingress = json!([{"from": [{"namespaceSelector": {"matchLabels": {"name": "a"}}}]}]);
    let open_to_a = policy("web", json!({"podSelector": {}, "ingress": ingress}));
    let unlabelled = json!({"metadata": {"name": "a", "uid": "a"}});
    node.run_pod("client", 2).await;
    for (resource, object, allowed) in
        [("networkpolicies", open_to_a, true), ("namespaces", unlabelled, false)]
    {
        node.server.state.send_modify(|state| state.lagging = true);
        node.server.put(resource, object);
        node.server.lists.lock().clear();
        let mut admitted = Box::pin(node.run_pod("web", 1));
        until("the list is taken again", || {
            assert!(admitted.as_mut().now_or_never().is_none(), "it did not wait for {resource}");
            let lists = node.server.lists.lock().clone();
            expect_that(lists, |lists| {
                lists.iter().filter(|path| path.ends_with(&format!("{resource}?"))).count() > 1
            })
        })
        .await;
        node.server.state.send_modify(|state| state.lagging = false);
        admitted.await;
        assert!(rules().contains("ingress-10.77.0.1"));
        expect(allowed, &client, Some(&web), "10.77.0.1", 1).await;
    }
}

#[tokio::test]
async fn a_reused_address_inherits_neither_rights_nor_flows() {
    let node = Node::new();
    let [web, client] = [1, 2].map(|number| node.sandbox(number));
    node.server.put("networkpolicies", friends_only());
    node.run_pod("web", 1).await;
    node.run_pod("friend", 2).await;
    let (from, to) = (socket(Some(&client), 5), socket(Some(&web), 6));
    let establish = async || {
        for address in addresses(1) {
            passes(&to, &from, passes(&from, &to, at(&address, 6), b"x").await, b"x").await;
        }
    };
    establish().await;
    // Neither the API server nor the kubelet has said yet that the former pod is gone.
    let mut former = pod("friend", "here");
    former["status"] = json!({"podIP": "10.77.0.2"});
    node.server.put("pods", former.clone());
    node.run_pod("stranger", 2).await;
    node.admit(&former, 2, Start::Container).await.unwrap();
    for address in addresses(1) {
        is_dropped(&from, &to, at(&address, 6), b"x").await;
    }

    // The same on another node, where two pods claim the address for a while.
    ["friend", "stranger"].into_iter().for_each(|uid| node.controller.released(uid));
    let remote = |name| {
        let mut pod = pod(name, "there");
        pod["status"] = json!({"podIPs": addresses(2).map(|ip| json!({"ip": ip}))});
        node.server.put("pods", pod)
    };
    remote("friend");
    until("the friend is known", || expect_contains(&rules(), "fd77::2")).await;
    node.run_pod("web", 1).await;
    establish().await;
    remote("stranger");
    until("its flows are gone", || {
        ensure(!rules().contains("fd77::2"), "the friend is known")?;
        expect_that(sh("cat /proc/net/nf_conntrack"), |flows| !flows.contains("dport=6 "))
    })
    .await;
    is_dropped(&from, &to, at("10.77.0.1", 6), b"x").await;

    node.run_pod("open", 1).await;
    expect(true, &client, Some(&web), "10.77.0.1", 7).await;
}

#[tokio::test]
async fn rules_are_repaired_do_not_pile_up_and_go_with_the_last_policy() {
    let node = Node::new();
    node.run_pod("web", 1).await;
    until("only policies are watched", || expect_eq(node.server.watches(), 1)).await;
    node.server.put("networkpolicies", friends_only());
    node.run_pod("friend", 2).await;
    let whole = content();
    for damage in [
        "flush ruleset",
        "flush table inet skiff-policy",
        "delete element inet skiff-policy ingress-ip6 { fd77::1 }",
        "insert rule inet skiff-policy forward-ingress accept",
        "add table inet skiff-policy { flags dormant; }",
    ] {
        sh(&format!("nft '{damage}'"));
        until(&format!("{damage} is undone"), || expect_eq(&content(), &whole)).await;
    }

    // A change leaves the other rules in place.
    let handles = || sh("nft --handle list chain inet skiff-policy forward-ingress | grep -v counter");
    let before = handles();
    let egress = json!([{"to": [{"namespaceSelector": {}}], "ports": [{"port": "game", "protocol": "UDP"}]}]);
    let more = policy("more", json!({"podSelector": {}, "egress": egress}));
    node.run_pod("third", 3).await;
    assert_eq!(handles(), before);
    node.server.put("networkpolicies", more.clone());
    until("the second policy is in force", || expect_contains(&rules(), "10.77.0.3 . udp . 7000")).await;
    node.server.delete("networkpolicies", more);
    until("nothing of it is left", || expect_eq(&content(), &whole)).await;

    node.server.delete("networkpolicies", friends_only());
    until("all is gone", || {
        ensure(rules().is_empty(), "rules are left")?;
        expect_eq(node.server.watches(), 1)
    })
    .await;
}

#[tokio::test]
async fn a_restart_without_a_server_keeps_the_rules_and_holds_back_only_what_it_must() {
    let mut node = Node::new();
    let [web, client] = [1, 2].map(|number| node.sandbox(number));
    node.server.put("networkpolicies", friends_only());
    node.run_pod("web", 1).await;
    node.run_pod("friend", 3).await;
    let whole = content();

    node.server.state.send_modify(|state| state.away = true);
    node.restart();
    node.controller.restored();
    let elsewhere = |name| {
        let mut pod = pod(name, "here");
        pod["metadata"]["namespace"] = "kube-system".into();
        pod
    };
    node.admit(&pod("web", "here"), 1, Start::Container).await.unwrap();
    node.admit(&elsewhere("static"), 4, Start::Pod).await.unwrap();
    for (pod, number) in [
        (pod("may-be-isolated", "here"), 5),
        (elsewhere("heir"), 3),
        (node.server.put("pods", elsewhere("of-the-api")), 6),
    ] {
        let cause = node.admit(&pod, number, Start::Pod).await.unwrap_err();
        assert!(cause.contains("connection refused"), "{cause}");
    }
    assert_eq!(content(), whole);

    // With a server, but before the kubelet has listed its sandboxes.
    node.server.state.send_modify(|state| state.away = false);
    node.restart();
    let cause = node.admit(&pod("friend", "here"), 3, Start::Pod).await.unwrap_err();
    assert!(cause.contains("sandboxes"), "{cause}");
    assert_eq!(content(), whole);
    let table = || sh("nft --handle list table inet skiff-policy | grep -E '^\\s*(table|chain|set|map) '");
    let before = table();
    node.assign(&pod("web", "here"), 1);
    node.run_pod("friend", 3).await;
    assert_eq!((content(), table()), (whole, before));
    expect(false, &client, Some(&web), "10.77.0.1", 1).await;

    node.stop();
    crate::remove(&node.dir.path().join("checkpoint")).await.unwrap();
    assert_eq!(rules(), "");
}

#[tokio::test]
async fn a_trial_tells_what_nft_refuses_and_leaves_nothing() {
    let _node = Node::new();
    let (mut table, mut ruleset) = (Table::new(false), Ruleset::default());
    ruleset.add_chain("good".to_owned(), vec!["tcp dport { 1, 5-9 } accept".to_owned()]);
    table.trial(&ruleset).await.unwrap();
    ruleset.add_chain("bad".to_owned(), vec!["jump nowhere".to_owned()]);
    table.trial(&ruleset).await.unwrap_err();
    assert_eq!(rules(), "");
}
