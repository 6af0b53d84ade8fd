//! Services: their addresses and ports, each given out once.

use serde_json::{Value, json};

use crate::client::{Server, text};

const SERVICES: &str = "/api/v1/namespaces/default/services";

fn service(name: &str, spec: Value) -> Value {
    let mut service = json!({"metadata": {"name": name}, "spec": {"ports": [{"port": 80}]}});
    service["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
    service
}

#[tokio::test]
async fn the_api_is_a_service_with_the_first_address() {
    let server = Server::start().await;
    let kubernetes = server.get(&format!("{SERVICES}/kubernetes")).await.good();
    assert_eq!(text(&kubernetes, "/spec/clusterIP"), "10.43.0.1");
    let endpoints = server.get("/api/v1/namespaces/default/endpoints/kubernetes").await.good();
    assert_eq!(text(&endpoints, "/subsets/0/addresses/0/ip"), "192.0.2.1");
    let taken = server.post(SERVICES, service("a", json!({"clusterIP": "10.43.0.1"}))).await;
    assert_eq!(taken.bad().0, 422);
}

#[tokio::test]
async fn an_address_is_free_again_when_its_service_is_gone() {
    let server = Server::start().await;
    let made = server.post(SERVICES, service("a", json!({}))).await.good();
    let address = text(&made, "/spec/clusterIP").to_owned();
    assert!(address.starts_with("10.43.0."), "{address}");
    assert_eq!(made["spec"]["ports"][0], json!({"port": 80, "protocol": "TCP", "targetPort": 80}));
    let same = || server.post(SERVICES, service("b", json!({"clusterIP": address.clone()})));
    assert_eq!(same().await.bad().0, 422);
    server.delete(&format!("{SERVICES}/a"), json!({})).await.good();
    same().await.good();
    let headless = server.post(SERVICES, service("c", json!({"clusterIP": "None"}))).await.good();
    assert_eq!(headless["spec"]["clusterIPs"], json!(["None"]));
}

#[tokio::test]
async fn ports_on_nodes_are_given_out_once_and_given_back() {
    let server = Server::start().await;
    let on_nodes = || json!({"type": "NodePort"});
    let mut ports = Vec::new();
    for name in ["a", "b", "c", "d"] {
        let made = server.post(SERVICES, service(name, on_nodes())).await.good();
        ports.push(made["spec"]["ports"][0]["nodePort"].as_u64().unwrap());
    }
    ports.sort();
    assert_eq!(ports, [30_000, 30_001, 30_002, 30_003]);
    assert_eq!(server.post(SERVICES, service("e", on_nodes())).await.bad().0, 500);
    let inside = r#"{"spec":{"type":"ClusterIP","ports":[{"port":80,"nodePort":0}]}}"#;
    server.patch(&format!("{SERVICES}/a"), "merge-patch+json", inside).await.good();
    server.post(SERVICES, service("e", on_nodes())).await.good();
    // What was refused has kept no address: there is room for as many services as before.
    assert_eq!(
        server.get("/apis/networking.k8s.io/v1/ipaddresses").await.good()["items"].as_array().unwrap().len(),
        6
    );
}

#[tokio::test]
async fn tcp_and_udp_share_a_node_port_and_local_traffic_gets_a_health_check() {
    let server = Server::start().await;
    let ports =
        json!([{"name": "t", "port": 53}, {"name": "u", "port": 53, "protocol": "UDP", "nodePort": 30_002}]);
    let spec = json!({"type": "LoadBalancer", "externalTrafficPolicy": "Local", "ports": ports});
    let made = server.post(SERVICES, service("a", spec.clone())).await.good()["spec"].take();
    assert_eq!([&made["ports"][0]["nodePort"], &made["ports"][1]["nodePort"]], [30_002, 30_002]);
    let requesting =
        json!({"type": "NodePort", "ports": [{"port": 80, "nodePort": made["healthCheckNodePort"]}]});
    let refused = server.post(SERVICES, service("b", requesting.clone())).await;
    assert!(refused.bad().2.ends_with("provided port is already allocated"), "{}", refused.body);

    let path = format!("{SERVICES}/a");
    assert_eq!(
        server.put(&path, &service("a", spec)).await.good()["spec"]["healthCheckNodePort"],
        made["healthCheckNodePort"]
    );
    server.patch(&path, "merge-patch+json", r#"{"spec":{"externalTrafficPolicy":"Cluster"}}"#).await.good();
    server.post(SERVICES, service("b", requesting)).await.good();
}

#[tokio::test]
async fn a_dry_run_gets_placeholders_and_keeps_nothing() {
    let server = Server::start().await;
    let dry = format!("{SERVICES}?dryRun=All");
    let spec = server.post(&dry, service("a", json!({"type": "NodePort"}))).await.good()["spec"].take();
    assert_eq!((&spec["clusterIP"], &spec["ports"][0]["nodePort"]), (&json!("10.43.0.0"), &json!(32_769)));
    let fixed =
        json!({"type": "NodePort", "clusterIP": "10.43.0.9", "ports": [{"port": 80, "nodePort": 30_001}]});
    server.post(&dry, service("a", fixed.clone())).await.good();
    server.post(SERVICES, service("a", fixed.clone())).await.good();
    assert_eq!(server.post(&dry, service("b", fixed)).await.bad().0, 422);
}

#[tokio::test]
async fn removing_the_last_finalizer_releases_everything() {
    let server = Server::start().await;
    let fixed =
        json!({"type": "NodePort", "clusterIP": "10.43.0.9", "ports": [{"port": 80, "nodePort": 30_001}]});
    let mut held = service("a", fixed.clone());
    held["metadata"]["finalizers"] = json!(["example.com/cleanup"]);
    server.post(SERVICES, held).await.good();
    let endpoints = "/api/v1/namespaces/default/endpoints";
    server.post(endpoints, json!({"metadata": {"name": "a"}})).await.good();
    let path = format!("{SERVICES}/a");
    server.delete(&path, json!({})).await.good();
    assert_eq!(server.post(SERVICES, service("b", fixed.clone())).await.bad().0, 422);
    server.patch(&path, "merge-patch+json", r#"{"metadata":{"finalizers":null}}"#).await.good();
    server.post(SERVICES, service("b", fixed)).await.good();
    assert_eq!(server.get(&format!("{endpoints}/a")).await.code, 404);
}

#[tokio::test]
async fn the_address_of_a_write_in_progress_is_not_taken_over() {
    let server = Server::start().await;
    let parent = json!({"resource": "services", "namespace": "default", "name": "soon"});
    let address = json!({"metadata": {"name": "10.43.0.9"}, "spec": {"parentRef": parent}});
    server.post("/apis/networking.k8s.io/v1/ipaddresses", address).await.good();
    let refused = server.post(SERVICES, service("a", json!({"clusterIP": "10.43.0.9"}))).await;
    assert!(refused.bad().2.ends_with("provided IP is already allocated"), "{}", refused.body);
}

#[tokio::test]
async fn a_further_service_cidr_is_allocated_from_and_outlives_its_cluster_ips() {
    let (server, cidrs) = (Server::start().await, "/apis/networking.k8s.io/v1/servicecidrs");
    let api = server.api.clone();
    tokio::spawn(async move { api.run_service_cidr_controller().await });
    let fixed = |name: &str, address: &str| service(name, json!({ "clusterIP": address }));
    assert_eq!(server.post(SERVICES, fixed("a", "10.44.0.1")).await.code, 422);
    for host in 2..=14 {
        server.post(SERVICES, fixed(&format!("s{host}"), &format!("10.43.0.{host}"))).await.good();
    }
    assert!(server.post(SERVICES, service("b", json!({}))).await.bad().2.ends_with("range is full"));

    let mut events = server.watch(&format!("{cidrs}?watch=1&fieldSelector=metadata.name%3Dmore")).await;
    server
        .post(cidrs, json!({ "metadata": { "name": "more" }, "spec": { "cidrs": ["10.44.0.0/29"] } }))
        .await
        .good();
    while events.next().await.unwrap()["object"]["status"]["conditions"][0]["status"] != "True" {}
    server.post(SERVICES, fixed("a", "10.44.0.1")).await.good();
    let drawn = server.post(SERVICES, service("b", json!({}))).await.good();
    assert!(text(&drawn, "/spec/clusterIP").starts_with("10.44.0."), "{drawn}");

    server.delete(&format!("{cidrs}/more"), json!({})).await.good();
    assert!(server.post(SERVICES, service("c", json!({}))).await.bad().2.ends_with("range is full"));
    while events.next().await.unwrap()["object"]["status"]["conditions"][0]["reason"] != "Terminating" {}
    for name in ["a", "b"] {
        server.delete(&format!("{SERVICES}/{name}"), json!({})).await.good();
    }
    while events.told().await.0 != "DELETED" {}
}

#[tokio::test]
async fn deleting_the_default_service_cidr_moves_new_services_and_it_comes_back() {
    let (server, cidrs) = (Server::start().await, "/apis/networking.k8s.io/v1/servicecidrs");
    let mut events = server.watch(&format!("{cidrs}?watch=1&fieldSelector=metadata.name%3Dkubernetes")).await;
    let (api, default) = (server.api.clone(), format!("{cidrs}/kubernetes"));
    tokio::spawn(async move { api.run_service_cidr_controller().await });
    while events.next().await.unwrap()["object"]["metadata"]["finalizers"].is_null() {}
    server
        .post(cidrs, json!({ "metadata": { "name": "new" }, "spec": { "cidrs": ["10.44.0.0/29"] } }))
        .await
        .good();
    server.delete(&default, json!({})).await.good();
    while events.next().await.unwrap()["object"]["status"]["conditions"][0]["reason"] != "Terminating" {}
    let drawn = server.post(SERVICES, service("a", json!({}))).await.good();
    assert!(text(&drawn, "/spec/clusterIP").starts_with("10.44.0."), "{drawn}");

    server.patch(&default, "merge-patch+json", r#"{"metadata":{"finalizers":null}}"#).await.good();
    while events.told().await.0 != "DELETED" {}
    server.run();
    assert_eq!(events.told().await.0, "ADDED");
}

#[tokio::test]
async fn a_deleted_ip_address_comes_back_while_its_service_exists() {
    let (server, addresses) = (Server::start().await, "/apis/networking.k8s.io/v1/ipaddresses");
    server.run();
    let mut events = server.watch(&format!("{addresses}?watch=1")).await;
    for _ in 0..2 {
        server.delete(&format!("{addresses}/10.43.0.1"), json!({})).await.good();
        while events.told().await.0 != "DELETED" {}
        assert_eq!(events.told().await, ("ADDED".to_owned(), "10.43.0.1".to_owned()));
    }
}
