//! The service load balancer, from outside the cluster. In the shared clusters these tests own the ports 71xx.

use std::net::IpAddr;
use std::time::Duration;

use serde_json::{Value, json};
use skiff_testbed::{
    Cluster, Namespace, Node, Options, Protocol, eventually, expect_eq, items, require, text,
};

use crate::shared::{self, EchoPod, PORT};

const ENABLE: &str = "svccontroller.k3s.cattle.io/enablelb";
const POOL: &str = "svccontroller.k3s.cattle.io/lbpool";

/// A LoadBalancer Service of all families, from a TCP and a UDP port to a pod.
fn expose(ns: &Namespace<'_>, name: &str, port: u16, pod: &str) -> Value {
    let entry = |protocol: &str| json!({"name": protocol.to_lowercase(), "protocol": protocol, "port": port, "targetPort": PORT});
    let spec = json!({
        "type": "LoadBalancer", "ipFamilyPolicy": "PreferDualStack", "selector": {"pod": pod},
        "ports": [entry("TCP"), entry("UDP")],
    });
    ns.create_object("Service", name, &json!({"spec": spec}).to_string())
}

/// Waits until the status lists the addresses of these nodes, and no others.
#[track_caller]
fn wait_ingress(ns: &Namespace<'_>, name: &str, nodes: &[&Node]) -> Vec<IpAddr> {
    let mut addresses: Vec<IpAddr> = nodes.iter().flat_map(|node| node.host.ips()).collect();
    addresses.sort();
    let expected: Vec<Value> = addresses.iter().map(|ip| json!({"ip": ip, "ipMode": "Proxy"})).collect();
    eventually(&format!("the status of {name} lists its nodes"), || {
        let service = ns.api.get(&ns.path(&format!("services/{name}")))?;
        expect_eq(items(&service["status"]["loadBalancer"]["ingress"]), &expected[..])
    });
    addresses
}

/// Waits until a port of a node leads to a server, or is closed, by both protocols and in all families.
#[track_caller]
fn wait_answer(cluster: &Cluster, node: &Node, port: u16, server: Option<&str>) {
    let outside = cluster.lab.netns();
    for address in node.host.ips() {
        for protocol in Protocol::ALL {
            eventually(
                &format!("{address} port {port} by {protocol:?} leads to {server:?}"),
                || match outside.ask(protocol, (address, port), Duration::from_secs(2)) {
                    Ok(answer) => expect_eq(Some(&*answer.server), server),
                    Err(error) => require(
                        server.is_none() && error.kind() == std::io::ErrorKind::ConnectionRefused,
                        error,
                    ),
                },
            );
        }
    }
}

#[track_caller]
fn wait_refusal(ns: &Namespace<'_>, name: &str, node: &Node, cause: &str) {
    let message = format!("Node {} does not serve this load balancer: {cause}", node.name());
    assert_eq!(ns.wait_event(name, "PortUnavailable", &message)["type"], "Warning");
}

#[test]
fn every_node_serves_the_port_and_policy_local_keeps_the_clients_address() {
    for cluster in shared::both_backends() {
        let (ns, outside) = (cluster.namespace("lb"), cluster.lab.netns());
        let nodes: Vec<&Node> = cluster.nodes().collect();
        let _pods = EchoPod::start(&ns, [("web", nodes[1])]);
        expose(&ns, "web", 7100, "web");
        assert_eq!(wait_ingress(&ns, "web", &nodes).len(), 6);
        nodes.iter().for_each(|node| wait_answer(cluster, node, 7100, Some("web")));
        ns.wait_event("web", "UpdatedLoadBalancer", &nodes[2].host.address());

        ns.patch("services/web", "spec: {externalTrafficPolicy: Local}");
        for (address, own) in wait_ingress(&ns, "web", &[nodes[1]]).into_iter().zip(cluster.lab.ips()) {
            for protocol in Protocol::ALL {
                eventually("the pod sees the client", || {
                    expect_eq(outside.reach(protocol, (address, 7100)).client, own)
                });
            }
        }

        ns.api.delete(&ns.path("services/web"));
        eventually("its finalizer lets it go", || ns.api.absent(&ns.path("services/web")));
        nodes.iter().for_each(|node| wait_answer(cluster, node, 7100, None));
    }
}

