//! Nodes on hosts with a firewall that drops and is reloaded, a broken nft, and an address that changes or is missing.

use std::time::Duration;

use serde_json::Value;
use skiff_testbed::{Netns, Node, Options, Protocol, condition, eventually, items, require};

use crate::shared::{self, EchoPod, PORT};

const KUBECTL: &str =
    "kubectl --kubeconfig /var/lib/skiff/server/cred/admin.kubeconfig --cache-dir /run/kubectl";
/// Admits the other hosts and no pod.
const FIREWALL: &str = "iptables -A INPUT -i lo -j ACCEPT; iptables -A INPUT -i eth0 -j ACCEPT
                        iptables -P INPUT DROP; iptables -P FORWARD DROP";

#[track_caller]
fn wait_for_api(from: &Netns) {
    eventually("the kubernetes Service answers", || {
        let connected = from.connect(Protocol::Tcp, ([10, 43, 0, 1], 443), Duration::from_secs(1));
        connected.map(drop).map_err(|error| error.to_string())
    });
}

/// Waits for a state of a server's Node, wherever the server is.
#[track_caller]
fn wait_own_node(server: &Node, what: &str, state: impl Fn(&Value) -> bool) {
    eventually(what, || {
        let text = server.host.try_script(&format!("{KUBECTL} get node {} -o json", server.name()))?;
        let node: Value = serde_json::from_str(&text).map_err(|error| error.to_string())?;
        require(state(&node), &node["status"])
    });
}

fn is_at(node: &Value, address: &str) -> bool {
    items(&node["status"]["addresses"]).iter().any(|entry| entry["address"] == address)
}

fn renumber(node: &Node, address: &str) {
    node.host.script(&format!(
        "ip -4 address flush dev eth0; ip address add {address}/24 dev eth0; ip route add default via 10.77.0.254"
    ));
}

#[test]
fn pods_outlive_a_reload_of_the_firewall_and_new_or_missing_addresses() {
    let cluster = shared::start(Options { agents: 1, ..Options::default() });
    let (ns, server, agent) = (cluster.namespace("hosts"), cluster.server(), cluster.worker());
    ns.create_pod(
        "web",
        &format!("{{nodeName: n1, containers: [{{ports: [{{containerPort: {PORT}, hostPort: 81}}]}}]}}"),
    );
    let [remote] = EchoPod::start(&ns, [("remote", agent)]);
    let web = EchoPod::of(ns.wait_ready("web"));
    let (pids, host_port) = ([server.pid(), agent.pid()], (server.host.ips()[0], 81));
    assert!(server.host.read("/run/flannel/subnet.env").unwrap().contains("FLANNEL_NETWORK=10.42.0.0/16\n"));

    server.host.script(&format!("nft flush ruleset; echo 0 >/proc/sys/net/ipv4/ip_forward; {FIREWALL}"));
    renumber(agent, "10.77.0.12");
    wait_for_api(&web.netns);
    assert_eq!(cluster.lab.netns().reach(Protocol::Tcp, host_port).server, "web");
    cluster.wait_node(agent, "has its new address", |node| is_at(node, "10.77.0.12"));
    assert_eq!(web.netns.reach(Protocol::Tcp, (remote.pod.ips()[0], PORT)).server, "remote");
    eventually("the agent's kubelet is reached", || ns.log("remote", "main"));

    server.host.script("ip -4 address flush dev eth0");
    wait_own_node(server, "the loss is reported", |node| {
        condition(node, "NetworkDegraded")["reason"] == "NodeAddressMissing"
    });
    wait_for_api(&web.netns);
    wait_for_api(&server.host.netns());

    renumber(server, "10.77.0.11");
    wait_own_node(server, "the server has moved", |node| {
        is_at(node, "10.77.0.11") && condition(node, "NetworkDegraded")["reason"] != "NodeAddressMissing"
    });
    wait_for_api(&web.netns);
    assert_eq!([server.pid(), agent.pid()], pids);

    server.end("TERM");
    server.host.script("ip address flush dev eth0; ip link set eth0 down");
    server.start();
    wait_own_node(server, "the server is on loopback", |node| is_at(node, "127.0.0.1"));
    wait_for_api(&web.netns);

    eventually("the pod is deleted", || {
        server.host.try_script(&format!("{KUBECTL} -n {} delete --ignore-not-found pod web", ns.name))
    });
    eventually("its restored hostPort is gone", || {
        let rules = server.host.try_script("iptables -t nat -S")?;
        require(!rules.contains("CNI-DN-"), rules)
    });
}

