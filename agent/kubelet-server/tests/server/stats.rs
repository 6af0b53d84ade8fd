//! The summary and the metrics derived from it. The node's figures are this machine's, which are only read.

use std::sync::Arc;

use serde_json::json;
use skiff_cgroups::{Cgroups, Driver};
use skiff_kubelet_server::Host;
use skiff_stats::Provider;

use crate::node::Node;

async fn start() -> (Node, Arc<Provider>) {
    let node = Node::start().await;
    let cgroups = Arc::new(Cgroups::detect(Driver::Cgroupfs, "/").unwrap());
    let provider = Arc::new(Provider::new(
        node.cri.clone(),
        cgroups,
        "node-1".into(),
        node.path("kubelet"),
        node.path("log/pods"),
    ));
    *node.kubelet.stats.lock() = Some(provider.clone());
    (node, provider)
}

#[tokio::test]
async fn the_summary_adds_up_ephemeral_storage() {
    let (node, _) = start().await;
    let noise = |length: u64| {
        (0..length)
            .map(|n| (n.wrapping_mul(n).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 56) as u8)
            .collect::<Vec<_>>()
    };
    node.write("kubelet/pods/uid-web/volumes/kubernetes.io~empty-dir/disk/data", noise(200_000));
    node.write("kubelet/pods/uid-web/volumes/kubernetes.io~empty-dir/ram/data", noise(2_000_000));
    node.write("log/pods/default_web_uid-web/app/0.log", noise(100_000));
    node.write("log/pods/default_web_uid-web/ended/0.log", noise(400_000));

    let summary = node.json("/stats/summary").await;
    let figure = |pointer: &str| summary.pointer(pointer).and_then(|value| value.as_u64()).expect(pointer);
    for pointer in [
        "cpu/usageNanoCores",
        "memory/workingSetBytes",
        "fs/capacityBytes",
        "rlimit/curproc",
        "systemContainers/0/memory/rssBytes",
    ] {
        assert!(figure(&format!("/node/{pointer}")) > 0, "{pointer}");
    }
    assert_eq!(figure("/node/runtime/imageFs/usedBytes"), 123_456);
    let web = &summary["pods"][0];
    assert_eq!(web["podRef"], json!({"name": "web", "namespace": "default", "uid": "uid-web"}));
    let cpu = json!({"time": "2023-11-14T22:13:30Z", "usageNanoCores": 250_000_000, "usageCoreNanoSeconds": 2_500_000_000_u64});
    assert_eq!((&web["cpu"], &web["containers"][0]["cpu"]), (&cpu, &cpu));
    assert_eq!(web["containers"].as_array().unwrap().len(), 1);
    assert_eq!(web["volume"].as_array().unwrap().len(), 2);
    assert_eq!((figure("/pods/0/network/rxBytes"), figure("/pods/0/process_stats/process_count")), (77, 2));
    assert!((100_000..200_000).contains(&figure("/pods/0/containers/0/logs/usedBytes")));
    assert!((1_700_000..2_100_000).contains(&figure("/pods/0/ephemeral-storage/usedBytes")));
    assert_eq!(figure("/pods/1/ephemeral-storage/usedBytes"), 1_000_000);

    let brief = node.json("/stats/summary?only_cpu_and_memory=true").await;
    assert_eq!(brief["pods"][0]["cpu"], cpu);
    assert!(brief["node"].get("fs").is_none() && brief["pods"][0].get("volume").is_none());
}

#[tokio::test]
async fn a_broken_sandbox_costs_only_its_own_figures() {
    let (node, provider) = start().await;
    node.runtime.lock().broken = Some("db");
    let pods = node.kubelet.pods();
    let summary = provider.summary(&pods, false).await.unwrap();
    let working_sets: Vec<_> =
        summary.pods.iter().map(|pod| pod.memory.as_ref()?.working_set_bytes).collect();
    assert_eq!(working_sets, [Some(4096), None]);
    assert_eq!(provider.summary(&pods[..1], false).await.unwrap().pods.len(), 1);
}

#[tokio::test]
async fn eviction_signals_need_the_runtime_only_once() {
    let (mut node, provider) = start().await;
    provider.node().await.unwrap();
    node.runtime_task = None;
    let resources = provider.node().await.unwrap();
    assert!(!resources.dedicated_image_fs);
    for level in [resources.memory, resources.node_fs.bytes, resources.pids] {
        assert!(level.available < level.capacity, "{resources:?}");
    }
    assert!(node.get("/metrics/resource").await.1.ends_with("\nresource_scrape_error 1\n"));
}

#[tokio::test]
async fn metrics_have_upstreams_names_labels_and_times() {
    let (node, _) = start().await;
    let (resource, cadvisor) = (node.get("/metrics/resource").await.1, node.get("/metrics/cadvisor").await.1);
    let web = r#"namespace="default",pod="web"}"#;
    let pod = r#"id="/kubepods/burstable/poduid-web"#;
    let app = format!(r#"container="app",{pod}/app-web",image="nginx",name="app-web",{web}"#);
    for (text, line) in [
        (&resource, "# TYPE container_cpu_usage_seconds_total counter\n".into()),
        (
            &resource,
            format!("container_cpu_usage_seconds_total{{container=\"app\",{web} 2.5 1700000010000\n"),
        ),
        (&resource, format!("container_start_time_seconds{{container=\"app\",{web} 1700000000\n")),
        (&resource, format!("pod_memory_working_set_bytes{{{web} 4096 1700000010000\n")),
        (&resource, "\nnode_cpu_usage_seconds_total ".into()),
        (&resource, "\nresource_scrape_error 0\n".into()),
        (&cadvisor, format!("container_cpu_usage_seconds_total{{cpu=\"total\",{app} 2.5 ")),
        (&cadvisor, format!("container_spec_cpu_quota{{{app} 50000\n")),
        (&cadvisor, format!("container_fs_usage_bytes{{{app} 1000000 ")),
        (
            &cadvisor,
            format!(
                r#"container_network_receive_bytes_total{{interface="eth0",container="",{pod}",image="",name="",{web} 77 "#
            ),
        ),
        (&cadvisor, "\nmachine_cpu_cores ".into()),
    ] {
        assert!(text.contains(&line), "{line} is not in\n{text}");
    }
}
