//! Services in a cluster with a Service CIDR of each IP family.

use serde_json::{Value, json};
use skiff_apiserver::Config;

use crate::client::{Server, text};

const SERVICES: &str = "/api/v1/namespaces/default/services";
const ADDRESSES: &str = "/apis/networking.k8s.io/v1/ipaddresses";
const MERGE: &str = "merge-patch+json";

fn dual_stack() -> Config {
    let mut config = Config::default();
    config.secondary_service_cidr = Some("fd00:43::/64".parse().unwrap());
    config
}

fn service(name: &str, mut spec: Value) -> Value {
    spec["ports"] = json!([{ "port": 80 }]);
    json!({ "metadata": { "name": name }, "spec": spec })
}

/// The families of a Service, each with the family of its address.
fn families(service: &Value) -> String {
    let (spec, mut found) = (&service["spec"], Vec::new());
    assert_eq!(spec["clusterIP"], spec["clusterIPs"][0]);
    for (index, family) in spec["ipFamilies"].as_array().unwrap().iter().enumerate() {
        let address = spec["clusterIPs"][index].as_str().unwrap_or_default();
        let range = ["10.43.0.", "fd00:43::"].into_iter().find(|range| address.starts_with(range));
        found.push(format!("{}={}", family.as_str().unwrap(), range.unwrap_or(address)));
    }
    found.join(" ")
}

async fn allocated(server: &Server) -> usize {
    server.get(ADDRESSES).await.good()["items"].as_array().unwrap().len()
}

#[tokio::test]
async fn a_service_gets_an_address_of_each_of_its_families() {
    let server = Server::with_config(dual_stack()).await;
    let (both, reversed) = ("IPv4=10.43.0. IPv6=fd00:43::", "IPv6=fd00:43:: IPv4=10.43.0.");
    for (spec, expected) in [
        (json!({}), "IPv4=10.43.0."),
        (json!({ "ipFamilies": ["IPv6"] }), "IPv6=fd00:43::"),
        (json!({ "clusterIP": "fd00:43::ffff:ffff:ffff:ffff" }), "IPv6=fd00:43::"),
        (json!({ "ipFamilyPolicy": "PreferDualStack" }), both),
        (json!({ "ipFamilyPolicy": "RequireDualStack" }), both),
        (json!({ "ipFamilyPolicy": "RequireDualStack", "clusterIP": "fd00:43::a" }), reversed),
        (
            json!({ "ipFamilyPolicy": "PreferDualStack", "clusterIP": "None", "selector": { "a": "b" } }),
            "IPv4=None IPv6=",
        ),
    ] {
        let dry = server.post(&format!("{SERVICES}?dryRun=All"), service("a", spec.clone())).await.good();
        let made = server.post(SERVICES, service("a", spec.clone())).await.good();
        assert_eq!([families(&dry), families(&made)], [expected; 2], "{spec}");
        server.delete(&format!("{SERVICES}/a"), json!({})).await.good();
        assert_eq!(allocated(&server).await, 1, "{spec}");
    }
}

#[tokio::test]
async fn a_secondary_address_that_cannot_be_had_costs_no_primary_one() {
    let server = Server::with_config(dual_stack()).await;
    server.post(SERVICES, service("a", json!({ "clusterIP": "fd00:43::9" }))).await.good();
    for (secondary, why) in [
        ("fd00:43::9", "provided IP is already allocated"),
        ("fd00:44::9", "the provided network does not match the current range"),
    ] {
        let spec = json!({ "ipFamilyPolicy": "RequireDualStack", "clusterIP": "10.43.0.9", "clusterIPs": ["10.43.0.9", secondary] });
        let refused = server.post(SERVICES, service("b", spec)).await;
        assert!(
            refused.bad().2.ends_with(&format!("failed to allocate IP {secondary}: {why}")),
            "{}",
            refused.body
        );
        assert_eq!(allocated(&server).await, 2);
    }
}

#[tokio::test]
async fn a_service_is_upgraded_and_downgraded() {
    let server = Server::with_config(dual_stack()).await;
    let primary = server.post(SERVICES, service("a", json!({}))).await.good()["spec"]["clusterIP"].take();
    let change = async |spec: Value| {
        server.patch(&format!("{SERVICES}/a"), MERGE, &json!({ "spec": spec }).to_string()).await
    };
    let upgraded = change(json!({ "ipFamilyPolicy": "PreferDualStack" })).await.good();
    assert_eq!(
        (&*families(&upgraded), &upgraded["spec"]["clusterIP"]),
        ("IPv4=10.43.0. IPv6=fd00:43::", &primary)
    );
    let edited = change(json!({ "sessionAffinity": "ClientIP" })).await.good();
    assert_eq!(edited["spec"]["clusterIPs"], upgraded["spec"]["clusterIPs"]);
    assert_eq!(change(json!({ "clusterIPs": [primary, "fd00:43::7"] })).await.bad().0, 422);
    assert_eq!(allocated(&server).await, 3);

    let downgraded = change(json!({ "ipFamilyPolicy": "SingleStack" })).await.good();
    assert_eq!((&downgraded["spec"]["clusterIPs"], allocated(&server).await), (&json!([primary]), 2));
    change(json!({ "ipFamilyPolicy": "RequireDualStack", "clusterIPs": [primary, "fd00:43::7"] }))
        .await
        .good();
    let held = server.get(&format!("{ADDRESSES}/fd00:43::7")).await.good();
    assert_eq!(text(&held, "/spec/parentRef/name"), "a");
    change(json!({ "type": "ExternalName", "externalName": "example.com" })).await.good();
    assert_eq!(allocated(&server).await, 1);
}

#[tokio::test]
async fn a_cluster_becomes_dual_stack() {
    let before = Server::start().await;
    before.post(SERVICES, service("a", json!({ "ipFamilyPolicy": "PreferDualStack" }))).await.good();
    let server = before.peer("192.0.2.1:6443", dual_stack()).await;
    let default = server.get("/apis/networking.k8s.io/v1/servicecidrs/kubernetes").await.good();
    assert_eq!(default["spec"]["cidrs"], json!(["10.43.0.0/28", "fd00:43::/64"]));
    let path = format!("{SERVICES}/a");
    let labelled = server.patch(&path, MERGE, r#"{"metadata":{"labels":{"a":"b"}}}"#).await.good();
    assert_eq!(families(&labelled), "IPv4=10.43.0.");
    let required =
        server.patch(&path, MERGE, r#"{"spec":{"ipFamilyPolicy":"RequireDualStack"}}"#).await.good();
    assert_eq!(families(&required), "IPv4=10.43.0. IPv6=fd00:43::");
}
