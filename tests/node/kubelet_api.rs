//! The API server's proxies, and the kubelet's own port: its authorization, and its stats and metrics.

use serde_json::{Value, json};
use skiff_test_support::needs::{self, Need};
use skiff_testbed::{eventually, expect_eq, items, require};

use crate::shared::{Scenario, WEB, assert_contains, scenario};

fn node_proxy(ns: &Scenario, path: &str) -> Result<String, String> {
    ns.api.raw(&format!("{}/proxy{path}", ns.node.path()))
}

/// The HTTP status that the node's own host gets from port 10250.
fn status(ns: &Scenario, path: &str, token: Option<&str>) -> String {
    let header = token.map(|token| format!("-H 'Authorization: Bearer {token}'")).unwrap_or_default();
    let url = format!("https://{}:10250{path}", ns.node.host.address());
    let flags = "-sS -m 60 -o /dev/null -w '%{http_code}' --cacert /var/lib/skiff/agent/server-ca.crt";
    ns.node.host.script(&format!("curl {flags} {header} '{url}'"))
}

#[test]
fn the_server_proxies_to_pods_and_services() {
    let ns = scenario("proxy");
    ns.create_object(
        "Service",
        "web",
        "spec: {selector: {pod: web}, ports: [{name: http, port: 80, targetPort: http}]}",
    );
    ns.run_pod("web", WEB);
    assert_eq!(
        ns.kubectl().ok(&format!("get --raw {}", ns.path("pods/web:8080/proxy/index.html"))),
        "hello\n"
    );
    assert_contains(&ns.api.raw(&ns.path("pods/web:8080/proxy/absent")).unwrap_err(), "404 Not Found");
    let page = eventually("the service has an endpoint", || ns.api.raw(&ns.path("services/web:http/proxy/")));
    assert_eq!(page, "hello\n");
}

#[test]
fn the_server_proxies_to_a_node_behind_its_firewall() {
    let ns = scenario("node-proxy");
    let url = format!("https://{}:10250/healthz", ns.node.host.address());
    let direct = ns.cluster.server().host.try_script(&format!("curl -sSk --connect-timeout 1 {url}"));
    assert_contains(&direct.unwrap_err(), "curl: (28)");

    let pod = ns.run_pod("box", "{}");
    eventually("the kubelet is healthy", || expect_eq(node_proxy(&ns, "/healthz")?, "ok"));
    for path in ["/pods", "/runningpods/"] {
        eventually("the pod is listed", || {
            let list: Value = serde_json::from_str(&node_proxy(&ns, path)?).unwrap();
            require(items(&list["items"]).iter().any(|item| item["metadata"]["uid"] == pod.uid()), path)
        });
    }
    let config: Value = serde_json::from_str(&node_proxy(&ns, "/configz").unwrap()).unwrap();
    assert_eq!(config["kubeletconfig"]["maxPods"], 250, "{config}");
    ns.node.host.write("/var/log/proxied.log", "a line\n");
    assert_contains(&node_proxy(&ns, "/logs/").unwrap(), "proxied.log");
    assert_eq!(node_proxy(&ns, "/logs/proxied.log").unwrap(), "a line\n");
}

#[test]
fn the_port_refuses_anonymous_and_unauthorized_callers() {
    let ns = scenario("kubelet-auth");
    let kubectl = ns.kubectl();
    ns.run_pod("box", "{}");
    let nobody = kubectl.ok("create token default");
    let logs = format!("/containerLogs/{}/box/main", ns.name);
    let exec = format!("/exec/{}/box/main?command=true&output=1", ns.name);
    for path in ["/pods", "/healthz", "/metrics", "/stats/summary", "/configz", "/logs/", &logs, &exec] {
        let statuses = [None, Some("no-token"), Some(nobody.trim())].map(|token| status(&ns, path, token));
        assert_eq!(statuses, ["401", "401", "403"], "{path}");
    }

    let role = &ns.name;
    ns.create_object("ServiceAccount", "monitor", "{}");
    kubectl.ok(&format!("create clusterrole {role} --verb=get --resource=nodes/stats"));
    kubectl.ok(&format!(
        "create clusterrolebinding {role} --clusterrole={role} --serviceaccount={role}:monitor"
    ));
    let monitor = kubectl.ok("create token monitor");
    eventually("the role holds", || expect_eq(status(&ns, "/stats/summary", Some(monitor.trim())), "200"));
    for path in ["/pods", "/metrics", &logs, &exec] {
        assert_eq!(status(&ns, path, Some(monitor.trim())), "403", "{path}");
    }
}

