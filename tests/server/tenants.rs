//! What one namespace or one machine can take from a cluster.

use std::path::Path;

use serde_json::json;
use skiff_testbed::flood::{Flood, config_map, limit_memory};
use skiff_testbed::{Cluster, Options, eventually, require, text};

const SKIFF: &str = env!("CARGO_BIN_EXE_skiff");

#[test]
fn a_server_with_little_memory_refuses_the_namespace_that_fills_it() {
    let cluster = Cluster::start(Path::new(SKIFF), Options { agentless_servers: true, ..Options::default() });
    limit_memory(cluster.server(), 384);
    let [full, other] =
        ["default", "kube-public"].map(|name| format!("/api/v1/namespaces/{name}/configmaps"));
    let (flood, body) = (Flood::new(&cluster), config_map(1, 1_000_000));
    eventually("the namespace is refused", || {
        flood.post(8, &full, &body);
        require(
            cluster.api.raw("/metrics")?.contains(r#"rejected_requests_total{budget="objects"}"#),
            "not yet",
        )
    });
    assert_eq!(flood.post(1, &full, &body), [(429, 1)].into());
    assert_eq!(flood.post(1, &other, &body), [(201, 1)].into());
    cluster.api.create(&full, &json!({ "metadata": { "name": "small" } }));

    // Each flood is larger than the server's memory.
    let writes = flood.post(150, &full, &config_map(1, 2_800_000));
    assert!(writes.keys().all(|status| [422, 429, 504].contains(status)), "{writes:?}");
    assert_eq!(flood.get(10, &full, "application/vnd.kubernetes.protobuf"), [(429, 10)].into());
    let page = cluster.api.get(&format!("{full}?limit=500")).unwrap();
    assert_ne!(text(&page["metadata"]["continue"]), "");

    cluster.api.delete(&format!("{full}?limit=500"));
    cluster.api.delete(&format!("{full}?limit=500"));
    eventually("the namespace can write again", || {
        require(flood.post(1, &full, &body).contains_key(&201), "not yet")
    });
}

#[test]
#[ignore = "run by make soak"]
fn a_deleted_agent_stops_its_pods_and_returns_with_a_restart_soak() {
    let cluster = Cluster::start(
        Path::new(SKIFF),
        Options { agents: 1, agentless_servers: true, ..Options::default() },
    );
    let (agent, namespace) = (cluster.worker(), cluster.namespace("deleted"));
    namespace.run_pod("one", "{containers: [{command: [sleep, '9999']}]}");
    let pod_runs = || agent.host.processes().iter().any(|process| process.arguments == ["sleep", "9999"]);
    assert!(pod_runs());
    cluster.api.delete(&agent.path());
    eventually("the pod has stopped", || require(!pod_runs(), agent.log()));
    assert!(agent.log().contains("it was deleted from the cluster"));
    agent.end("TERM");
    agent.start();
    cluster.wait_schedulable(agent);
    namespace.run_pod("two", "{}");
}
