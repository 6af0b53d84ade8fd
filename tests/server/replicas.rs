//! A workload cannot ask for more pods than its server can hold.

use serde_json::json;
use skiff_testbed::flood::limit_memory;
use skiff_testbed::{Cluster, Options};

#[test]
fn a_million_large_replicas_end_at_the_limit_of_their_namespace() {
    let options = Options { agentless_servers: true, ..Options::default() };
    let cluster = Cluster::start(env!("CARGO_BIN_EXE_skiff").as_ref(), options);
    limit_memory(cluster.server(), 384);
    let create = |label, replicas: u32, bytes: usize| {
        let (ns, labels) = (cluster.namespace(label), json!({"app": "a"}));
        let container = json!({"name": "a", "image": "a", "args": ["x".repeat(bytes)]});
        let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [container]}});
        let spec = json!({"replicas": replicas, "selector": labels, "template": template});
        ns.create_object("ReplicationController", "a", &json!({"spec": spec}).to_string());
        ns
    };
    let greedy = create("greedy", 1_000_000, 1_200_000);
    greedy.wait_event("a", "FailedCreate", "at the limit of 24 MiB");
    create("modest", 1, 1).wait_event("a", "SuccessfulCreate", "Created pod");
    assert_eq!(greedy.kubectl().ok("get pods --no-headers").lines().count(), 20);
}
