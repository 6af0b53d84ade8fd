//! The dataplane, the leases and the probes on two nodes of network namespaces, without an API server.

use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::dataplane::Applied;
use super::probe::Outcome;
use super::*;
use crate::netlink::Netlink;
use crate::netlink::generic::is_feature_active;
use crate::testing::Netns;

const CLUSTER: [&str; 2] = ["10.42.0.0/16", "fd42::/56"];

fn node(number: usize, annotations: Value) -> Node {
    let node = json!({
        "metadata": {
            "name": format!("n{number}"),
            "creationTimestamp": format!("2026-01-0{number}T00:00:00Z"),
            "annotations": annotations,
        },
        "spec": {"podCIDRs": [format!("10.42.{number}.0/24"), format!("fd42:0:0:{number}::/64")]},
        "status": {"conditions": [{"type": "Ready", "status": "True"}]},
    });
    serde_json::from_value(node).unwrap()
}

/// The nodes n1 and n2 on one link, each with a pod that has the link's MTU.
struct Pair {
    hosts: [Netns; 2],
    pods: [Netns; 2],
    nodes: Vec<Arc<Node>>,
    conf: Conf,
    dir: TempDir,
}

impl Pair {
    fn new(backend: Value) -> Pair {
        let (hosts, pods) = ([(); 2].map(|()| Netns::new()), [(); 2].map(|()| Netns::new()));
        hosts[0].cable("eth0", "10.9.0.1/24 fd09::1/64", &hosts[1], "10.9.0.2/24 fd09::2/64");
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("netns")).unwrap();
        for (n, (host, pod)) in (1..).zip(hosts.iter().zip(&pods)) {
            host.cable("veth1", "", pod, &format!("10.42.{n}.2/24 fd42:0:0:{n}::2/64"));
            host.sh(&format!(
                "echo 1 >/proc/sys/net/ipv4/ip_forward; echo 1 >/proc/sys/net/ipv6/conf/all/forwarding
                 ip link add cni0 type bridge; ip link set veth1 master cni0; ip link set cni0 up
                 ip address add 10.42.{n}.1/24 dev cni0; ip address add fd42:0:0:{n}::1/64 dev cni0"
            ));
            pod.sh(&format!(
                "ip route add default via 10.42.{n}.1; ip route add default via fd42:0:0:{n}::1"
            ));
            std::os::unix::fs::symlink(pod.path(), dir.path().join(format!("netns/{n}"))).unwrap();
        }
        let nodes = [1, 2].map(|number| Arc::new(node(number, json!({})))).into();
        Pair { hosts, pods, nodes, conf: Pair::conf(backend), dir }
    }

    fn conf(backend: Value) -> Conf {
        Conf::parse("vxlan", json!({"Backend": backend})).unwrap()
    }

    fn settings(&self, index: usize) -> Settings {
        let mut pods = Config::new("/conf".into(), "/bin".into(), Vec::new());
        pods.cluster_cidrs = CLUSTER.map(|cidr| cidr.parse().unwrap()).into();
        pods.node_ips = vec![format!("10.9.0.{}", index + 1).parse().unwrap()];
        let name = format!("n{}", index + 1);
        let mut settings = Settings::new(name.clone(), String::new(), pods, self.dir.path().join(name));
        settings.netns_dir = self.dir.path().join("netns");
        settings
    }

    /// One pass of a node, which then publishes its annotations.
    fn pass_with(&mut self, index: usize, settings: &Settings) -> Result<Applied, Failure> {
        let leases = Leases::read(&settings.node_name, &self.nodes, &self.conf, &settings.pods.cluster_cidrs);
        let applied = self.hosts[index].enter(|| dataplane::apply(settings, &self.conf, &leases.unwrap()))?;
        for (key, value) in lease::annotations(Some(&self.conf), &applied.leases) {
            self.annotate(index, key.rsplit('/').next().unwrap(), &value.unwrap_or_default());
        }
        Ok(applied)
    }

    fn pass(&mut self, index: usize) -> Result<Applied, Failure> {
        self.pass_with(index, &self.settings(index))
    }

    fn annotate(&mut self, index: usize, key: &str, value: &str) {
        let annotations = Arc::make_mut(&mut self.nodes[index]).metadata.annotations.get_or_insert_default();
        annotations.insert(format!("flannel.alpha.coreos.com/{key}"), value.to_owned());
    }

    /// Converges, checks that pods reach each other, and answers n1's last pass.
    fn connect(&mut self) -> Applied {
        let [_, _, applied] = [0, 1, 0].map(|index| self.pass(index).unwrap());
        assert_eq!(applied.problems, []);
        assert_eq!(self.pods[0].source_seen_by(&self.pods[1], "10.42.2.2"), "10.42.1.2");
        assert_eq!(self.pods[1].source_seen_by(&self.pods[0], "fd42:0:0:1::2"), "fd42:0:0:2::2");
        applied
    }

    fn state(&self) -> String {
        self.hosts[0].sh("ip -o link | grep flannel || true; ip -o address show scope global | cut -d' ' -f2-
             ip route show proto 115; ip -6 route show proto 115
             ip neighbour show nud permanent | sort; bridge fdb | grep ' dst ' || true")
    }
}

