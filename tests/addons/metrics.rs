//! The Metrics API under `kubectl top`, and an HPA that scales on it, with pods that really use CPU.

use std::ops::RangeBounds;

use serde_json::{Value, json};
use skiff_testbed::{Cluster, Kubectl, Namespace, Node, Options};
use skiff_testbed::{condition, eventually, expect_eq, pod_spec, require, text};

use crate::shared;

const API: &str = "/apis/metrics.k8s.io/v1beta1";
const API_SERVICE: &str = "/apis/apiregistration.k8s.io/v1/apiservices/v1beta1.metrics.k8s.io";
const READER: &str = "/apis/rbac.authorization.k8s.io/v1/clusterroles/system:aggregated-metrics-reader";

/// The words of each line that kubectl prints.
fn table(kubectl: Kubectl<'_>, line: &str) -> Result<Vec<Vec<String>>, String> {
    let finished = kubectl.run(line);
    require(finished.code == 0, &finished.stderr)?;
    Ok(finished.stdout.lines().map(|row| row.split_whitespace().map(str::to_owned).collect()).collect())
}

/// The first column of such a table, which must have no headers.
fn names(kubectl: Kubectl<'_>, line: &str) -> Result<Vec<String>, String> {
    Ok(table(kubectl, &format!("{line} --no-headers"))?.into_iter().map(|mut row| row.remove(0)).collect())
}

/// Whether a cell such as `100m` is in a range.
fn is_within(cell: &str, unit: &str, range: impl RangeBounds<u64>) -> bool {
    cell.strip_suffix(unit)
        .and_then(|number| number.parse().ok())
        .is_some_and(|number| range.contains(&number))
}

#[test]
fn kubectl_top_shows_what_pods_and_nodes_use() {
    let cluster = shared::cluster();
    let ns = cluster.namespace("top");
    let kubectl = ns.kubectl();
    ns.create_pod("other", "containers: [{serve: ''}]");
    ns.create_pod("pending", "containers: [{image: absent, imagePullPolicy: Never}]");
    ns.run_pod(
        "load",
        "containers:
         - {name: busy, script: 'while :; do :; done', resources: {limits: {cpu: 100m}}}
         - {name: large, serve: 'dd if=/dev/zero of=/dev/shm/file bs=1M count=32'}",
    );
    eventually("kubectl top shows the containers' usage", || {
        let rows = table(kubectl, "top pod load --containers --no-headers")?;
        let [busy, large] = &rows[..] else { return Err(format!("{rows:?}")) };
        let is_busy =
            busy[1] == "busy" && is_within(&busy[2], "m", 30..=130) && is_within(&busy[3], "Mi", ..16);
        let is_large =
            large[1] == "large" && is_within(&large[2], "m", ..10) && is_within(&large[3], "Mi", 32..48);
        require(is_busy && is_large, format_args!("{rows:?}"))
    });
    eventually("kubectl top shows the nodes' usage", || {
        let rows = table(kubectl, "top node --no-headers")?;
        let is_used = |row: &Vec<String>| is_within(&row[1], "m", 1..) && is_within(&row[3], "Mi", 32..);
        require(rows.len() == cluster.nodes().count() && rows.iter().all(is_used), format_args!("{rows:?}"))
    });
    for (line, expected) in [
        ("top pod", &["load", "other"][..]),
        ("top pod -l pod!=load", &["other"]),
        ("top pod --field-selector metadata.name=load", &["load"]),
        ("top node -l kubernetes.io/hostname=n2", &["n2"]),
        ("top node n1", &["n1"]),
    ] {
        eventually(line, || expect_eq(names(kubectl, line)?, expected));
    }
    let rows = eventually("kubectl get prints a table", || table(kubectl, "get podmetrics load"));
    assert_eq!(rows[0], ["NAME", "CPU", "MEMORY", "WINDOW"]);
    assert!(kubectl.ok("explain podmetrics.containers.usage").contains("working set"));

    let pods = format!("{API}/namespaces/{}/pods", ns.name);
    let load = eventually("the pod has metrics", || ns.api.get(&format!("{pods}/load")));
    assert_eq!((&load["kind"], &load["metadata"]["labels"]), (&json!("PodMetrics"), &json!({"pod": "load"})));
    for (name, message) in [
        ("absent", "pods \"absent\" not found".to_owned()),
        ("pending", format!("podmetrics.metrics.k8s.io \"{}/pending\" not found", ns.name)),
    ] {
        let expected = format!("Error from server (NotFound): {message}\n");
        eventually(name, || expect_eq(kubectl.run(&format!("top pod {name}")).stderr, &*expected));
    }

    assert!(kubectl.run("top pod --as=jane").stderr.contains("cannot list resource \"pods\""));
    kubectl.ok("create rolebinding jane --clusterrole=view --user=jane");
    eventually("the role view includes metrics", || {
        expect_eq(names(kubectl, "top pod load --as=jane")?, ["load"])
    });
}

