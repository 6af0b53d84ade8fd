//! Leader election, and the settings by which nodes count as lost.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use skiff_apiserver::engine::Target;
use skiff_controllers::NodeLifecycleConfig;
use skiff_kube::leaderelection::{LeaderElectionConfig, LeaderElector, Term};
use skiff_kube::{LoopbackServer, Task};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use crate::cluster::{Cluster, condition, pod};
use crate::idle::counting::Counting;

const TICK: Duration = Duration::from_millis(100);

/// Dropping it is a crash: the lease is not released.
struct Candidate {
    _task: Task,
    stop: watch::Sender<bool>,
    terms: mpsc::UnboundedReceiver<Term>,
}

impl Candidate {
    fn start(cluster: &Cluster, identity: &str, lease_seconds: u64) -> Candidate {
        let mut config = LeaderElectionConfig::new("test");
        config.lease_duration = Duration::from_secs(lease_seconds);
        (config.renew_deadline, config.retry_period) = (config.lease_duration - TICK, TICK);
        let client = cluster.server.clone().loopback("system:admin", "tests");
        let elector = LeaderElector::new(&client, "test", identity).unwrap().with_config(config).unwrap();
        let ((stop, stopping), (started, terms)) = (watch::channel(false), mpsc::unbounded_channel());
        let work = move |term| {
            started.send(term).unwrap();
            std::future::pending()
        };
        Candidate {
            _task: Task::spawn(async move { elector.run_with_term(stopping, work).await }),
            stop,
            terms,
        }
    }

    async fn leads(&mut self) -> Term {
        timeout(Duration::from_secs(120), self.terms.recv()).await.unwrap().unwrap()
    }
}

#[tokio::test]
async fn a_lease_changes_hands_when_it_is_released_or_after_its_holders_duration() {
    let cluster = Cluster::idle().await;
    let mut first = Candidate::start(&cluster, "a", 3600);
    first.leads().await;
    let mut second = Candidate::start(&cluster, "b", 2);
    sleep(5 * TICK).await;
    assert!(second.terms.is_empty());
    first.stop.send_replace(true);
    second.leads().await;
    drop(second);
    let crashed = Instant::now();
    Candidate::start(&cluster, "c", 3600).leads().await;
    assert!(crashed.elapsed() >= Duration::from_secs(2));
}

#[tokio::test]
async fn the_extended_lease_of_a_lost_server_is_taken_after_its_short_duration() {
    let cluster = Cluster::idle().await;
    let metadata = json!({ "name": "test", "annotations": { "skiff.io/short-lease-duration-seconds": "2" } });
    let lease =
        json!({ "metadata": metadata, "spec": { "holderIdentity": "lost", "leaseDurationSeconds": 1800 } });
    let leases = cluster.client.resource("coordination.k8s.io", "leases").unwrap();
    cluster.client.create(&leases, "kube-system", lease).await.unwrap();
    let began = Instant::now();
    Candidate::start(&cluster, "a", 3600).leads().await;
    assert!(began.elapsed() >= Duration::from_secs(2));
}

#[tokio::test]
async fn the_tasks_of_a_leader_that_was_frozen_do_not_run_again() {
    let cluster = Cluster::idle().await;
    let (mut candidate, steps) = (Candidate::start(&cluster, "a", 2), Arc::new(AtomicUsize::new(0)));
    let counted = steps.clone();
    let _task = Task::spawn(candidate.leads().await.guard(async move {
        loop {
            counted.fetch_add(1, Ordering::Relaxed);
            sleep(TICK / 10).await;
        }
    }));
    sleep(TICK).await;
    // The runtime has one thread.
    std::thread::sleep(Duration::from_secs(2));
    let before = steps.load(Ordering::Relaxed);
    candidate.leads().await;
    sleep(TICK).await;
    assert_eq!(steps.load(Ordering::Relaxed), before);
}