/// Holds 8 MiB of memory, has written 2 MiB to a volume, and is probed.
const BUSY: &str = "
    volumes: [{name: disk, emptyDir: {}}, {name: memory, emptyDir: {medium: Memory}}]
    containers:
    - serve: head -c 8388608 /dev/zero > /memory/file; head -c 2097152 /dev/zero > /disk/file; touch /tmp/done
      readinessProbe: {exec: {command: [test, -e, /tmp/done]}, periodSeconds: 2, timeoutSeconds: 30}
      volumeMounts: [{name: disk, mountPath: /disk}, {name: memory, mountPath: /memory}]";

#[test]
fn the_summary_shows_what_a_pod_uses() {
    let ns = scenario("summary");
    let pod = ns.run_pod("busy", BUSY);
    eventually("the summary has the figures", || {
        let summary: Value = serde_json::from_str(&node_proxy(&ns, "/stats/summary")?).unwrap();
        let node = &summary["node"];
        expect_eq(&node["nodeName"], &json!(ns.node.name()))?;
        let stats = items(&summary["pods"]).iter().find(|stats| stats["podRef"]["uid"] == pod.uid());
        let stats = stats.ok_or("the pod is missing")?;
        let volume = items(&stats["volume"]).iter().find(|volume| volume["name"] == "disk");
        let volume = volume.ok_or("the volume is missing")?;
        for (object, pointer, least) in [
            (node, "/cpu/usageCoreNanoSeconds", 1),
            (node, "/memory/workingSetBytes", 8 << 20),
            (node, "/swap/swapUsageBytes", 0),
            (node, "/swap/swapAvailableBytes", 0),
            (node, "/fs/availableBytes", 1),
            (node, "/runtime/imageFs/capacityBytes", 1),
            (stats, "/memory/workingSetBytes", 8 << 20),
            (stats, "/containers/0/memory/workingSetBytes", 8 << 20),
            (stats, "/containers/0/cpu/usageCoreNanoSeconds", 1),
            (stats, "/ephemeral-storage/usedBytes", 2 << 20),
            (volume, "/usedBytes", 2 << 20),
        ] {
            let figure = object.pointer(pointer).and_then(Value::as_u64);
            require(figure >= Some(least), format_args!("{pointer} is below {least} in {object}"))?;
        }
        Ok(())
    });
}

#[test]
fn metrics_show_what_a_pod_uses() {
    needs::require(Need::Containerd2);
    let ns = scenario("metrics");
    ns.run_pod("busy", BUSY);
    ns.create_pod("exits", "{restartPolicy: Never, containers: [{command: [sh, -c, 'exit 77']}]}");
    ns.create_pod("unstartable", "{hostUsers: false, restartPolicy: Never, containers: [{command: [none]}]}");
    let exit = ["container_type=\"container\"", "exit_code=\"77\"", "reason=\"Error\""];
    let namespace = format!("namespace=\"{}\"", ns.name);
    let of_container = [&namespace, "pod=\"busy\"", "container=\"main\""];
    let memory = f64::from(8 << 20);
    for (path, name, labels, least) in [
        ("/metrics/resource", "node_memory_working_set_bytes", &[][..], memory),
        ("/metrics/resource", "pod_memory_working_set_bytes", &of_container[..2], memory),
        ("/metrics/resource", "container_memory_working_set_bytes", &of_container, memory),
        ("/metrics/resource", "container_cpu_usage_seconds_total", &of_container, 1e-6),
        ("/metrics/cadvisor", "container_memory_working_set_bytes", &of_container, memory),
        ("/metrics/probes", "prober_probe_total", &of_container, 1.0),
        ("/metrics", "kubelet_running_pods", &[], 1.0),
        ("/metrics", "kubelet_terminated_containers_total", &exit, 1.0),
        ("/metrics", "kubelet_started_user_namespaced_pods_total", &[], 1.0),
        ("/metrics", "kubelet_started_user_namespaced_pods_errors_total", &[], 1.0),
    ] {
        eventually(&format!("{path} has {name} of at least {least}"), || {
            let page = node_proxy(&ns, path)?;
            let samples = page.lines().filter_map(|line| line.strip_prefix(name));
            let values: Vec<f64> = samples
                .filter(|sample| labels.iter().all(|label| sample.contains(label)))
                .filter_map(|sample| sample.rsplit('}').next()?.split_whitespace().next()?.parse().ok())
                .collect();
            require(values.iter().any(|value| *value >= least), format_args!("{values:?}"))
        });
    }
}
