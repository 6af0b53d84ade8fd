//! Records the readiness of Nodes, the renewals of their Leases, and whether controllers work.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use jepsen_tests::cluster::history::EventType;
use reqwest::Method;
use serde_json::{Value, json};
use skiff_testbed::{condition, items, pod_spec};
use tokio::runtime::Runtime;

use super::client::{Client, Error, Seen, every, name_of};
use super::recorder::Recorder;

pub(super) const NODES: &str = "/api/v1/nodes";
pub(super) const REPLICASETS: &str = "/apis/apps/v1/namespaces/default/replicasets";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
const IDLE: Duration = Duration::from_secs(3);

/// A ReplicaSet without pods, whose `observedGeneration` shows that its controller works.
pub(super) fn probe() -> Value {
    let labels = json!({"app": "probe"});
    let template = json!({"metadata": {"labels": labels}, "spec": pod_spec("{}")});
    json!({
        "metadata": {"name": "probe"},
        "spec": {"replicas": 0, "selector": {"matchLabels": labels}, "template": template},
    })
}

pub(super) fn is_ready(node: &Value) -> bool {
    condition(node, "Ready")["status"] == "True"
}

/// Starts the observers; the controller is probed at every `interval`.
pub(super) fn spawn(runtime: &Runtime, client: &Client, recorder: &Recorder, interval: Duration) {
    let nodes = recorder.clone();
    runtime.spawn(client.clone().reflect(NODES, IDLE, move |seen| {
        let record = |node: &Value, exists: bool| {
            let mut history = nodes.history();
            history
                .nodes
                .entry(name_of(node))
                .or_default()
                .ready
                .push((nodes.now(), exists && is_ready(node)));
        };
        match seen {
            Seen::List(list) => items(&list["items"]).iter().for_each(|node| record(node, true)),
            Seen::Event(kind, node) => record(&node, kind != EventType::Deleted),
            Seen::Listing | Seen::Bookmark(_) => {}
        }
    }));
    let leases = recorder.clone();
    runtime.spawn(client.clone().reflect(LEASES, IDLE, move |seen| {
        if let Seen::Event(EventType::Added | EventType::Modified, lease) = seen {
            leases.history().nodes.entry(name_of(&lease)).or_default().heartbeats.push(leases.now());
        }
    }));
    let (client, recorder, newest) = (client.clone(), recorder.clone(), Arc::new(AtomicU64::new(0)));
    runtime
        .spawn(every(interval, move || probe_controller(client.clone(), recorder.clone(), newest.clone())));
}

/// Records that the controller has caught up, if it has, and gives it a new generation.
async fn probe_controller(client: Client, recorder: Recorder, newest: Arc<AtomicU64>) -> Result<(), Error> {
    let path = format!("{REPLICASETS}/probe");
    let probe = client.get(&path).await?;
    let observed = probe["status"]["observedGeneration"].as_u64().unwrap_or(0);
    if newest.fetch_max(observed, Ordering::Relaxed) < observed {
        recorder.history().reconciles.push(recorder.now());
    }
    if probe["metadata"]["generation"] == observed {
        client.send(Method::PATCH, &path, &json!({"spec": {"minReadySeconds": observed}})).await?;
    }
    Ok(())
}