#[test]
fn reserved_ports_node_ports_and_those_of_other_services_are_refused() {
    let cluster = shared::vxlan();
    let (ns, nodes) = (cluster.namespace("lb-refused"), Vec::from_iter(cluster.nodes()));
    let _pods = EchoPod::start(&ns, [("one", nodes[1]), ("two", nodes[1])]);
    let first = expose(&ns, "old", 7110, "one");
    wait_ingress(&ns, "old", &nodes);
    let node_port = u16::try_from(first["spec"]["ports"][0]["nodePort"].as_u64().unwrap()).unwrap();
    let refused = [
        ("kubelet", 10250, "is reserved".to_owned()),
        ("new", 7110, format!("is served for Service {}/old", ns.name)),
        ("node-port", node_port, format!("is a node port of Service {}/old", ns.name)),
    ];
    for (name, port, cause) in &refused {
        expose(&ns, name, *port, "two");
        nodes.iter().for_each(|node| wait_refusal(&ns, name, node, &format!("port {port}/TCP {cause}")));
    }
    // Once a later Service is in force, so is whatever came of these.
    expose(&ns, "last", 7111, "two");
    nodes.iter().for_each(|node| wait_answer(cluster, node, 7111, Some("two")));
    refused.iter().for_each(|(name, ..)| _ = wait_ingress(&ns, name, &[]));
    let agent = nodes[2];
    for (name, port, serving) in [("ssh", 22, &nodes[..]), ("api", 6443, &nodes[1..])] {
        expose(&ns, name, port, "two");
        wait_ingress(&ns, name, serving);
        wait_answer(cluster, agent, port, Some("two"));
    }
    wait_refusal(&ns, "api", nodes[0], "port 6443/TCP is reserved");
    wait_answer(cluster, agent, 7110, Some("one"));
    wait_answer(cluster, agent, node_port, Some("one"));
    assert_eq!(ns.kubectl().ok("get --raw /livez"), "ok");

    ns.api.delete(&ns.path("services/old"));
    wait_ingress(&ns, "new", &nodes);
    wait_answer(cluster, agent, 7110, Some("two"));
}

#[test]
fn a_served_port_stays_against_another_namespace_and_beside_a_listener_on_another_address() {
    let cluster = shared::vxlan();
    let (team, shop) = (cluster.namespace("lb-team"), cluster.namespace("lb-shop"));
    let nodes = Vec::from_iter(cluster.nodes());
    expose(&team, "older", 7131, "none");
    wait_ingress(&team, "older", &nodes);
    let _pods = EchoPod::start(&shop, [("web", nodes[1])]);
    // The pod network's gateway is an address of the host, but not of the Node.
    let gateway = nodes[1].host.script("ip -4 -o address show cni0 | awk -F '[ /]+' '{print $4}'");
    let _bridge =
        nodes[1].host.netns().inside(|| std::net::TcpListener::bind((gateway.trim(), 7130)).unwrap());
    expose(&shop, "web", 7130, "web");
    wait_ingress(&shop, "web", &nodes);

    cluster
        .api
        .patch(&team.path("services/older"), &json!({"spec": {"ports": [{"name": "more", "port": 7130}]}}));
    let cause = format!("port 7130/TCP is served for Service {}/web", shop.name);
    nodes.iter().for_each(|node| wait_refusal(&team, "older", node, &cause));
    let ports = "containers: [{ports: [{containerPort: 80, hostPort: 7130}]}]";
    team.create_pod("scheduled", &format!("nodeName: ''\n{ports}"));
    team.wait_event("scheduled", "FailedScheduling", "didn't have free ports");
    team.run_pod("bound", &format!("nodeName: n2\n{ports}"));
    nodes.iter().for_each(|node| wait_answer(cluster, node, 7130, Some("web")));
    wait_ingress(&shop, "web", &nodes);
}