#[tokio::test]
async fn neither_a_stale_cache_nor_a_freeze_makes_a_healthy_node_unknown() {
    let cluster = Cluster::idle().await;
    let (client, leases) =
        (cluster.client.clone(), cluster.client.resource("coordination.k8s.io", "leases").unwrap());
    client.create(&leases, "kube-node-lease", json!({ "metadata": { "name": "n1" } })).await.unwrap();
    let heartbeats = async {
        for count in 1..i32::MAX {
            let renew = move |lease: &mut Value| {
                lease["spec"]["leaseTransitions"] = count.into();
                Ok(())
            };
            client.edit(&Target::new(&leases, "kube-node-lease", "n1"), renew).await.unwrap();
            sleep(TICK).await;
        }
    };
    let (server, mut config) = (Counting::new(cluster.server.clone()), NodeLifecycleConfig::default());
    (config.monitor_period, config.monitor_grace_period) = (TICK, Duration::from_secs(4));
    server.stall_watches("leases");
    cluster.manage_through(&server, "a", |manager| manager.with_node_lifecycle_config(config));
    let lose = async |name: &str| {
        cluster.add_node(name).await;
        cluster.until(("", "nodes", name), |node| condition(node, "Ready")["status"] == "Unknown").await;
    };
    let faults = async {
        lose("n2").await;
        std::thread::sleep(config.monitor_grace_period);
        lose("n3").await;
    };
    tokio::select! {
        () = heartbeats => unreachable!(),
        () = faults => {}
    }
    assert_eq!(condition(&cluster.until(("", "nodes", "n1"), |_| true).await, "Ready")["status"], "True");
}

/// Starts the controllers on the ready `n1` and on nodes with these labels that are not ready. Returns how many get a
/// NoExecute taint, at a rate that allows each zone one.
async fn tainted(ready_labels: Value, lost: &[Value]) -> usize {
    let cluster = Cluster::idle().await;
    cluster.edit(("", "nodes", "n1"), move |node| node["metadata"]["labels"] = ready_labels.clone()).await;
    for (index, labels) in lost.iter().enumerate() {
        let status = json!({ "conditions": [{ "type": "Ready", "status": "Unknown" }] });
        let node =
            json!({ "metadata": { "name": format!("lost{index}"), "labels": labels }, "status": status });
        cluster.create("", "nodes", node).await;
    }
    let mut config = NodeLifecycleConfig::default();
    (config.eviction_rate, config.monitor_grace_period) = (0.001, Duration::MAX);
    cluster.manage_as("a", |manager| manager.with_node_lifecycle_config(config));
    let (taints, mut count) = (|node: &Value| node["spec"]["taints"].to_string(), 0);
    for index in 0..lost.len() {
        let node = cluster
            .until(("", "nodes", &format!("lost{index}")), |node| taints(node).contains("unreachable"))
            .await;
        count += usize::from(taints(&node).contains("NoExecute"));
    }
    count
}

#[tokio::test]
async fn evictions_are_limited_by_zone_and_excluded_nodes_do_not_count() {
    let zone = |name: &str| json!({ "topology.kubernetes.io/zone": name });
    let excluded = || json!({ "node.kubernetes.io/exclude-disruption": "" });
    assert_eq!(tainted(json!({}), &[zone("a"), zone("a"), zone("b")]).await, 2);
    assert_eq!(tainted(json!({}), &[json!({}), json!({}), excluded()]).await, 1, "no partial disruption");
    assert_eq!(tainted(excluded(), &[json!({})]).await, 0, "a full disruption");
}

#[tokio::test]
async fn the_out_of_service_taint_ends_a_running_pod_without_waiting_for_its_tolerations() {
    let (cluster, mut held) = (Cluster::start().await, pod("held", "x", "i"));
    let (place, node) = (("", "pods", "held"), ("", "nodes", "n1"));
    held["metadata"]["finalizers"] = json!(["example.com/hold"]);
    cluster.create("", "pods", held).await;
    cluster.until(place, |pod| pod["status"]["phase"] == "Running").await;
    cluster.edit_status(node, |status| status["conditions"][0]["status"] = json!("Unknown")).await;
    let taint =
        json!({ "key": "node.kubernetes.io/out-of-service", "value": "nodeshutdown", "effect": "NoExecute" });
    cluster.edit(node, move |node| node["spec"]["taints"] = json!([taint])).await;
    cluster.until(place, |pod| pod["status"]["phase"] == "Failed").await;
}