#[test]
fn vxlan_has_flannels_layout_and_a_second_pass_changes_nothing() {
    let mut pair = Pair::new(json!({}));
    assert_eq!(pair.connect().pod_mtu, 1430);
    let state = pair.state();
    for part in [
        "10.42.2.0/24 via 10.42.2.0 dev flannel.1 onlink",
        "fd42:0:0:2::/64 via fd42:0:0:2:: dev flannel-v6.1",
        "dev flannel.1 dst 10.9.0.2 self permanent",
        "dev flannel-v6.1 dst fd09::2 self permanent",
        "inet 10.42.1.0/32",
        "mtu 1450",
    ] {
        assert!(state.contains(part), "{part}: {state}");
    }
    assert_eq!(pair.hosts[0].source_seen_by(&pair.pods[1], "10.42.2.2"), "10.42.1.0");
    assert_eq!(pair.hosts[0].source_seen_by(&pair.pods[1], "fd42:0:0:2::2"), "fd42:0:0:1::");
    pair.hosts[0].enter(|| {
        let links = Netlink::open().unwrap().links().unwrap();
        let offloads = |name| {
            is_feature_active(
                links.iter().find(|link| link.name == name).unwrap().index,
                vxlan::CHECKSUM_OFFLOAD,
            )
        };
        assert_eq!(["eth0", "flannel.1", "flannel-v6.1"].map(offloads), [true, false, false]);
    });
    pair.pass(0).unwrap();
    assert_eq!(pair.state(), state);
}

#[test]
fn what_vanishes_comes_back_with_the_same_mac_and_a_stale_peer_goes() {
    let mut pair = Pair::new(json!({}));
    pair.connect();
    let published = pair.nodes.clone();
    for damage in [
        "ip link delete flannel.1; ip link delete flannel-v6.1",
        "ip link set flannel.1 down; ip link set flannel-v6.1 down",
        "ip route flush proto 115; ip -6 route flush proto 115",
        "ip neighbour flush dev flannel.1 nud permanent; ip address flush dev flannel-v6.1 scope global",
        "ip link set flannel.1 mtu 1000; ip address add 10.42.9.0/32 dev flannel.1",
    ] {
        pair.hosts[0].block_on(async {
            let monitor = Monitor::open().unwrap();
            pair.hosts[0].sh(damage);
            tokio::time::timeout(Duration::from_secs(60), monitor.changed()).await.expect(damage);
        });
        pair.connect();
        assert_eq!(pair.nodes, published, "{damage}");
    }
    assert!(!pair.state().contains("10.42.9.0"));
    pair.nodes.pop();
    pair.pass(0).unwrap();
    let state = pair.state();
    assert!(["10.42.2.0", "fd42:0:0:2:", " dst "].iter().all(|part| !state.contains(part)), "{state}");
}

#[test]
fn a_change_of_backend_removes_the_former_and_running_pods_follow_the_mtu() {
    let mut pair = Pair::new(json!({}));
    for (backend, mtu, present, absent) in [
        (json!({"Type": "host-gw"}), 1500, "10.42.2.0/24 via 10.9.0.2 dev eth0", "flannel"),
        (json!({}), 1430, "dev flannel.1 onlink", "via 10.9.0.2"),
        (json!({"VNI": 7, "Port": 4789, "MTU": 1400}), 1330, "dev flannel.7 onlink", "flannel.1"),
        (json!({"DirectRouting": true}), 1430, "fd42:0:0:2::/64 via fd09::2 dev eth0", "onlink"),
        (json!({"Type": "host-gw"}), 1500, "via fd09::2", "flannel"),
    ] {
        pair.conf = Pair::conf(backend);
        pair.connect();
        let state = pair.state();
        assert!(state.contains(present) && !state.contains(absent), "{state}");
        let links =
            pair.pods[0].sh("ip link show eth0") + &pair.hosts[0].sh("ip link show veth1; ip link show cni0");
        assert_eq!(links.matches(&format!("mtu {mtu} ")).count(), 3, "{links}");
    }
    // That of a real Flannel stays.
    pair.hosts[0].sh("ip link add flannel.9 type vxlan id 9 dstport 8472");
    pair.hosts[0].enter(|| dataplane::remove().unwrap());
    assert!(pair.state().contains("flannel.9") && !pair.state().contains("via"), "{}", pair.state());
}

