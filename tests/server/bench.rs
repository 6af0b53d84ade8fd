//! `skiff bench cluster` by kubeconfig: what it reports, that it keeps to its own nodes, and that it leaves nothing.
//! No figure that depends on time is judged.

use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use skiff_test_support::Scratch;

use crate::api::{good, run};
use crate::hosts::{Host, Lab, eventually};

/// Somebody else's node, and a pod of theirs that only a fake node has room for.
const OTHERS: &str = "\
apiVersion: v1
kind: Node
metadata: {name: real}
status:
  allocatable: {cpu: '16', memory: 1Ti, pods: '110'}
  conditions: [{type: Ready, status: 'True'}]
---
apiVersion: v1
kind: Pod
metadata: {name: large}
spec:
  containers: [{name: app, image: app, resources: {requests: {cpu: '17'}}}]
";

/// A context for the cluster of the admin kubeconfig, which is another file.
const ROBOT: &str = "\
contexts: [{name: robot, context: {cluster: default, user: robot}}]
users: [{name: robot, user: {tokenFile: robot.token}}]
";

fn bench(host: &Host, flags: &str) -> Command {
    // Entering a host leaves the working directory.
    let mut command = host.command("env");
    command.arg("--chdir").arg(&host.dir).arg(env!("CARGO_BIN_EXE_skiff"));
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("ETCDCTL_")) {
        command.env_remove(name);
    }
    let files = "missing:robot/kubeconfig:data/server/cred/admin.kubeconfig";
    command
        .env("KUBECONFIG", files)
        .args(["bench", "cluster", "--nodes=3", "--watchers=2"])
        .args(flags.split(' '));
    command
}

/// The error of a run that must fail.
fn failure(host: &Host, flags: &str) -> String {
    let output = bench(host, flags).output().expect("skiff runs");
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn wait_until_clean(host: &Host) {
    eventually("nothing of the benchmark is left", || {
        let all = good(host, "get namespaces,nodes,leases,pods -A --no-headers", "");
        if all.contains("skiff-bench") { Err(all) } else { Ok(()) }
    });
}

#[test]
fn a_cluster_is_measured_by_its_kubeconfig() {
    let scratch = Scratch::new("server");
    let lab = Lab::new(scratch.path());
    let mut host = lab.host(1);
    // The pods that install it would be bound to the node that is not the benchmark's.
    host.start(&["--disable=traefik"]);
    host.ready();
    let pids = format!("--pid={},{}", host.pid(), std::process::id());
    let host = &host;
    good(host, "wait --for=create serviceaccount/default --timeout=90s", "");
    good(host, "apply -f -", OTHERS);
    std::fs::create_dir(host.dir.join("robot")).expect("a folder");
    std::fs::write(host.dir.join("robot/kubeconfig"), ROBOT).expect("a kubeconfig");
    std::fs::write(host.dir.join("robot/robot.token"), good(host, "create token default", ""))
        .expect("a token");

    let refused = failure(host, "--context=robot");
    assert!(
        refused.contains("system:serviceaccount:default:default") && refused.contains("HTTP 403"),
        "{refused}"
    );
    // etcdctl's flags win over the variable, even at their defaults.
    let refused = failure(host, "--endpoints=127.0.0.1:2379");
    assert!(!refused.contains("measuring"), "{refused}");

    let list: Value = serde_json::from_str(&good(host, "get --raw /api/v1/pods", "")).expect("a list");
    let flags = format!("--pods=20 --pending=10 --replicas=5 --json=bench.json --html=bench.html {pids}");
    let output = bench(host, &flags).output().expect("skiff runs");
    assert!(output.status.success(), "{output:?}");
    assert_eq!(good(host, "get nodes -o name", ""), "node/real");
    reports_every_operation(host, &String::from_utf8_lossy(&output.stdout));
    pods_kept_to_their_nodes(host, list["metadata"]["resourceVersion"].as_str().expect("its version"), 35);

    let flags = "--pods=6 --pending=2 --node-watches --status-updates --protobuf";
    let output = bench(host, flags).output().expect("skiff runs");
    assert!(output.status.success(), "{output:?}");
    let table = String::from_utf8_lossy(&output.stdout).split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(table.contains("seen by their nodes 10.0 pods") && table.contains(" status 6 0 "), "{table}");

    // The last step fails: replicas is an int32.
    let failed = failure(
        host,
        "--kubeconfig=data/server/cred/admin.kubeconfig --pods=2 --pending=0 --replicas=3000000000",
    );
    assert!(failed.contains("Deployment: "), "{failed}");
    let (before_cleanup, _) = failed.split_once("cleaning up").expect("a cleanup");
    assert!(before_cleanup.contains("2 pods made") && before_cleanup.contains("P99"), "no results: {failed}");
    assert_eq!(good(host, "get nodes -o name", ""), "node/real");
    wait_until_clean(host);

    let endless = bench(host, "--pods=1000000000 --pending=0 --clients=1").stderr(Stdio::piped()).spawn();
    let endless = endless.expect("skiff starts");
    eventually("it creates pods", || match run(host, "get --raw /api/v1/pods?limit=2", "").1 {
        pods if pods.contains("placed-") => Ok(()),
        pods => Err(pods),
    });
    kill_process(Pid::from_child(&endless), Signal::INT).expect("signal it");
    let output = endless.wait_with_output().expect("it ends");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && said.ends_with(": interrupted\n"), "{output:?}");
    assert_eq!(good(host, "get nodes -o name", ""), "node/real");
    wait_until_clean(host);
}

