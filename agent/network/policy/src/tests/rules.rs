//! What the rules let pass.

use std::net::{SocketAddr, SocketAddrV6, UdpSocket};

use serde_json::{Value, json};
use skiff_test_support::hosts::{AWAIT_NETWORK, Host};
use skiff_test_support::wait::expect_contains;
use socket2::{Domain, Protocol, Socket, Type};

use super::node::{
    DNS, GATEWAY, Node, addresses, at, expect, is_dropped, passes, pod, policy, rules, sh, socket, until,
};

fn app(name: &str) -> Value {
    json!({"matchLabels": {"app": name}})
}

fn udp(port: impl Into<Value>) -> Value {
    json!({"protocol": "UDP", "port": port.into()})
}

#[tokio::test]
async fn peers_and_ports_decide_in_both_families() {
    let node = Node::new();
    let [web, friend, stranger] = [1, 2, 3].map(|number| node.sandbox(number));
    let blocks = json!([
        {"ipBlock": {"cidr": "010.77.0.9/24", "except": ["10.77.0.2/32"]}},
        {"ipBlock": {"cidr": "::/0", "except": ["fd77::2/128"]}},
    ]);
    let ingress = json!([
        {"from": [{"podSelector": app("friend")}], "ports": [udp("game")]},
        {"from": blocks, "ports": [{"protocol": "UDP", "port": 100, "endPort": 102}, udp(101), {"port": 103}]},
    ]);
    node.server.put("networkpolicies", policy("web", json!({"podSelector": app("web"), "ingress": ingress})));
    for (name, number) in [("web", 1), ("friend", 2), ("stranger", 3)] {
        node.run_pod(name, number).await;
    }
    for address in addresses(1) {
        for (port, of_friend, of_stranger) in [(7000, true, false), (102, false, true), (103, false, false)] {
            expect(of_friend, &friend, Some(&web), &address, port).await;
            expect(of_stranger, &stranger, Some(&web), &address, port).await;
        }
        passes(&socket(None, 0), &socket(Some(&web), 1), at(&address, 1), b"from the node").await;
    }
    for address in addresses(3) {
        let (client, server) = (socket(Some(&web), 0), socket(Some(&stranger), 1));
        let sender = passes(&client, &server, at(&address, 1), b"request").await;
        passes(&server, &client, sender, b"reply").await;
    }
}

#[tokio::test]
async fn sctp_has_ports_of_its_own() {
    let node = Node::new();
    let hosts = [1, 2].map(|number| node.sandbox(number));
    let ingress = json!([{"ports": [{"protocol": "SCTP", "port": 9}, udp(10)]}]);
    node.server.put("networkpolicies", policy("web", json!({"podSelector": {}, "ingress": ingress})));
    node.run_pod("web", 1).await;
    // Raw, since not every kernel has SCTP sockets.
    let raw = |host: &Host| {
        let open = || Socket::new(Domain::IPV4, Type::RAW.nonblocking(), Some(Protocol::SCTP));
        UdpSocket::from(host.inside(open).unwrap().unwrap())
    };
    let ([to, from], address) = (hosts.each_ref().map(raw), SocketAddr::from(([10, 77, 0, 1], 0)));
    let header = |port: u8| [0, 1, 0, port, 0, 0, 0, 0, 0, 0, 0, 0];
    is_dropped(&from, &to, address, &header(10)).await;
    passes(&from, &to, address, &header(9)).await;
}

