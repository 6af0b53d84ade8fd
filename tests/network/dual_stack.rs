//! IPv6 and dual stack in the control plane: addresses of Services and nodes, listeners, certificates, and the
//! endpoints of the `kubernetes` Service. And a whole cluster with IPv6 alone.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use serde_json::{Value, json};
use skiff_testbed::{
    Cluster, Families, Host, Lab, Node, Options, Protocol, eventually, expect_eq, items, require, text,
};

use crate::shared::{self, EchoPod, PORT, cluster_ips};

const CURL: &str = "cd /var/lib/skiff/server/tls; curl -gsSf -m 20 --cacert server-ca.crt --cert client-admin.crt \
                    --key client-admin.key";

/// The addresses in a Service's EndpointSlices, by address type.
fn slices(cluster: &Cluster, namespace: &str, service: &str) -> Result<Value, String> {
    let selector = format!("labelSelector=kubernetes.io/service-name%3D{service}");
    let mut found = BTreeMap::<String, Vec<Value>>::new();
    for slice in cluster
        .api
        .list(&format!("/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices?{selector}"))?
    {
        let addresses = items(&slice["endpoints"]).iter().map(|endpoint| endpoint["addresses"][0].clone());
        found.entry(text(&slice["addressType"]).to_owned()).or_default().extend(addresses);
    }
    Ok(json!(found))
}

fn endpoints(cluster: &Cluster, namespace: &str, service: &str) -> Result<Value, String> {
    let endpoints = cluster.api.get(&format!("/api/v1/namespaces/{namespace}/endpoints/{service}"))?;
    Ok(items(&endpoints["subsets"][0]["addresses"]).iter().map(|address| address["ip"].clone()).collect())
}

#[test]
fn a_service_has_an_address_and_endpoint_slices_for_each_of_its_families() {
    let cluster = shared::vxlan();
    let ns = cluster.namespace("families");
    let [v4, v6] = ns.run_pod("web", "containers: [{serve: ''}]").ips()[..] else { panic!("two addresses") };
    let spec = "spec: {selector: {pod: web}, ports: [{port: 80}], ipFamilyPolicy: RequireDualStack, ipFamilies: [IPv6]}";
    let addresses = cluster_ips(&ns.create_object("Service", "web", spec));
    assert!(matches!(addresses[..], [IpAddr::V6(_), IpAddr::V4(_)]), "{addresses:?}");
    eventually("both families are published", || {
        expect_eq(slices(cluster, &ns.name, "web")?, json!({ "IPv4": [v4], "IPv6": [v6] }))?;
        expect_eq(endpoints(cluster, &ns.name, "web")?, json!([v6]))
    });
    assert_eq!(cluster_ips(&ns.patch("services/web", "spec: {ipFamilyPolicy: SingleStack}")), addresses[..1]);
    eventually("the IPv4 slice is gone", || {
        expect_eq(slices(cluster, &ns.name, "web")?, json!({ "IPv6": [v6] }))
    });
}

#[test]
fn a_dual_stack_server_is_certified_for_both_families_and_listens_on_them() {
    let server = &shared::vxlan().server().host;
    for (own, service) in server.ips().into_iter().zip(["10.43.0.1", "[fd43::1]"]) {
        let own = SocketAddr::new(own, 6443);
        assert_eq!(server.script(&format!("{CURL} https://{own}/ping")), "pong");
        assert_eq!(server.script(&format!("{CURL} --connect-to ::{own} https://{service}/ping")), "pong");
    }
}

#[test]
fn the_kubernetes_service_of_an_ipv6_cluster_lists_the_servers_that_run() {
    let options =
        Options { servers: 3, agentless_servers: true, families: Families::V6, ..Options::default() };
    let cluster = shared::start(options);
    let wait_for = |servers: &[Node]| {
        let addresses: Value = servers.iter().map(|server| server.host.address()).collect();
        eventually("the servers that run are the endpoints", || {
            expect_eq(&endpoints(&cluster, "default", "kubernetes")?, &addresses)?;
            expect_eq(slices(&cluster, "default", "kubernetes")?, json!({ "IPv6": addresses }))
        });
    };
    wait_for(&cluster.servers);
    cluster.servers[2].end("TERM");
    wait_for(&cluster.servers[..2]);
    cluster.servers[2].start();
    wait_for(&cluster.servers);
    cluster.servers[2].end("KILL");
    wait_for(&cluster.servers[..2]);
}

/// Starts a server or an agent with no flag of the testbed's but the kubelet's cgroup.
fn start(host: &Host, flags: &[&str]) {
    let cgroup = format!("--kubelet-arg=cgroup-root={}", host.cgroup_root());
    host.daemon("skiff", &[&[crate::SKIFF], flags, &[&cgroup]].concat());
}

