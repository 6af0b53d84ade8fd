//! `skiff status` on a server and on an agent, while parts of the agent fail and recover.

use serde_json::Value;
use skiff_testbed::{Cluster, Node, Options, eventually, items, require, text};

use crate::SKIFF;

/// Masquerading falls back to iptables, where that is installed.
const FIREWALL_TOOLS: &str = "$(realpath $(command -v nft) $(command -v iptables))";

/// Waits until each node's report has a problem of `n2` with each of these parts; without parts, until it is healthy.
#[track_caller]
fn report<'a>(nodes: impl IntoIterator<Item = &'a Node>, parts: &[&str]) {
    for node in nodes {
        eventually(&format!("{} reports {parts:?}", node.name()), || {
            let output = node.host.command(SKIFF).args(["status", "-o", "json"]).output().unwrap();
            let report: Value = serde_json::from_slice(&output.stdout).map_err(|_| format!("{output:?}"))?;
            let is_named = |part: &&str| {
                items(&report["problems"]).iter().any(|problem| {
                    problem["name"] == "n2"
                        && problem["area"] == "nodes"
                        && text(&problem["message"]).contains(part)
                })
            };
            let code = i32::from(!parts.is_empty());
            require(output.status.code() == Some(code) && parts.iter().all(is_named), &report["problems"])
        });
    }
}

#[test]
fn the_faults_of_an_agent_are_reported_on_every_host_until_they_end() {
    let cluster = Cluster::start(SKIFF.as_ref(), Options { agents: 1, ..Options::default() });
    let (agent, ns) = (cluster.worker(), cluster.namespace("status"));
    ns.run_pod("isolated", "{nodeName: n2, containers: [{name: main, command: [sleep, '3600']}]}");
    report(cluster.nodes(), &[]);

    agent.host.script(&format!(
        "cp $(command -v nft) /run/nft
         for tool in {FIREWALL_TOOLS}; do mount --bind /bin/false $tool; done
         /run/nft flush ruleset"
    ));
    let policies = format!("/apis/networking.k8s.io/v1/namespaces/{}/networkpolicies", ns.name);
    cluster.api.create(&policies, &skiff_testbed::yaml("{metadata: {name: deny}, spec: {podSelector: {}}}"));
    let files =
        ["pod-manifests/bad.yaml", "images/bad.tar"].map(|file| format!("/var/lib/skiff/agent/{file}"));
    files.iter().for_each(|file| agent.host.write(file, "kind: ["));
    report(
        cluster.nodes(),
        &["service proxy", "no DNS", "NetworkPolicies", "No masquerade", "bad.yaml", "bad.tar"],
    );
    agent.host.script(&format!("umount --lazy {FIREWALL_TOOLS}; rm {}", files.join(" ")));
    report(cluster.nodes(), &[]);

    agent.host.script(&format!("kill -STOP {}", agent.pid()));
    report(cluster.nodes(), &["node "]);
    agent.host.script(&format!("kill -CONT {}", agent.pid()));
    cluster.api.delete(&agent.path());
    eventually("the agent reports its deletion", || {
        let output = agent.host.command(SKIFF).arg("status").output().unwrap();
        let page = String::from_utf8_lossy(&output.stdout);
        require(output.status.code() == Some(3) && page.contains("was deleted"), &page)
    });
    // It has lost its tunnel, and is no longer a part of the cluster.
    report([cluster.server()], &[]);
}