#[test]
fn the_device_of_another_flannel_network_stays() {
    let mut pair = Pair::new(json!({}));
    pair.hosts[0]
        .sh("ip link add flannel.8 type vxlan id 8 dstport 8472; ip address add 10.42.1.0/32 dev flannel.8
         ip link add flannel.9 type vxlan id 9 dstport 8472; ip address add 10.99.1.0/32 dev flannel.9");
    pair.connect();
    let state = pair.state();
    assert!(state.contains("flannel.9") && !state.contains("flannel.8"), "{state}");
}

#[test]
fn the_public_address_is_the_overwritten_one_else_the_external_one_else_the_interfaces() {
    let mut pair = Pair::new(json!({"Type": "host-gw"}));
    pair.hosts[0]
        .sh("ip link add lan type bridge; ip address add 10.8.0.1/24 dev lan; ip link set lan mtu 1400 up");
    let mut settings = pair.settings(0);
    let public = |pair: &mut Pair, settings: &Settings| {
        pair.pass_with(0, settings).unwrap().leases[0].public_ip.to_string()
    };
    assert_eq!(public(&mut pair, &settings), "10.9.0.1");
    settings.pods.interface = Some("lan".into());
    assert_eq!(public(&mut pair, &settings), "10.8.0.1");
    let applied = pair.pass_with(0, &settings).unwrap();
    assert!(
        applied.pod_mtu == 1400 && applied.problems[0].message.contains("no IPv6 address"),
        "{applied:?}"
    );
    settings.external_ips = vec!["192.0.2.1".parse().unwrap()];
    assert_eq!(public(&mut pair, &settings), "192.0.2.1");
    pair.annotate(0, "public-ip-overwrite", "192.0.2.2");
    assert_eq!(public(&mut pair, &settings), "192.0.2.2");
    let problems = pair.pass(1).unwrap().problems;
    assert!(problems[0].message.contains("host-gw needs its address 192.0.2.2"), "{problems:?}");
    settings.pods.interface = Some("none".into());
    assert!(pair.pass_with(0, &settings).unwrap_err().to_string().starts_with("--flannel-iface"));
}

#[test]
fn an_ipv6_only_node_needs_no_ipv4() {
    let mut pair = Pair::new(json!({}));
    for index in [0, 1, 0] {
        pair.hosts[index].sh("ip -4 address flush dev eth0");
        let cidrs = Arc::make_mut(&mut pair.nodes[index]).spec.as_mut().unwrap().pod_cidrs.as_mut().unwrap();
        cidrs.retain(|cidr| cidr.contains(':'));
        let mut settings = pair.settings(index);
        settings.pods.node_ips = vec![format!("fd09::{}", index + 1).parse().unwrap()];
        assert_eq!(pair.pass_with(index, &settings).unwrap().problems, []);
    }
    assert_eq!(pair.pods[0].source_seen_by(&pair.pods[1], "fd42:0:0:2::2"), "fd42:0:0:1::2");
    assert!(!pair.state().contains("flannel.1"));
}

#[test]
fn wireguard_carries_traffic_where_the_kernel_has_it_and_is_refused_where_not() {
    let mut pair = Pair::new(json!({"Type": "host-gw"}));
    pair.connect();
    pair.conf =
        Pair::conf(json!({"Type": "wireguard", "PSK": "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE="}));
    if pair.hosts[0].sh("ip link add probe type wireguard 2>/dev/null || echo no") == "no\n" {
        assert!(matches!(pair.pass(0), Err(Failure::NoWireguard)));
        assert!(!pair.state().contains("via"), "{}", pair.state());
        return eprintln!("this kernel has no WireGuard: only the refusal was checked");
    }
    assert_eq!(pair.connect().pod_mtu, 1420);
    let (state, published) = (pair.state(), pair.nodes.clone());
    assert!(state.contains("10.42.0.0/16 dev flannel-wg") && !state.contains("via"), "{state}");
    for target in pair.connect().targets {
        assert_eq!(pair.hosts[0].block_on(target.probe()).unwrap(), Outcome::Fine);
    }
    assert_eq!(pair.state(), state);
    pair.hosts[0].sh("ip link delete flannel-wg");
    pair.connect();
    assert_eq!(pair.nodes, published);
    pair.nodes.pop();
    pair.pass(0).unwrap();
    assert_eq!(pair.pods[1].exchange(&pair.pods[0], "10.42.1.2", 0, 100), None);
}

#[test]
fn the_private_key_is_kept_for_its_owner_alone_and_a_damaged_one_is_not_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("wgkey");
    let key = wireguard::Key::load(&path).unwrap();
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(wireguard::Key::load(&path).unwrap(), key);
    std::fs::write(&path, "short").unwrap();
    assert!(wireguard::Key::load(&path).is_err());
    assert_eq!(std::fs::read_to_string(path).unwrap(), "short");
}

