//! Pods, health, configuration and the node's logs.

use std::os::unix::fs::symlink;

use crate::node::Node;

#[tokio::test]
async fn the_kubelet_is_described() {
    let node = Node::start().await;
    let pods = node.json("/pods").await;
    assert_eq!(pods["kind"], "PodList");
    assert_eq!(pods["items"][1]["status"]["containerStatuses"][0]["containerID"], "containerd://app-db");
    let running = node.json("/runningpods/").await;
    assert_eq!(running["items"][0]["metadata"]["name"], "db");
    assert_eq!(running["items"][0]["spec"]["containers"], serde_json::json!([{"name": "app"}]));
    assert_eq!(node.json("/configz").await["kubeletconfig"]["maxPods"], 110);
    assert_eq!(node.get("/metrics").await.1, "kubelet_running_pods 2\n");
    assert_eq!(node.get("/metrics/probes").await.1, "prober_probe_total 5\n");
    assert_eq!(node.get("/stats/summary").await.0, 503);
    assert_eq!(node.get("/nothing").await.0, 404);

    assert_eq!(node.get("/healthz").await, (200, "ok".into()));
    *node.kubelet.fault.lock() = Some("stuck".into());
    let report = "[+]ping ok\n[+]log ok\n[-]syncloop failed: reason withheld\nhealthz check failed\n";
    assert_eq!(node.get("/healthz").await, (500, report.into()));
    assert_eq!(node.get("/healthz/syncloop").await, (500, "internal server error: stuck\n".into()));
    assert_eq!(node.get("/healthz/ping").await.0, 200);
    assert!(
        node.get("/healthz?exclude=syncloop&verbose")
            .await
            .1
            .ends_with("excluded: ok\nhealthz check passed\n")
    );
}

#[tokio::test]
async fn node_logs_stay_below_their_directory() {
    let node = Node::start().await;
    let content = "line\n".repeat(50_000);
    node.write("log/pods/<a b>.log", &content);
    node.write("outside", "private");
    symlink(node.path("log/pods/<a b>.log"), node.path("log/inward")).unwrap();
    symlink("..", node.path("log/outward")).unwrap();
    let (fifo, mode) = (rustix::fs::FileType::Fifo, rustix::fs::Mode::RUSR);
    rustix::fs::mknodat(rustix::fs::CWD, node.path("log/fifo"), fifo, mode, 0).unwrap();

    assert!(node.get("/logs/").await.1.contains("<a href=\"pods/\">pods/</a>\n"));
    assert!(node.get("/logs/pods/").await.1.contains("<a href=\"%3Ca%20b%3E.log\">&lt;a b&gt;.log</a>\n"));
    assert_eq!(node.send("GET /logs/pods", &[]).await.headers()["location"], "./pods/");
    assert_eq!(node.get("/logs/pods/%3Ca%20b%3E.log").await, (200, content.clone()));
    assert_eq!(node.get("/logs/inward").await, (200, content));
    for (path, status) in [
        ("../outside", 400),
        ("%2e%2e/outside", 400),
        ("..%2Foutside", 400),
        ("outward/outside", 403),
        ("outward/", 403),
        ("fifo", 403),
        ("absent", 404),
        ("?query=kubelet", 400),
    ] {
        assert_eq!(node.get(&format!("/logs/{path}")).await.0, status, "{path}");
    }
}