#[test]
#[ignore = "run by make soak"]
fn an_agent_returns_to_its_first_address_and_with_autonomy_boots_without_one_soak() {
    let cluster = shared::start(Options { agents: 1, node_args: &["--node-autonomy"], ..Options::default() });
    let (ns, agent) = (cluster.namespace("uplinks"), cluster.worker());
    let spec = "
        volumes: [{name: seen, hostPath: {path: /run/seen, type: DirectoryOrCreate}}]
        containers: [{serve: touch /seen/uplinks, volumeMounts: [{name: seen, mountPath: /seen}]}]";
    ns.run_pod("web", spec);
    let wait_at = |address: &str| {
        cluster.wait_node(agent, &format!("is at {address}"), |node| is_at(node, address));
        eventually("its kubelet is reached", || ns.log("web", "main"));
    };
    renumber(agent, "10.77.0.12");
    wait_at("10.77.0.12");
    agent.host.script("ip address add 10.77.0.2/24 dev eth0; ip route add 10.77.0.1 dev eth0 src 10.77.0.2");
    wait_at("10.77.0.2");

    eventually("the pod is saved", || {
        agent.host.try_script("grep -rq seen/uplinks /var/lib/skiff/agent/autonomy")
    });
    agent.lose_all_but_the_disk();
    agent.host.script("rm -r /run/seen; ip link delete flannel.1; ip address flush dev eth0");
    agent.start();
    eventually("the pod runs without an address", || agent.host.read("/run/seen/uplinks"));
    renumber(agent, "10.77.0.22");
    wait_at("10.77.0.22");
}

#[test]
#[ignore = "run by make soak"]
fn one_of_three_servers_follows_its_address_and_still_counts_for_the_quorum_soak() {
    let cluster = shared::start(Options { servers: 3, ..Options::default() });
    let moved = &cluster.servers[1];
    renumber(moved, "10.77.0.12");
    cluster.wait_node(moved, "has its new address", |node| is_at(node, "10.77.0.12"));
    cluster.servers[2].end("KILL");
    eventually("the other two commit a write", || {
        moved.host.try_script(&format!("{KUBECTL} label --overwrite node n2 moved=true"))
    });
}

#[test]
fn a_broken_nft_makes_the_network_unavailable_unless_the_release_has_its_own() {
    let cluster = shared::start(Options::default());
    let (server, host) = (cluster.server(), &cluster.server().host);
    host.script(&format!(
        "mkdir -p /run/release/bin /run/release/lib/skiff/bin/aux; cd /run/release
         touch bin/skiff; mount --bind {} bin/skiff
         cp $(command -v nft) lib/skiff/bin/aux; mount --bind /bin/false $(command -v nft)
         lib/skiff/bin/aux/nft flush ruleset",
        crate::SKIFF
    ));
    cluster.wait_node(server, "has no Services", |node| {
        let unavailable = condition(node, "NetworkUnavailable");
        unavailable["status"] == "True" && unavailable["reason"] == "ServiceProxyFailed"
    });

    server.end("TERM");
    let mut line =
        vec!["/run/release/bin/skiff".to_owned(), "server".to_owned(), "--disable=traefik".to_owned()];
    line.extend(server.kubelet_args().iter().map(|flag| format!("--kubelet-arg={flag}")));
    host.daemon("skiff", &line);
    wait_for_api(&host.netns());
    wait_own_node(server, "the node has its network", |node| {
        condition(node, "NetworkUnavailable")["status"] == "False"
    });
}
