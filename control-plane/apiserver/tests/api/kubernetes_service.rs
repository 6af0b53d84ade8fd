//! The endpoints of the `kubernetes` Service, with several servers on one datastore.

use serde_json::{Value, json};
use skiff_apiserver::Config;
use skiff_store::StoreExt;
use skiff_store::pb::etcdserverpb as pb;
use skiff_test_support::wait::expect_that;
use tokio::sync::watch;

use crate::client::Server;
use crate::node::eventually;

const ENDPOINTS: &str = "/api/v1/namespaces/default/endpoints/kubernetes";
const SLICE: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes";

/// The addresses in the Endpoints, and those in the EndpointSlice.
async fn listed(server: &Server) -> [Value; 2] {
    let each = |list: &Value, pointer| -> Value {
        list.as_array().into_iter().flatten().filter_map(|item| item.pointer(pointer).cloned()).collect()
    };
    let (endpoints, slice) = (server.get(ENDPOINTS).await.body, server.get(SLICE).await.body);
    [each(&endpoints["subsets"][0]["addresses"], "/ip"), each(&slice["endpoints"], "/addresses/0")]
}

async fn wait_for(server: &Server, addresses: &[&str]) {
    let are_wanted = |lists: &[Value; 2]| lists.iter().all(|list| *list == json!(addresses));
    eventually(&format!("{addresses:?} are listed"), async || expect_that(listed(server).await, are_wanted))
        .await;
}

#[tokio::test]
async fn a_server_that_withdraws_leaves_unless_another_has_its_address() {
    let first = Server::start().await;
    first.run();
    let second = first.peer("192.0.2.2:6443", Config::default()).await;
    let twin = first.peer("192.0.2.1:6443", Config::default()).await;
    wait_for(&first, &["192.0.2.1", "192.0.2.2"]).await;
    twin.api.withdraw().await;
    second.api.withdraw().await;
    // A server reconciles as it starts, long before a lease could expire.
    let loopback = first.peer("127.0.0.1:6443", Config::default()).await;
    assert_eq!(listed(&loopback).await, [json!(["192.0.2.1"]), json!(["192.0.2.1"])]);
}

#[tokio::test]
async fn an_address_without_a_lease_is_removed_and_deleted_objects_come_back() {
    let server = Server::start().await;
    let stale = json!([{ "op": "add", "path": "/subsets/0/addresses/-", "value": { "ip": "192.0.2.9" } }]);
    server.patch(ENDPOINTS, "json-patch+json", &stale.to_string()).await.good();
    server.delete(SLICE, json!({})).await.good();
    server.run();
    wait_for(&server, &["192.0.2.1"]).await;
}

#[tokio::test]
async fn servers_that_pods_cannot_reach_like_the_others_are_left_out() {
    let first = Server::start().await;
    first.run();
    for address in ["192.0.2.2:6443", "192.0.2.3:443", "[fd00::4]:6443"] {
        first.peer(address, Config::default()).await.run();
    }
    wait_for(&first, &["192.0.2.1", "192.0.2.2"]).await;
    assert_eq!(first.get(SLICE).await.good()["ports"][0]["port"], 6443);
}

#[tokio::test]
async fn a_server_leaves_while_it_is_not_ready() {
    let first = Server::start().await;
    let (second, ready) = (first.peer("192.0.2.2:6443", Config::default()).await, watch::Sender::new(false));
    second.api.set_endpoint_readiness(ready.subscribe());
    first.run();
    second.run();
    wait_for(&first, &["192.0.2.1"]).await;
    ready.send_replace(true);
    wait_for(&first, &["192.0.2.1", "192.0.2.2"]).await;
}

#[tokio::test]
async fn a_silent_server_is_removed_before_its_lease_expires_unless_it_is_of_an_earlier_release() {
    let server = Server::start().await;
    for (suffix, address) in [("", "192.0.2.2:6443"), (".v2", "192.0.2.3:6443")] {
        let lease = server.store.lease_grant(pb::LeaseGrantRequest { ttl: 3600, id: 0 }).await.unwrap().id;
        let key = format!("/skiff/masterleases/{lease:016x}{suffix}").into();
        server
            .store
            .put(pb::PutRequest { key, value: address.into(), lease, ..Default::default() })
            .await
            .unwrap();
    }
    server.run();
    wait_for(&server, &["192.0.2.1", "192.0.2.2"]).await;
}