#[tokio::test]
async fn link_local_and_broadcast_addresses_are_no_way_around() {
    let node = Node::new();
    let [web, other] = [1, 2].map(|number| node.sandbox(number));
    let link_local = |host: &Host, last: u16| {
        host.script(&format!("ip address add fe80::{last}/64 dev eth0 nodad{AWAIT_NETWORK}")).unwrap();
        host.script("ip -o link show eth0").unwrap().split(':').next().unwrap().parse::<u32>().unwrap()
    };
    let scopes = [link_local(&web, 1), link_local(&other, 2)];
    sh(&format!("ip address add fe80::254/64 dev br0 nodad{AWAIT_NETWORK}"));
    let scoped = |text: &str, scope| SocketAddr::from(SocketAddrV6::new(text.parse().unwrap(), 9, 0, scope));
    let paths = [
        (&other, Some(&web), scoped("fe80::1", scopes[1])),
        (&other, Some(&web), scoped("ff02::1", scopes[1])),
        (&other, Some(&web), at("10.77.0.255", 9)),
        (&web, None, scoped("fe80::254", scopes[0])),
    ];
    for (from, to, address) in paths {
        passes(&socket(Some(from), 0), &socket(to, 9), address, b"x").await;
    }
    let spec = json!({"podSelector": app("web"), "policyTypes": ["Ingress", "Egress"]});
    node.server.put("networkpolicies", policy("web", spec));
    node.run_pod("web", 1).await;
    for (from, to, address) in paths {
        is_dropped(&socket(Some(from), 0), &socket(to, 9), address, b"x").await;
    }
}

