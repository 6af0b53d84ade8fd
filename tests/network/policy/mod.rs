//! NetworkPolicy. The rules themselves are also tested in their crate, without a cluster.

mod failures;
mod model;
mod probe;
mod random;

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use serde_json::{Value, json};
use skiff_testbed::{Namespace, Netns, Node, Protocol, eventually, require, yaml};

use crate::shared::{self, EchoPod, PORT, cluster_ips};

/// How long a connection that is to be dropped is tried. That it was dropped is shown by a counter.
const BRIEFLY: Duration = Duration::from_millis(50);

fn policies(ns: &Namespace<'_>) -> String {
    format!("/apis/networking.k8s.io/v1/namespaces/{}/networkpolicies", ns.name)
}

fn create(ns: &Namespace<'_>, name: &str, spec: Value) {
    let metadata = json!({"name": name});
    let policy = json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": metadata, "spec": spec});
    ns.api.create(&policies(ns), &policy);
}

/// The packets that a node has dropped for a pod's address; an error while the address is not isolated.
fn drops(node: &Node, direction: &str, address: IpAddr) -> Result<u64, String> {
    let chain = format!("{direction}-{address}").replace(':', "_");
    let listing = node.host.try_script(&format!("nft list chain inet skiff-policy {chain}"))?;
    let count =
        listing.split_once("counter packets ").and_then(|(_, rest)| rest.split(' ').next()?.parse().ok());
    count.ok_or(listing)
}

/// Waits until connections get no answer, because a node drops them for a pod's address.
#[track_caller]
fn wait_dropped(from: &Netns, to: impl Into<SocketAddr>, (node, direction, address): (&Node, &str, IpAddr)) {
    let to = to.into();
    for protocol in Protocol::ALL {
        eventually(&format!("{protocol:?} to {to} is dropped"), || {
            let before = drops(node, direction, address)?;
            require(from.ask(protocol, to, BRIEFLY).is_err(), "it is answered")?;
            require(drops(node, direction, address)? > before, "no packet was dropped")
        });
    }
}

fn reach(from: &Netns, to: impl Into<SocketAddr>) {
    let to = to.into();
    for protocol in Protocol::ALL {
        from.reach(protocol, to);
    }
}

#[test]
fn the_first_packet_of_a_pod_obeys_a_policy_and_a_label_written_just_before_it() {
    let cluster = shared::vxlan();
    let (servers, clients) = (cluster.namespace("policy-servers"), cluster.namespace("policy-first"));
    let [allowed, denied] =
        EchoPod::start(&servers, [("allowed", cluster.worker()), ("denied", cluster.worker())]);
    // On the other nodes, this one learns of the clients only after their first SYN.
    let from = json!([{"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": clients.name}}}]);
    create(
        &servers,
        "clients",
        json!({"podSelector": {"matchLabels": {"pod": "allowed"}}, "ingress": [{"from": from}]}),
    );

    let runs: Vec<_> = cluster.nodes().flat_map(|node| [(node, 0), (node, 1)]).collect();
    for (index, (node, family)) in runs.iter().enumerate() {
        let name = format!("client-{index}");
        let labels = json!({&name: "welcome"});
        cluster
            .api
            .patch(&format!("/api/v1/namespaces/{}", servers.name), &json!({"metadata": {"labels": labels}}));
        let peer = json!({"namespaceSelector": {"matchLabels": labels}, "podSelector": {"matchLabels": {"pod": "allowed"}}});
        let selector = json!({"matchLabels": {"pod": name}});
        create(&clients, &name, json!({"podSelector": selector, "egress": [{"to": [peer]}]}));
        let [denied, allowed] = [&denied, &allowed].map(|server| server.pod.ips()[*family]);
        let script = format!("echo x | nc -w 1 {denied} {PORT} & echo x | nc {allowed} {PORT}; wait");
        let spec = json!({"nodeName": node.name(), "initContainers": [{"name": "first", "script": script}]});
        clients.create_pod(&name, &spec.to_string());
    }
    for (index, (node, family)) in runs.iter().enumerate() {
        let name = format!("client-{index}");
        let address = clients.wait_ready(&name).ips()[*family];
        let log = clients.wait_log(&name, "first", &format!("allowed {address} x"));
        assert!(!log.contains("denied"), "{log}");
        assert!(drops(node, "egress", address).unwrap() > 0);
    }
}