#[test]
fn probes_tell_a_closed_port_from_a_stopped_agent_and_measure_the_mtu() {
    let mut pair = Pair::new(json!({}));
    let targets = pair.connect().targets;
    let [here, peer] = &pair.hosts;
    let probe = || here.block_on(async { tokio::try_join!(targets[0].probe(), targets[1].probe()).unwrap() });
    let all = |outcome| (outcome, outcome);
    let drop_at_peer = |what: &str| {
        peer.sh(&format!("nft 'flush ruleset; table inet t {{ chain c {{ type filter hook input priority 0; {what} drop; }}; }}'"))
    };
    assert_eq!(probe(), all(Outcome::Fine));
    // Losses that have passed, or that hit only some packets, are no wrong MTU.
    assert!(here.block_on(targets[0].problem(Outcome::TooLarge)).unwrap().is_none());
    drop_at_peer("iifname eth0 meta length > 1000 numgen inc mod 3 == 0");
    assert_eq!(probe(), all(Outcome::Fine));
    drop_at_peer("iifname \"flannel*\" meta l4proto { icmp, icmpv6 }");
    assert_eq!(probe(), all(Outcome::Fine));
    drop_at_peer("udp dport 8472");
    assert_eq!(probe(), all(Outcome::Silent { agent_runs: false }));
    let _kubelet = peer.enter(|| TcpListener::bind("[::]:10250").unwrap());
    assert_eq!(probe(), all(Outcome::Silent { agent_runs: true }));
    drop_at_peer("iifname eth0 meta length > 1480");
    assert_eq!(probe(), all(Outcome::TooLarge));
    let found =
        here.block_on(async { tokio::try_join!(targets[0].path_mtu(), targets[1].path_mtu()).unwrap() });
    assert_eq!(found, (1480, 1480));
}

#[test]
fn a_peer_with_bad_annotations_is_named_and_holds_up_no_other() {
    let valid = |number: usize| {
        let annotations = json!({
            "flannel.alpha.coreos.com/backend-type": "vxlan",
            "flannel.alpha.coreos.com/public-ip": format!("10.9.0.{number}"),
            "flannel.alpha.coreos.com/backend-data": format!(r#"{{"VNI":1,"VtepMAC":"02:00:00:00:00:0{number}"}}"#),
        });
        node(number, annotations)
    };
    let long = format!(r#"{{"VtepMAC":"02:00:00:00:00:09"{}}}"#, " ".repeat(2000));
    for (key, value, named) in [
        ("public-ip", "10.9.0.3; flush ruleset", "public-ip is invalid"),
        ("public-ip", "127.0.0.1", "public-ip is invalid"),
        ("public-ip", "fd09::3", "public-ip is invalid"),
        ("public-ip", "10.42.1.7", "is in a podCIDR"),
        ("backend-type", "host-gw", "does not use the backend vxlan"),
        ("backend-data", "null", "backend-data is invalid"),
        ("backend-data", &long, "backend-data is invalid"),
        ("backend-data", r#"{"VtepMAC":"00:00:00:00:00:00"}"#, "backend-data is invalid"),
        ("backend-data", r#"{"VtepMAC":"ff:ff:ff:ff:ff:ff"}"#, "backend-data is invalid"),
        ("backend-data", r#"{"VtepMAC":"02:00:00:00:00:02"}"#, "the same VtepMAC"),
        ("backend-data", r#"{"VNI":2,"VtepMAC":"02:00:00:00:00:03"}"#, "VNI 2"),
        ("podCIDR", "0.0.0.0/0", "outside --cluster-cidr"),
        ("podCIDR", "10.42.2.128/25", "overlaps that of node n2"),
        ("podCIDR", "10.42.0.0/23", "overlaps that of node n1"),
    ] {
        let mut bad = valid(3);
        match key {
            "podCIDR" => bad.spec.as_mut().unwrap().pod_cidrs = Some(vec![value.to_owned()]),
            _ => drop(
                bad.metadata
                    .annotations
                    .as_mut()
                    .unwrap()
                    .insert(format!("flannel.alpha.coreos.com/{key}"), value.to_owned()),
            ),
        }
        let nodes = [bad, valid(1), valid(2), valid(4), node(5, json!({}))].map(Arc::new);
        let leases =
            Leases::read("n1", &nodes, &Pair::conf(json!({})), &[CLUSTER[0].parse().unwrap()]).unwrap();
        assert_eq!(leases.peers.iter().map(|peer| &*peer.name).collect::<Vec<_>>(), ["n2", "n4"], "{value}");
        let [problem] = &leases.problems[..] else { panic!("{value}: {:?}", leases.problems) };
        assert!(problem.message.contains("node n3") && problem.message.contains(named), "{problem:?}");
    }
}
