//! Pods when their host shuts down.

use serde_json::json;
use skiff_testbed::{Options, condition, eventually, expect_eq, pod_spec, require, text};

use crate::logind::Logind;
use crate::shared::{assert_contains, start};

#[test]
fn pods_are_terminated_by_priority_and_no_shim_outlives_the_shutdown() {
    let kubelet_args = &["shutdown-grace-period=20m", "shutdown-grace-period-critical-pods=10m"];
    let cluster = start(Options { kubelet_args, ..Options::default() });
    let (node, ns) = (cluster.server(), cluster.namespace("shutdown"));
    let host = &node.host;
    eventually("it warns", || require(node.log().contains("until systemd-logind responds"), node.log()));
    let logind = Logind::start(host);
    let metadata = json!({"name": "static", "namespace": ns.name});
    let manifest = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": pod_spec("{}")});
    host.write("/var/lib/skiff/agent/pod-manifests/static.json", manifest.to_string());
    ns.create_pod("critical", "priorityClassName: system-node-critical");
    let regular = "
        terminationGracePeriodSeconds: 600
        volumes: [{name: host, hostPath: {path: /var/lib/hook, type: DirectoryOrCreate}}]
        containers:
        - serve: 'true'
          volumeMounts: [{name: host, mountPath: /host}]
          lifecycle: {preStop: {exec: {command: [sh, -c, 'touch /host/began; until [ -e /host/end ]; do sleep 0.1; done']}}}";
    ns.run_pod("regular", regular);
    let [_, mirror] = ["critical", "static-n1"].map(|name| ns.wait_ready(name));
    eventually("a shutdown would wait", || require(logind.delay() >= 1200, logind.delay()));

    logind.prepare_for_shutdown(true);
    eventually("the hook runs", || host.read("/var/lib/hook/began"));
    cluster.wait_node(node, "is shutting down", |node| {
        condition(node, "Ready")["message"] == "node is shutting down"
    });
    ns.create_pod("late", "{}");
    assert_eq!(ns.wait_ended("late")["status"]["reason"], "NodeShutdown");
    assert_eq!(ns.exec("critical", "echo alive").trim(), "alive");
    assert_ne!(logind.delay(), 0);
    host.write("/var/lib/hook/end", "");
    eventually("the shutdown proceeds", || expect_eq(logind.delay(), 0));
    for pod in ["regular", "critical"].map(|name| ns.wait_ended(name)) {
        assert_eq!((pod.phase(), text(&pod["status"]["reason"])), ("Failed", "Terminated"));
        assert_contains(text(&pod.condition("DisruptionTarget")["message"]), "imminent node shutdown");
    }

    logind.prepare_for_shutdown(false);
    eventually("the lock is held again", || require(logind.delay() > 0, "it is not"));
    ns.wait("static-n1", "runs again", |pod| {
        pod.is_ready() && pod.container("main")["containerID"] != mirror.container("main")["containerID"]
    });

    // A shutdown of which logind says nothing, and a container that answers SIGTERM with exit code 0.
    ns.run_pod(
        "job",
        "{restartPolicy: OnFailure, terminationGracePeriodSeconds: 30, containers: [{serve: echo up}]}",
    );
    ns.wait_log("job", "main", "up");
    let shims =
        || host.processes().iter().filter(|process| process.program().starts_with("containerd-shim")).count();
    assert_ne!(shims(), 0);
    host.script(
        "mkdir -p /run/systemd/system; mount -t tmpfs tmpfs /usr/local/sbin
         printf '#!/bin/sh\\necho stopping; exit 1\\n' > /usr/local/sbin/systemctl; chmod +x /usr/local/sbin/systemctl",
    );
    node.end("TERM");
    eventually("no shim is left", || expect_eq(shims(), 0));
    host.script("rmdir /run/systemd/system");
    node.start();
    let job = ns.wait("job", "runs again", |pod| pod.is_ready() && pod.restarts("main") == 1);
    assert_eq!(job.container("main")["lastState"]["terminated"]["exitCode"], 255);
}