#[tokio::test]
async fn the_node_is_a_peer_like_any_and_its_dns_a_pod_of_kube_system() {
    let node = Node::new();
    let client = node.sandbox(1);
    let system = json!({"matchLabels": {"name": "kube-system"}});
    let dns = json!({"namespaceSelector": system, "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}}});
    for (egress, reaches_dns, reaches_node) in [
        (json!([]), false, false),
        (json!([{"to": [dns]}]), true, false),
        (json!([{"to": [{"namespaceSelector": {}}], "ports": [udp("dns")]}]), true, false),
        (json!([{"to": [dns], "ports": [{"port": 53}, udp("dns-tcp")]}]), false, false),
        (
            json!([{"to": [{"podSelector": {}}]}, {"to": [{"ipBlock": {"cidr": "10.77.0.254/32"}}]}]),
            false,
            true,
        ),
        (json!([{"ports": [udp(53)]}]), true, false),
    ] {
        let spec = json!({"podSelector": {}, "policyTypes": ["Egress"], "egress": egress});
        node.server.put("networkpolicies", policy("egress", spec));
        node.run_pod("client", 1).await;
        expect(reaches_dns, &client, None, DNS, 53).await;
        expect(reaches_node, &client, None, GATEWAY, 6443).await;
        expect(false, &client, None, DNS, 6443).await;
    }

    let mut closed = policy("closed", json!({"podSelector": {}, "policyTypes": ["Ingress", "Egress"]}));
    closed["metadata"]["namespace"] = "kube-system".into();
    node.server.put("networkpolicies", closed);
    until("the DNS is isolated", || expect_contains(&rules(), &format!("ingress-{DNS}"))).await;
    expect(false, &client, None, DNS, 53).await;
    passes(&socket(None, 0), &socket(None, 53), at(DNS, 53), b"from the node").await;
}

#[tokio::test]
async fn a_bad_policy_isolates_gets_an_event_and_holds_up_no_other() {
    let node = Node::new();
    let [web, client] = [1, 2].map(|number| node.sandbox(number));
    let hostile = "x } ; flush ruleset ; \"\n#";
    let selector = json!({"matchExpressions": [{"key": "app", "operator": hostile}]});
    let bad = [
        (json!({"from": [{"ipBlock": {"cidr": hostile}}]}), "not a valid CIDR"),
        (json!({"from": [{"ipBlock": {"cidr": "0.0.0.0/0", "except": ["::/1"]}}]}), "IP family"),
        (json!({"from": [{}]}), "either an ipBlock or selectors"),
        (json!({"from": [{"podSelector": selector}]}), "operator"),
        (json!({"ports": [{"protocol": hostile}]}), "TCP, UDP and SCTP"),
        (json!({"ports": [{"protocol": "UDP", "port": 1, "endPort": 70000}]}), "port range"),
        (json!({"ports": vec![udp(1); 20_001]}), "more than 20000"),
    ];
    for (index, (rule, _)) in bad.iter().enumerate() {
        let spec = json!({"podSelector": app("web"), "ingress": [rule]});
        node.server.put("networkpolicies", policy(&format!("bad-{index}"), spec));
    }
    node.run_pod("web", 1).await;
    expect(false, &client, Some(&web), "10.77.0.1", 1).await;
    for (index, (_, cause)) in bad.iter().enumerate() {
        node.event(&[&format!("NetworkPolicyInvalid bad-{index}:"), "allows nothing", cause]).await;
    }

    let mut odd = pod(hostile, "there");
    odd["status"] = json!({"podIPs": [{"ip": "10.77.0.2"}, {"ip": hostile}]});
    node.server.put("pods", odd);
    let good = json!({"from": [{"podSelector": app(hostile)}], "ports": [udp(2), udp(hostile)]});
    node.server
        .put("networkpolicies", policy(hostile, json!({"podSelector": {}, "ingress": [bad[0].0, good]})));
    until("the peer is known", || expect_contains(&rules(), "10.77.0.2")).await;
    expect(true, &client, Some(&web), "10.77.0.1", 2).await;
    expect(false, &client, Some(&web), "10.77.0.1", 1).await;
    assert!(!rules().contains("flush"));
}

#[tokio::test]
async fn bridge_netfilter_that_is_off_is_named() {
    let node = Node::new();
    sh("echo 0 >/proc/sys/net/bridge/bridge-nf-call-ip6tables");
    node.server.put("networkpolicies", policy("deny", json!({"podSelector": {}})));
    node.run_pod("web", 1).await;
    node.event(&["BridgeNetfilterDisabled here:", "net.bridge.bridge-nf-call-ip6tables"]).await;
}

#[tokio::test]
async fn policies_beyond_the_limits_allow_nothing_and_the_others_are_programmed() {
    let node = Node::new();
    let [web, client] = [1, 2].map(|number| node.sandbox(number));
    for index in 0..500 {
        let mut remote = pod(&format!("remote-{index}"), "there");
        remote["status"] = json!({"podIP": format!("10.78.{}.{}", index / 250, index % 250)});
        node.server.put("pods", remote);
    }
    let put = |name, rules: Value| {
        node.server
            .put("networkpolicies", policy(name, json!({"podSelector": app("web"), "ingress": rules})));
    };
    let except: Vec<_> = (0..20).map(|index| format!("10.77.0.{}/32", 100 + 2 * index)).collect();
    let from = json!([{"ipBlock": {"cidr": "10.0.0.0/8", "except": except}}]);
    let ports: Vec<_> = (0..20).map(|index| udp(100 + 2 * index)).collect();
    put("long-lists", json!([{"from": from, "ports": ports}]));
    put("most-rules", (1000..2000).map(|port| json!({"ports": [udp(port)]})).collect());
    put("more-rules", (2000..3001).map(|port| json!({"ports": [udp(port)]})).collect());
    // Each of these rules has a set of its own with all pods. Either policy fits alone.
    let everybody = |port: i32| {
        let selector = json!({"matchExpressions": [{"key": format!("k{port}"), "operator": "DoesNotExist"}]});
        json!({"from": [{"podSelector": selector}], "ports": [udp(port)]})
    };
    put("huge", (4000..4490).map(everybody).collect());
    put("modest", (5000..5020).map(everybody).collect());
    node.run_pod("client", 2).await;
    node.run_pod("web", 1).await;
    for (port, allowed) in
        [(138, true), (137, false), (1999, true), (2000, false), (4000, false), (5000, true)]
    {
        expect(allowed, &client, Some(&web), "10.77.0.1", port).await;
    }
    node.event(&["NetworkPolicyInvalid more-rules:", "more than 1000 rules"]).await;
    node.event(&["NetworkPolicyInvalid huge:", "it is the largest"]).await;
}
