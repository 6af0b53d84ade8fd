//! A server that nobody attends to: its clock is wrong, it keeps crashing, and its disk wears out.

use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::PathBuf;
use std::process::Command;

use skiff_test_support::hosts::done;
use skiff_testbed::{Cluster, Lab, Node, Options, eventually, expect_eq, require};

use crate::SKIFF;

const TOKEN: &str = "cat /var/lib/kubelet/pods/*/volumes/*/kube-api-access-*/token";

/// The wall clocks of the processes that [`Clock::skiff`] starts: one for `server`, and one for `agent`.
struct Clock(tempfile::TempDir);

impl Clock {
    fn new() -> Clock {
        let clock = Clock(tempfile::tempdir().unwrap());
        let (dir, source) =
            (clock.0.path().display(), concat!(env!("CARGO_MANIFEST_DIR"), "/tests/node/wrong_clock.c"));
        let script =
            format!("#!/bin/sh\nLD_PRELOAD='{dir}/clock.so' CLOCK_SHIFT='{dir}'/$1 exec '{SKIFF}' \"$@\"");
        std::fs::write(clock.skiff(), script).unwrap();
        std::fs::set_permissions(clock.skiff(), std::fs::Permissions::from_mode(0o755)).unwrap();
        done(Command::new("cc").args(["-shared", "-fPIC", source, "-o", &format!("{dir}/clock.so")]))
            .unwrap();
        clock
    }

    fn skiff(&self) -> PathBuf {
        self.0.path().join("skiff")
    }

    fn set_to_1970(&self, role: &str) {
        symlink((90 - skiff_kube::now_seconds()).to_string(), self.0.path().join(role)).unwrap();
    }

    fn correct(&self, role: &str) {
        std::fs::remove_file(self.0.path().join(role)).unwrap();
    }
}

#[track_caller]
fn wait_log(node: &Node, text: &str) {
    eventually(&format!("{} has logged {text}", node.name()), || {
        require(node.log().contains(text), node.log())
    });
}

#[test]
fn a_first_start_waits_for_the_clock() {
    let (clock, lab) = (Clock::new(), Lab::start());
    let server = Node::new(
        lab.host(1, None),
        &clock.skiff(),
        ["server", "--disable-agent"].map(String::from).to_vec(),
    );
    clock.set_to_1970("server");
    server.start();
    wait_log(&server, "the system clock shows 1970-01-01");
    clock.correct("server");
    eventually("the API is served", || {
        server
            .host
            .try_script("kubectl --kubeconfig /var/lib/skiff/server/cred/admin.kubeconfig get namespaces")
    });
}

#[test]
fn a_lone_server_extends_its_leases_and_recovers_from_a_boot_in_1970_and_from_a_crash_loop() {
    let clock = Clock::new();
    let cluster = Cluster::start(&clock.skiff(), Options::default());
    let (server, ns) = (cluster.server(), cluster.namespace("edge"));
    ns.run_pod("pod", "{}");
    let lease =
        || cluster.api.get("/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-scheduler");
    eventually("the lease is extended", || expect_eq(&lease()?["spec"]["leaseDurationSeconds"], 1800));

    let first = server.host.script(TOKEN);
    server.end("TERM");
    clock.set_to_1970("server");
    server.start();
    eventually("the pod has a token of 1970", || {
        require(server.host.try_script(TOKEN)? != first, "the first")
    });
    clock.correct("server");
    let curl = "curl -sSf --cacert /var/lib/skiff/server/tls/server-ca.crt https://127.0.0.1:6443/api";
    eventually("the pod's token is accepted", || {
        server.host.try_script(&format!("{curl} --oauth2-bearer $({TOKEN})"))
    });
    eventually("the kubelet is reached", || ns.log("pod", "main"));

    // A crash counts from the node's start. On a slow machine a run may last long enough not to count.
    let mut joins = 2;
    eventually("the status shows a crash loop", || {
        let now = server.log().matches("the node has joined").count();
        if now >= joins {
            joins = now + 1;
            server.crash();
            server.start();
        }
        let status = server.host.script(&format!("{SKIFF} status 2>&1 || true"));
        require(status.contains("crash loop"), status)
    });
    wait_log(server, "died 3 times in a row soon after its start, so its node is delayed by 15 s");
    ns.kubectl().ok("delete pod pod --force");
}

#[test]
#[ignore = "run by make soak"]
fn an_agent_runs_its_pods_while_it_or_its_server_is_in_1970_soak() {
    let clock = Clock::new();
    let options =
        Options { agents: 1, agentless_servers: true, node_args: &["--node-autonomy"], ..Options::default() };
    let cluster = Cluster::start(&clock.skiff(), options);
    let (agent, ns) = (cluster.worker(), cluster.namespace("edge"));
    ns.run_pod("pod", "containers: [{command: [sleep, '7777']}]");
    eventually("the checkpoint has the running pod", || {
        agent.host.try_script("grep -q startedAt /var/lib/skiff/agent/autonomy/*.json")
    });

    agent.lose_all_but_the_disk();
    clock.set_to_1970("agent");
    agent.start();
    wait_log(agent, "check the clocks");
    eventually("the pod runs", || {
        require(
            agent.host.processes().iter().any(|process| process.arguments == ["sleep", "7777"]),
            "not yet",
        )
    });
    clock.correct("agent");
    eventually("its restart is reported", || {
        expect_eq(skiff_testbed::Pod(ns.api.get(&ns.path("pods/pod"))?).restarts("main"), 1)
    });
    eventually("the kubelet is reached", || ns.log("pod", "main"));

    agent.end("TERM");
    agent.host.script("rm /var/lib/skiff/agent/serving-kubelet.crt");
    clock.set_to_1970("server");
    agent.start();
    wait_log(agent, "it issued an expired certificate");
    clock.correct("server");
    eventually("the kubelet is reached again", || ns.log("pod", "main"));
}

#[test]
#[ignore = "run by make soak"]
fn a_lone_servers_node_stays_ready_between_its_rare_renewals_soak() {
    let cluster = Cluster::start(SKIFF.as_ref(), Options::default());
    let lease = || cluster.api.get("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/n1");
    let ready_since = || {
        let node = cluster.wait_schedulable(cluster.server());
        skiff_testbed::condition(&node, "Ready")["lastTransitionTime"].clone()
    };
    eventually("the lease is extended", || expect_eq(&lease()?["spec"]["leaseDurationSeconds"], 160));
    let (first, since) = (lease().unwrap(), ready_since());
    eventually("it is renewed", || require(lease()? != first, &first));
    assert_eq!(ready_since(), since);
}
