//! The status of LoadBalancer Services follows what the nodes say that they serve.

use serde_json::{Value, json};
use skiff_addons::servicelb::ServiceLb;
use skiff_apiserver::engine::Propagation;
use tokio::sync::watch;

use crate::cluster::Cluster;

const FINALIZER: &str = "service.kubernetes.io/load-balancer-cleanup";

fn start(cluster: &Cluster, identity: &str) -> watch::Sender<bool> {
    let (stop, stopping) = watch::channel(false);
    tokio::spawn(ServiceLb::new(cluster.server.clone(), identity).unwrap().run(stopping));
    stop
}

async fn create(cluster: &Cluster, name: &str, class: Option<&str>) -> Value {
    let spec = json!({"type": "LoadBalancer", "ports": [{"port": 80}], "loadBalancerClass": class});
    cluster.create("", "services", json!({"metadata": {"name": name}, "spec": spec})).await
}

/// Makes a node say that it serves these Services, at an internal address.
async fn serve(cluster: &Cluster, node: &str, address: &str, services: &[&Value]) {
    let addresses = json!([{"type": "InternalIP", "address": address}]);
    cluster.edit_status(("", "nodes", node), move |status| status["addresses"] = addresses.clone()).await;
    let entry = |service: &&Value| {
        let [name, uid] = ["name", "uid"].map(|field| service["metadata"][field].as_str().unwrap());
        format!("default/{name}/{}", &uid[..8])
    };
    let annotations =
        json!({"servicelb.skiff.io/services": services.iter().map(entry).collect::<Vec<_>>().join(",")});
    cluster
        .edit(("", "nodes", node), move |node| node["metadata"]["annotations"] = annotations.clone())
        .await;
}

fn is_held(service: &Value) -> bool {
    service["metadata"]["finalizers"] == json!([FINALIZER])
}

async fn until_ingress(cluster: &Cluster, name: &str, addresses: &[&str]) -> Value {
    let listed = |service: &Value| {
        let ingress = service["status"]["loadBalancer"]["ingress"].as_array().into_iter().flatten();
        ingress.map(|entry| entry["ip"].as_str().unwrap()).eq(addresses.iter().copied())
    };
    cluster.until(("", "services", name), listed).await
}

#[tokio::test]
async fn the_status_follows_addresses_readiness_and_local_endpoints() {
    let cluster = &Cluster::idle().await;
    let leader = start(cluster, "a");
    cluster.add_node("n2").await;
    let web = create(cluster, "web", None).await;
    serve(cluster, "n1", "10.0.0.1", &[&web]).await;
    serve(cluster, "n2", "10.0.0.2", &[&web]).await;
    let written = until_ingress(cluster, "web", &["10.0.0.1", "10.0.0.2"]).await;
    assert_eq!(written["status"]["loadBalancer"]["ingress"][0]["ipMode"], "Proxy");
    assert_eq!(written["metadata"]["finalizers"], json!([FINALIZER]));
    cluster.until_event("web", "UpdatedLoadBalancer").await;

    let _next = start(cluster, "b");
    drop(leader);
    let external = json!({"type": "ExternalIP", "address": "192.0.2.2"});
    let n2 = ("", "nodes", "n2");
    cluster
        .edit_status(n2, move |status| status["addresses"].as_array_mut().unwrap().push(external.clone()))
        .await;
    until_ingress(cluster, "web", &["192.0.2.2"]).await;
    cluster.edit_status(n2, |status| status["conditions"][0]["status"] = "Unknown".into()).await;
    until_ingress(cluster, "web", &["10.0.0.1"]).await;

    cluster
        .edit(("", "services", "web"), |service| service["spec"]["externalTrafficPolicy"] = "Local".into())
        .await;
    until_ingress(cluster, "web", &[]).await;
    cluster.until_event("web", "UnAvailableLoadBalancer").await;
    let slice = json!({
        "metadata": {"name": "web", "labels": {"kubernetes.io/service-name": "web"}}, "addressType": "IPv4",
        "endpoints": [{"addresses": ["10.42.0.2"], "nodeName": "n1", "conditions": {"ready": true}}],
    });
    cluster.create("discovery.k8s.io", "endpointslices", slice).await;
    until_ingress(cluster, "web", &["10.0.0.1"]).await;
    let slice = ("discovery.k8s.io", "endpointslices", "web");
    cluster.edit(slice, |slice| slice["endpoints"][0]["conditions"]["ready"] = false.into()).await;
    until_ingress(cluster, "web", &[]).await;
}