fn reports_every_operation(host: &Host, table: &str) {
    let read = |name| std::fs::read_to_string(host.dir.join(name)).expect(name);
    let report: Value = serde_json::from_str(&read("bench.json")).expect("JSON");
    let operations = report["operations"].as_array().expect("a list").iter();
    let counts: Vec<_> = operations.map(|of| format!("{} {}", of["operation"], of["requests"])).collect();
    assert_eq!(
        counts.join(", ").replace('"', ""),
        "create 20, patch 20, get 100, list 3, list rv=0 3, list 500 3, event 40, schedule 10, replica 5"
    );
    let figures = report["figures"].as_array().expect("a list");
    for what in [
        "memory at the beginning",
        "3 nodes made",
        "20 pods made",
        "20 changes to 2 watchers",
        "delay of an event, p99",
        "10 pods made and given nodes",
        "memory at the end",
    ] {
        let figure = figures.iter().find(|figure| figure["what"] == what);
        assert!(figure.is_some_and(|figure| figure["value"].as_f64() > Some(0.0)), "{what}: {figures:?}");
        assert!(table.contains(what), "{table}");
    }
    assert!(table.contains("P99") && table.contains("replica"), "{table}");
    assert!(read("bench.html").contains("Latency distribution"));
}

/// Replays what happened to pods since a resourceVersion, up to the deletion of the benchmark's.
fn pods_kept_to_their_nodes(host: &Host, since: &str, count: usize) {
    eventually("the watch shows the pods deleted", || {
        let events = good(
            host,
            &format!("get --raw /api/v1/pods?watch=1&timeoutSeconds=1&resourceVersion={since}"),
            "",
        );
        let mut deleted = 0;
        for event in events.lines().map(|line| serde_json::from_str::<Value>(line).expect("an event")) {
            let node = event["object"]["spec"]["nodeName"].as_str();
            assert_ne!(node, Some("real"), "{event}");
            deleted += usize::from(event["type"] == "DELETED" && node.is_some());
        }
        if deleted >= count { Ok(()) } else { Err(format!("{deleted} of {count}")) }
    });
    assert_eq!(good(host, "get pod large -o jsonpath={.metadata.name}={.spec.nodeName}", ""), "large=");
}
