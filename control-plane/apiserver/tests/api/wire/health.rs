//! Named health checks, and `componentstatuses`.

use std::time::Duration;

use serde_json::{Value, json};
use skiff_apiserver::Config;

use super::{tables, warnings};
use crate::client::Server;

#[tokio::test]
async fn checks_can_be_named_and_excluded() {
    let server = Server::start().await;
    for path in [
        "/livez/ping",
        "/livez/log",
        "/healthz/etcd",
        "/readyz/etcd-readiness",
        "/readyz/informer-sync",
        "/healthz/poststarthook/bootstrap-controller",
    ] {
        assert_eq!(server.get(path).await.good(), "ok", "{path}");
    }
    assert_eq!(server.get("/livez/shutdown").await.code, 404);
    server.stop.send_replace(true);
    let failed = server.get("/readyz").await;
    assert!(
        failed.code == 500
            && failed
                .body
                .as_str()
                .unwrap()
                .ends_with("[-]shutdown failed: reason withheld\nreadyz check failed\n")
    );
    assert_eq!(
        server.get("/readyz/shutdown").await.body,
        "internal server error: process is shutting down\n"
    );
    let page = server.get("/readyz?verbose=0&exclude=informer-sync&exclude=shutdown&exclude=x").await.good();
    let end = "[+]shutdown excluded: ok\nwarn: some health checks cannot be excluded: no matches for \"x\"\nreadyz check passed\n";
    assert!(
        page.as_str().unwrap().starts_with("[+]ping ok\n") && page.as_str().unwrap().ends_with(end),
        "{page}"
    );
}

#[tokio::test]
async fn a_server_whose_log_hangs_is_not_live() {
    let mut config = Config::default();
    config.log_blocked_for = Some(|| Duration::from_secs(121));
    let server = Server::with_config(config).await;
    assert_eq!(server.get("/livez/log").await.body, "internal server error: logging blocked\n");
    assert_eq!(server.get("/livez").await.code, 500);
    server.get("/livez?exclude=log").await.good();
}

#[tokio::test]
async fn a_component_is_healthy_while_it_renews_its_lease() {
    let server = Server::start().await;
    let now = chrono::Utc::now();
    for (name, renewed) in
        [("kube-scheduler", now), ("kube-controller-manager", now - chrono::Duration::hours(1))]
    {
        let renewed = renewed.to_rfc3339_opts(chrono::SecondsFormat::Micros, true);
        let spec = json!({ "holderIdentity": "a", "leaseDurationSeconds": 600, "renewTime": renewed });
        let lease = json!({ "metadata": { "name": name }, "spec": spec });
        server.post("/apis/coordination.k8s.io/v1/namespaces/kube-system/leases", lease).await.good();
    }
    let path = "/api/v1/componentstatuses";
    let table = tables::table(&server, path).await;
    let rows: Value = table["rows"].as_array().unwrap().iter().map(|row| row["cells"].clone()).collect();
    let expected = json!([
        ["controller-manager", "Unhealthy", "", "the Lease kube-system/kube-controller-manager is not held"],
        ["etcd-0", "Healthy", "ok", ""],
        ["scheduler", "Healthy", "ok", ""],
    ]);
    assert_eq!(rows, expected);
    let one = server.get(&format!("{path}/etcd-0")).await;
    assert_eq!(warnings(&one), [r#"299 - "v1 ComponentStatus is deprecated in v1.19+""#]);
    assert_eq!(one.good()["conditions"], json!([{ "type": "Healthy", "status": "True", "message": "ok" }]));
    let selected = server.get(&format!("{path}?fieldSelector=metadata.name=scheduler")).await.good();
    assert_eq!(selected["items"].as_array().unwrap().len(), 1);
    assert_eq!(server.get(&format!("{path}/x")).await.bad().2, r#"componentstatus "x" not found"#);
    assert_eq!(server.get(&format!("{path}?watch")).await.code, 405);
}