#[tokio::test]
async fn the_finalizer_goes_with_the_type_or_the_service_unless_it_is_another_controllers() {
    let cluster = &Cluster::idle().await;
    let place = |name| ("", "services", name);
    create(cluster, "classed", Some("example.com/lb")).await;
    create(cluster, "copied", None).await;
    for name in ["classed", "copied"] {
        cluster.edit(place(name), |service| service["metadata"]["finalizers"] = json!([FINALIZER])).await;
        cluster.delete(place(name), Propagation::Background).await;
    }
    let _leader = start(cluster, "a");
    cluster.until_gone(place("copied")).await;

    let (changed, deleted) = (create(cluster, "changed", None).await, create(cluster, "deleted", None).await);
    serve(cluster, "n1", "10.0.0.1", &[&changed, &deleted]).await;
    for name in ["changed", "deleted"] {
        assert!(is_held(&until_ingress(cluster, name, &["10.0.0.1"]).await));
    }
    cluster.edit(place("changed"), |service| service["spec"]["type"] = "NodePort".into()).await;
    cluster.until(place("changed"), |service| !is_held(service)).await;
    cluster.delete(place("deleted"), Propagation::Background).await;
    serve(cluster, "n1", "10.0.0.1", &[]).await;
    cluster.until_gone(place("deleted")).await;
    assert!(is_held(&cluster.until(place("classed"), |_| true).await));
}

#[tokio::test]
async fn other_controllers_keep_their_status_and_disabling_clears_only_its_own() {
    let cluster = &Cluster::idle().await;
    let classed = create(cluster, "classed", Some("example.com/lb")).await;
    create(cluster, "foreign", None).await;
    let theirs = |status: &mut Value| status["loadBalancer"] = json!({"ingress": [{"ip": "192.0.2.9"}]});
    let foreign = cluster.edit_status(("", "services", "foreign"), theirs).await;
    let (own, unserved) = (create(cluster, "own", None).await, create(cluster, "unserved", None).await);
    let dropped = create(cluster, "dropped", None).await;
    serve(cluster, "n1", "10.0.0.1", &[&classed, &foreign, &own, &dropped]).await;
    let (stop, stopping) = watch::channel(false);
    let running = tokio::spawn(ServiceLb::new(cluster.server.clone(), "a").unwrap().run(stopping));
    let own = until_ingress(cluster, "own", &["10.0.0.1"]).await;
    until_ingress(cluster, "dropped", &["10.0.0.1"]).await;
    serve(cluster, "n1", "10.0.0.1", &[&classed, &foreign, &own]).await;
    assert!(is_held(&until_ingress(cluster, "dropped", &[]).await));
    cluster.until_event("unserved", "UnAvailableLoadBalancer").await;
    let is_unwritten = async |service: &Value| {
        let now =
            cluster.until(("", "services", service["metadata"]["name"].as_str().unwrap()), |_| true).await;
        now["metadata"]["resourceVersion"] == service["metadata"]["resourceVersion"]
    };
    assert!(is_unwritten(&own).await);
    drop(stop);
    running.await.unwrap();

    let (_stop, stopping) = watch::channel(false);
    ServiceLb::new(cluster.server.clone(), "a").unwrap().run_disabled(stopping).await;
    until_ingress(cluster, "own", &[]).await;
    for name in ["own", "dropped"] {
        cluster.until(("", "services", name), |service| !is_held(service)).await;
    }
    for service in [&classed, &foreign, &unserved] {
        assert!(is_unwritten(service).await, "{}", service["metadata"]["name"]);
    }
}