#[test]
fn policies_apply_behind_services_and_host_ports() {
    const HOST_PORT: u16 = 18470;
    let cluster = shared::vxlan();
    let (ns, here, there) = (cluster.namespace("policy-dnat"), &cluster.agents[0], &cluster.agents[1]);
    let ports = |name: &str, extra: &str| {
        ["TCP", "UDP"]
            .map(|kind| {
                format!("{{name: {}, protocol: {kind}, {name}: {PORT}, {extra}}}", kind.to_lowercase())
            })
            .join(", ")
    };
    ns.create_pod(
        "web",
        &format!("containers: [{{ports: [{}]}}]", ports("containerPort", &format!("hostPort: {HOST_PORT}"))),
    );
    let spec = format!(
        "spec: {{selector: {{pod: web}}, ipFamilyPolicy: RequireDualStack, ports: [{}]}}",
        ports("targetPort", "port: 80")
    );
    let service = cluster_ips(&ns.create_object("Service", "web", &spec));
    let [near, far, stranger] = EchoPod::start(&ns, [("near", here), ("far", there), ("stranger", here)]);
    let (web, outside) = (EchoPod::of(ns.wait_ready("web")), cluster.lab.netns());
    let host_port = |family: usize| (here.host.ips()[family], HOST_PORT);
    (0..2).for_each(|family| reach(&outside, host_port(family)));

    // The ports are those of the pod, and not of the Service or the host.
    let ports = "ports: [{port: tcp}, {port: udp, protocol: UDP}]";
    let friends = "{matchExpressions: [{key: pod, operator: In, values: [near, far]}]}";
    let spec = format!(
        "{{podSelector: {{matchLabels: {{pod: web}}}}, ingress: [{{from: [{{podSelector: {friends}}}], {ports}}}]}}"
    );
    create(&ns, "web", yaml(&spec));
    create(
        &ns,
        "friends",
        yaml(&format!("{{podSelector: {friends}, egress: [{{to: [{{podSelector: {{}}}}], {ports}}}]}}")),
    );
    for (family, address) in web.pod.ips().into_iter().enumerate() {
        wait_dropped(&stranger.netns, (service[family], 80), (here, "ingress", address));
        wait_dropped(&stranger.netns, host_port(family), (here, "ingress", address));
        wait_dropped(&outside, host_port(family), (here, "ingress", address));
        wait_dropped(
            &far.netns,
            (stranger.pod.ips()[family], PORT),
            (there, "egress", far.pod.ips()[family]),
        );
        for from in [&near.netns, &far.netns, &web.netns, &here.host.netns()] {
            reach(from, (service[family], 80));
        }
    }
}

#[test]
fn a_default_deny_covers_dns_and_the_own_node_and_the_usual_rule_opens_dns_alone() {
    let cluster = shared::vxlan();
    let (ns, node) = (cluster.namespace("policy-dns"), cluster.server());
    create(&ns, "deny", yaml("{podSelector: {}, policyTypes: [Ingress, Egress]}"));
    let [client] = EchoPod::start(&ns, [("client", node)]);
    let own = client.pod.ips();
    let dns: [IpAddr; 2] = ["10.43.0.10", "fd43::a"].map(|text| text.parse().unwrap());
    for family in 0..2 {
        wait_dropped(&client.netns, (dns[family], 53), (node, "egress", own[family]));
        reach(&node.host.netns(), (own[family], PORT));
    }
    let rule = yaml(
        "
        to:
        - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}
          podSelector: {matchLabels: {k8s-app: kube-dns}}
        ports: [{port: 53, protocol: UDP}, {port: dns-tcp}]",
    );
    create(&ns, "dns", json!({"podSelector": {}, "egress": [rule]}));
    for family in 0..2 {
        let lookup = format!(
            "until nslookup -type=a kubernetes.default.svc.cluster.local {}; do sleep 0.1; done",
            dns[family]
        );
        assert!(ns.exec("client", &lookup).contains("10.43.0.1\n"));
        eventually("DNS takes TCP", || {
            client
                .netns
                .connect(Protocol::Tcp, (dns[family], 53), Duration::from_secs(2))
                .map_err(|error| error.to_string())
        });
        for api in [node.host.ips()[family], dns[family]] {
            wait_dropped(&client.netns, (api, 6443), (node, "egress", own[family]));
        }
    }
}