/// A Deployment whose pods spin between SIGUSR1 and SIGUSR2, and its HPA for up to two replicas.
fn deploy_with_hpa(ns: &Namespace<'_>) {
    let script = "trap busy=1 USR1; trap busy= USR2; trap exit TERM; echo started; \
                  while :; do [ $busy ] || sleep 1; done";
    let resources = json!({"requests": {"cpu": "20m"}, "limits": {"cpu": "100m"}});
    let spec = pod_spec(&json!({"containers": [{"script": script, "resources": resources}]}).to_string());
    let deployment = json!({
        "metadata": {"name": "web"},
        "spec": {
            "selector": {"matchLabels": {"app": "web"}},
            "template": {"metadata": {"labels": {"app": "web"}}, "spec": spec},
        },
    });
    ns.api.create(&format!("/apis/apps/v1/namespaces/{}/deployments", ns.name), &deployment);
    let cpu = json!({"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 150}});
    let hpa = json!({
        "metadata": {"name": "web"},
        "spec": {
            "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"},
            "maxReplicas": 2,
            "metrics": [{"type": "Resource", "resource": cpu}],
        },
    });
    ns.api.create(&format!("/apis/autoscaling/v2/namespaces/{}/horizontalpodautoscalers", ns.name), &hpa);
}

fn scale_up_and_down(cluster: &Cluster) {
    let ns = cluster.namespace("hpa");
    deploy_with_hpa(&ns);
    let wait_for_replicas = |count: usize| {
        eventually(&format!("there are {count} ready pods"), || {
            let pods = ns.pods("app=web")?;
            let is_ready = pods.iter().all(|pod| pod.is_ready() && !pod.is_terminating());
            require(pods.len() == count && is_ready, format_args!("{} pods", pods.len()))?;
            Ok(pods[0].name().to_owned())
        })
    };
    let first = wait_for_replicas(1);
    ns.wait_log(&first, "main", "started");
    ns.exec(&first, "kill -USR1 1");
    wait_for_replicas(2);
    ns.exec(&first, "kill -USR2 1");
    wait_for_replicas(1);
}

/// Waits until a server has metrics of exactly these nodes.
fn wait_for_nodes(cluster: &Cluster, server: &Node, expected: &[&str]) {
    let line = format!("get --raw {API}/nodes --server https://{}:6443", server.host.address());
    eventually(&format!("{} has the metrics of {expected:?}", server.name()), || {
        let finished = cluster.kubectl("default").run(&line);
        let list: Value = serde_json::from_str(&finished.stdout).map_err(|_| finished.stderr)?;
        let nodes = list["items"].as_array().ok_or_else(|| list.to_string())?;
        expect_eq(nodes.iter().map(|node| text(&node["metadata"]["name"])).collect::<Vec<_>>(), expected)
    });
}

#[test]
fn three_servers_without_agents_serve_metrics_to_an_hpa_until_disabled() {
    let server_args = &[
        "--kube-controller-manager-arg=horizontal-pod-autoscaler-sync-period=1s",
        "--kube-controller-manager-arg=horizontal-pod-autoscaler-downscale-stabilization=2s",
    ];
    let options =
        Options { servers: 3, agents: 1, agentless_servers: true, server_args, ..Options::default() };
    let cluster = shared::start(options);
    let api = &cluster.api;
    cluster.servers.iter().for_each(|server| wait_for_nodes(&cluster, server, &["n4"]));
    eventually("the APIService is available", || {
        expect_eq(text(&condition(&api.get(API_SERVICE)?, "Available")["status"]), "True")
    });
    scale_up_and_down(&cluster);

    cluster.worker().end("KILL");
    wait_for_nodes(&cluster, cluster.server(), &[]);

    eventually("the ClusterRole exists", || api.get(READER));
    let last = &cluster.servers[2];
    last.end("TERM");
    last.start_with(&["--disable=metrics-server"]);
    for path in [API_SERVICE, READER, API] {
        eventually(&format!("{path} is gone"), || api.absent(path));
    }
}