/// Waits for a field of an object, as the server on a host has it at `address`.
fn assert_field(server: &Host, address: &str, path: &str, pointer: &str, expected: Value) {
    eventually(&format!("{path} has {pointer}"), || {
        let object = server.try_script(&format!("{CURL} https://{address}:6443{path}"));
        let object = object.map_err(|error| format!("{error}\n{}", server.log("skiff")))?;
        expect_eq(serde_json::from_str::<Value>(&object).unwrap().pointer(pointer), Some(&expected))
    });
}

/// Waits until a host's Node has these InternalIPs.
fn assert_node_ips(server: &Host, address: &str, node: &Host, expected: &[&str]) {
    let internal = expected.iter().map(|address| json!({ "type": "InternalIP", "address": address }));
    let all = internal.chain([json!({ "type": "Hostname", "address": node.name() })]).collect();
    assert_field(server, address, &format!("/api/v1/nodes/{}", node.name()), "/status/addresses", all);
}

#[test]
fn hosts_with_only_ipv6_need_no_flags() {
    let lab = Lab::with(Families::V6);
    let (server, agent) = (lab.host(1, None), lab.host(2, None));
    start(&server, &["server", "--token=secret", "--disable-agent"]);
    start(&agent, &["agent", "--token=secret", "--server=https://[fd77::1]:6443"]);
    let assert = |path, pointer, expected| assert_field(&server, "[fd77::1]", path, pointer, expected);
    assert("/api/v1/namespaces/default/services/kubernetes", "/spec/clusterIPs", json!(["fd00:43::1"]));
    assert(
        "/api/v1/namespaces/default/endpoints/kubernetes",
        "/subsets/0/addresses",
        json!([{ "ip": "fd77::1" }]),
    );
    assert("/api/v1/nodes/n2", "/spec/podCIDRs", json!(["fd00:42::/64"]));
    assert("/api/v1/nodes/n2/proxy/configz", "/kubeletconfig/clusterDNS", json!(["fd00:43::a"]));
    assert_node_ips(&server, "[fd77::1]", &agent, &["fd77::2"]);
}

#[test]
fn pods_of_an_ipv6_only_cluster_reach_each_other_and_services() {
    let cluster = shared::start(Options { agents: 1, families: Families::V6, ..Options::default() });
    let ns = cluster.namespace("ipv6");
    let ports = ["TCP", "UDP"]
        .map(|protocol| format!("{{name: {}, protocol: {protocol}, port: {PORT}}}", protocol.to_lowercase()));
    let spec = format!("spec: {{type: LoadBalancer, selector: {{pod: web}}, ports: [{}]}}", ports.join(", "));
    let [cluster_ip] = cluster_ips(&ns.create_object("Service", "web", &spec))[..] else {
        panic!("one address")
    };
    let [web, client] = EchoPod::start(&ns, [("web", cluster.server()), ("client", cluster.worker())]);
    for protocol in Protocol::ALL {
        for to in [web.pod.ips()[0], cluster_ip] {
            assert_eq!([client.netns.reach(protocol, (to, PORT)).client], client.pod.ips()[..]);
        }
        let load_balancer = (cluster.worker().host.ips()[0], PORT);
        assert_eq!(cluster.lab.netns().reach(protocol, load_balancer).server, "web");
    }
    eventually("the Service has a name", || {
        let answer =
            ns.exec("client", &format!("nslookup -type=aaaa web.{}.svc.cluster.local || true", ns.name));
        require(answer.contains(&format!("Address: {cluster_ip}\n")), &answer)
    });
}

#[test]
fn flannel_iface_decides_the_addresses_of_both_families() {
    let lab = Lab::with(Families::Dual);
    let (server, agent) = (lab.host(1, None), lab.host(2, None));
    // The default routes, and the agent's route to the server, are over the other interface.
    let add_interface = |host: &Host, number: u8| {
        host.script(&format!(
            "ip link add private type veth peer name stub; ip link set private up; ip link set stub up
            ip address add 192.168.56.{number}/32 dev private; ip address add fd56::{number}/128 dev private nodad"
        ))
    };
    add_interface(&server, 1);
    add_interface(&agent, 2);
    agent.script("ip route add 192.168.56.1 via 10.77.0.1");

    let refused = server.try_script(&format!("{} server --flannel-iface=absent", crate::SKIFF)).unwrap_err();
    require(refused.contains("--flannel-iface: the interface \"absent\" does not exist"), &refused).unwrap();
    let cidrs = ["--cluster-cidr=10.42.0.0/16,fd42::/56", "--service-cidr=10.43.0.0/16,fd43::/112"];
    let both = ["--token=secret", "--flannel-iface=private"];
    start(&server, &[&["server"], &both[..], &cidrs].concat());
    start(&agent, &[&["agent", "--server=https://10.77.0.1:6443"], &both[..]].concat());
    let (address, endpoints) = ("192.168.56.1", "/api/v1/namespaces/default/endpoints/kubernetes");
    assert_field(&server, address, endpoints, "/subsets/0/addresses", json!([{ "ip": address }]));
    assert_node_ips(&server, address, &server, &["192.168.56.1", "fd56::1"]);
    assert_node_ips(&server, address, &agent, &["192.168.56.2", "fd56::2"]);
}