#[test]
fn the_hosts_processes_and_host_ports_keep_their_ports_even_when_they_come_later() {
    let cluster = shared::vxlan();
    let (ns, nodes) = (cluster.namespace("lb-bound"), Vec::from_iter(cluster.nodes()));
    let _pods = EchoPod::start(&ns, [("web", nodes[1])]);
    let early = nodes[0].host.netns().serve("early", 7120);
    let _loopback = nodes[1].host.netns().inside(|| std::net::TcpListener::bind("127.0.0.53:7120").unwrap());
    expose(&ns, "web", 7120, "web");
    wait_refusal(&ns, "web", nodes[0], "port 7120/TCP is bound by a process of the host");
    wait_ingress(&ns, "web", &nodes[1..]);
    wait_answer(cluster, nodes[2], 7120, Some("web"));
    wait_answer(cluster, nodes[0], 7120, Some("early"));

    let _late = nodes[2].host.netns().serve("late", 7120);
    ns.create_pod("holder", "nodeName: n2\ncontainers: [{ports: [{containerPort: 80, hostPort: 7120}]}]");
    wait_refusal(&ns, "web", nodes[1], &format!("port 7120/TCP is a hostPort of pod {}/holder", ns.name));
    wait_refusal(&ns, "web", nodes[2], "port 7120/TCP is bound by a process of the host");
    wait_answer(cluster, nodes[2], 7120, Some("late"));
    assert_eq!(ns.wait_event("web", "UnAvailableLoadBalancer", "")["type"], "Warning");
    wait_ingress(&ns, "web", &[]);

    drop(early);
    wait_ingress(&ns, "web", &nodes[..1]);
    wait_answer(cluster, nodes[0], 7120, Some("web"));
}

#[test]
fn labels_choose_the_nodes_a_restart_changes_nothing_and_disabling_clears_all() {
    let cluster = &shared::start(Options { agents: 1, ..Options::default() });
    let (ns, server, agent) = (cluster.namespace("lb"), cluster.server(), cluster.worker());
    let label = |node: &Node, labels: Value| {
        cluster.api.patch(&node.path(), &json!({"metadata": {"labels": labels}}))
    };
    let _pods = EchoPod::start(&ns, [("web", agent)]);
    expose(&ns, "any", 80, "web");
    expose(&ns, "pooled", 443, "web");
    ns.patch("services/pooled", &format!("metadata: {{labels: {{{POOL}: red}}}}"));
    wait_ingress(&ns, "pooled", &[server, agent]);
    wait_answer(cluster, server, 80, Some("web"));

    label(agent, json!({ENABLE: "true", POOL: "blue"}));
    wait_ingress(&ns, "any", &[agent]);
    wait_ingress(&ns, "pooled", &[]);
    wait_answer(cluster, server, 80, None);
    label(server, json!({ENABLE: "true", POOL: "red"}));
    wait_ingress(&ns, "any", &[server, agent]);
    wait_ingress(&ns, "pooled", &[server]);
    wait_answer(cluster, server, 443, Some("web"));
    wait_answer(cluster, agent, 443, None);

    // Its name sorts first, and it may be as old to the second.
    expose(&ns, "a-rival", 80, "none");
    wait_refusal(&ns, "a-rival", agent, "port 80/TCP is served for Service");
    agent.end("KILL");
    agent.start();
    expose(&ns, "later", 81, "web");
    wait_answer(cluster, agent, 81, Some("web"));
    wait_answer(cluster, agent, 80, Some("web"));
    wait_ingress(&ns, "a-rival", &[]);

    [agent, server].iter().for_each(|node| node.end("TERM"));
    server.start_with(&["--disable=servicelb"]);
    agent.start();
    for name in ["any", "pooled", "later"] {
        wait_ingress(&ns, name, &[]);
    }
    let service = cluster.api.get(&ns.path("services/any")).unwrap();
    let node_port = u16::try_from(service["spec"]["ports"][0]["nodePort"].as_u64().unwrap()).unwrap();
    for node in [server, agent] {
        wait_answer(cluster, node, 80, None);
        wait_answer(cluster, node, node_port, Some("web"));
        cluster.wait_node(node, "lists no load balancers", |object| {
            text(&object["metadata"]["annotations"]["servicelb.skiff.io/services"]).is_empty()
        });
    }
}
