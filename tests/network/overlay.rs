//! Pods and nodes reach the pods of other nodes, and what breaks that is repaired or named.

use std::io::Write;
use std::process::Stdio;
use std::time::Duration;

use serde_json::{Value, json};
use skiff_testbed::{Cluster, Node, Options, Protocol, condition, eventually, require, text};

use crate::shared::{self, EchoPod, PORT};

/// How long an answer that must come may take.
const TIMEOUT: Duration = Duration::from_secs(60);

fn annotation<'a>(node: &'a Value, key: &str) -> &'a str {
    node["metadata"]["annotations"][format!("flannel.alpha.coreos.com/{key}")].as_str().unwrap_or_default()
}

/// The messages of a node's events with a reason.
fn events(cluster: &Cluster, node: &Node, reason: &str) -> Result<Vec<String>, String> {
    let events = cluster.api.list("/api/v1/events")?.into_iter();
    let events =
        events.filter(|event| event["involvedObject"]["name"] == node.name() && event["reason"] == reason);
    Ok(events.map(|event| text(&event["message"]).to_owned()).collect())
}

#[track_caller]
fn wait_event(cluster: &Cluster, node: &Node, reason: &str, part: &str) {
    eventually(&format!("{} has an event {reason} with {part:?}", node.name()), || {
        let found = events(cluster, node, reason)?;
        require(found.iter().any(|message| message.contains(part)), format_args!("{found:?}"))
    });
}

fn mtu(pod: &EchoPod) -> String {
    let link = pod.netns.inside(|| std::fs::read_to_string("/proc/sys/net/ipv6/conf/eth0/mtu"));
    link.unwrap().trim().to_owned()
}

#[track_caller]
fn assert_reaches(client: &EchoPod, server: &EchoPod) {
    for (from, to) in client.pod.ips().into_iter().zip(server.pod.ips()) {
        for protocol in Protocol::ALL {
            let answer = client.netns.reach(protocol, (to, PORT));
            assert_eq!((&*answer.server, answer.client), (server.pod.name(), from));
        }
    }
}

#[test]
fn pods_and_nodes_reach_the_pods_of_other_nodes_with_their_own_address_and_full_size_packets() {
    for (cluster, (backend, pod_mtu)) in
        shared::both_backends().into_iter().zip([("vxlan", "1430"), ("host-gw", "1500")])
    {
        let ns = cluster.namespace("overlay");
        let [a, b] = EchoPod::start(&ns, [("a", &cluster.agents[0]), ("b", &cluster.agents[1])]);
        assert_eq!((b.pod.ips().len(), &*mtu(&a)), (2, pod_mtu));
        assert_reaches(&a, &b);
        assert_reaches(&b, &a);

        let server = cluster.server();
        let object = cluster.wait_node(server, "has its network", |node| {
            condition(node, "NetworkUnavailable")["status"] == "False"
        });
        assert_eq!(
            (annotation(&object, "backend-type"), annotation(&object, "kube-subnet-manager")),
            (backend, "true")
        );
        for (family, to) in b.pod.ips().into_iter().enumerate() {
            let node_ip = server.host.ips()[family].to_string();
            assert_eq!(annotation(&object, ["public-ip", "public-ipv6"][family]), node_ip);
            let on_overlay = text(&object["spec"]["podCIDRs"][family]).split('/').next().unwrap();
            for protocol in Protocol::ALL {
                let seen = server.host.netns().reach(protocol, (to, PORT)).client.to_string();
                assert_eq!(seen, if backend == "vxlan" { on_overlay } else { &node_ip });
                // Many segments or fragments, each as large as the MTU allows.
                for client in [&a.netns, &server.host.netns()] {
                    client.connect(protocol, (to, PORT), TIMEOUT).unwrap().ask_with(20_000).unwrap();
                }
            }
        }
    }
}

/// A cluster of its own, whose two nodes have a pod each.
struct Damaged<'a> {
    cluster: &'a Cluster,
    agent: &'a Node,
    here: EchoPod,
    there: EchoPod,
}

#[test]
fn the_overlay_outlives_restarts_is_repaired_and_names_what_it_cannot_repair() {
    let cluster = &shared::start(Options { agents: 1, ..shared::three_hosts(&[]) });
    let (ns, agent) = (cluster.namespace("damaged"), cluster.worker());
    let [here, there] = EchoPod::start(&ns, [("here", agent), ("there", cluster.server())]);
    assert_reaches(&here, &there);
    let damaged = Damaged { cluster, agent, here, there };
    damaged.restarts_break_no_connection_and_change_nothing();
    damaged.deleted_devices_come_back();
    damaged.a_host_firewall_is_mended_and_a_closed_port_and_a_wrong_mtu_are_named();
}

impl Damaged<'_> {
    /// Does something while the agent is down, and waits until its overlay has made a pass.
    fn restart(&self, signal: &str, meanwhile: impl FnOnce()) {
        let passes = || self.agent.log().matches("the pod network is configured").count();
        self.agent.end(signal);
        let before = passes();
        meanwhile();
        self.agent.start();
        eventually("the overlay runs again", || require(passes() > before, "not yet"));
    }

    fn macs(&self) -> String {
        self.agent.host.script("cat /sys/class/net/flannel.1/address /sys/class/net/flannel-v6.1/address")
    }

    fn restarts_break_no_connection_and_change_nothing(&self) {
        let host = &self.agent.host;
        let open = |to| {
            Protocol::ALL.map(|protocol| self.here.netns.connect(protocol, (to, PORT), TIMEOUT).unwrap())
        };
        let mut connections: Vec<_> = self.there.pod.ips().into_iter().flat_map(open).collect();
        let mut ask = || connections.iter_mut().for_each(|connection| drop(connection.ask().unwrap()));
        // Indexes and handles show what was recreated.
        let state = || {
            host.script(
                "ip -o link | grep flannel; ip route show proto 115; ip -6 route show proto 115
                 ip neighbour show nud permanent | sort; nft -a list table ip skiff; nft -a list table ip6 skiff",
            )
        };
        let before = state();
        let monitor = host.daemon("routes", &["ip", "monitor", "route"]);
        for signal in ["TERM", "KILL"] {
            self.restart(signal, &mut ask);
            ask();
            assert_eq!(state(), before, "{signal}");
        }
        host.script("ip route add blackhole 192.0.2.0/24");
        eventually("routes were watched", || require(host.log("routes").contains("192.0.2.0"), "not yet"));
        assert!(!host.log("routes").contains("proto 115"), "{}", host.log("routes"));
        host.end(monitor, "TERM");
    }

    fn deleted_devices_come_back(&self) {
        let macs = self.macs();
        self.agent.host.script("ip link delete flannel.1; ip link delete flannel-v6.1");
        assert_reaches(&self.here, &self.there);
        assert_eq!(self.macs(), macs);
        let object = self.cluster.api.get(&self.agent.path()).unwrap();
        let data: Value = serde_json::from_str(annotation(&object, "backend-data")).unwrap();
        assert_eq!(data, json!({"VNI": 1, "VtepMAC": macs.lines().next()}));
    }

    fn a_host_firewall_is_mended_and_a_closed_port_and_a_wrong_mtu_are_named(&self) {
        let (cluster, host, server) = (self.cluster, &self.agent.host, self.cluster.server());
        for node in cluster.nodes() {
            assert_eq!(events(cluster, node, "OverlayPortClosed").unwrap(), [""; 0]);
        }
        // As firewalld's: only the process that made the table may change it.
        let locked = "add table inet locked { flags owner; chain c { type filter hook forward priority 0; policy drop; }; }";
        let mut owner = host.command("nft");
        let mut owner = owner.arg("-i").stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
        self.restart("TERM", || {
            writeln!(owner.stdin.as_ref().unwrap(), "{locked}").unwrap();
            eventually("the table is there", || host.try_script("nft list table inet locked"));
            host.script(
                "iptables -P FORWARD DROP; ip6tables-legacy -P FORWARD DROP
                 nft 'table inet host { chain c { type filter hook forward priority 0; policy drop; }; }'",
            );
            server.host.script(
                "nft 'table inet path { chain c { type filter hook input priority 0;
                    meta nfproto ipv4 udp dport 8472 drop; meta nfproto ipv6 udp dport 8472 meta length > 1490 drop; }; }'",
            );
        });
        let [ipv4, ipv6] = server.host.ips()[..] else { panic!("not dual stack") };
        wait_event(cluster, self.agent, "HostFirewallDrops", "chain inet locked c");
        wait_event(
            cluster,
            self.agent,
            "OverlayPortClosed",
            &format!("UDP port 8472 between this node and {ipv4}"),
        );
        wait_event(
            cluster,
            self.agent,
            "OverlayMTUTooLarge",
            &format!("({ipv6}) are lost, and the largest that pass have 1490"),
        );
        assert_eq!(events(cluster, self.agent, "HostFirewallDrops").unwrap().len(), 1);

        // The table goes with its owner.
        drop(owner.stdin.take());
        owner.wait().unwrap();
        server.host.script("nft delete table inet path");
        assert_reaches(&self.here, &self.there);
    }
}

#[test]
fn a_node_follows_its_configuration_files_refuses_a_missing_wireguard_and_makes_way_for_another_cni() {
    let cluster = shared::start(Options::default());
    let (node, host, ns) = (cluster.server(), &cluster.server().host, cluster.namespace("backends"));
    let restart = |flags: &[&str]| {
        node.end("TERM");
        node.start_with(flags);
    };
    let devices = || host.script("ls /sys/class/net | grep flannel | xargs").trim().to_owned();
    let list = |name: &str, plugin: Value| {
        json!({"cniVersion": "1.0.0", "name": name, "plugins": [plugin]}).to_string()
    };
    let [old] = EchoPod::start(&ns, [("old", node)]);
    assert_eq!((&*mtu(&old), &*devices()), ("1450", "flannel.1"));

    host.write("/etc/skiff/flannel.json", r#"{"Backend": {"VNI": 7, "MTU": 1400, "GBP": true}}"#);
    restart(&[
        "--flannel-conf=/etc/skiff/flannel.json",
        "--flannel-external-ip",
        "--node-external-ip=192.0.2.7",
    ]);
    cluster
        .wait_node(node, "has its external address", |object| annotation(object, "public-ip") == "192.0.2.7");
    assert_eq!((&*mtu(&old), &*devices()), ("1350", "flannel.7"));
    assert!(node.log().contains("Backend.GBP"), "{}", node.log());

    let has_wireguard = host.try_script("ip link add probe type wireguard && ip link delete probe").is_ok();
    restart(&["--flannel-backend=wireguard-native"]);
    if has_wireguard {
        cluster
            .wait_node(node, "has a key", |object| annotation(object, "backend-data").contains("PublicKey"));
        assert_eq!(devices(), "flannel-wg");
    } else {
        wait_event(&cluster, node, "OverlayUnsupported", "needs a kernel with WireGuard");
        cluster.wait_node(node, "has no network", |object| {
            condition(object, "NetworkUnavailable")["status"] == "True"
                && condition(object, "Ready")["status"] == "False"
        });
        assert!(
            node.log().contains("needs a kernel with WireGuard") && devices().is_empty(),
            "{}",
            devices()
        );
    }

    host.write("/etc/skiff/cni.json", list("cbr0", json!({"type": "flannel", "delegate": {"mtu": 1300}})));
    restart(&["--flannel-cni-conf=/etc/skiff/cni.json"]);
    eventually("the list is written", || {
        let written = host.read("/var/lib/skiff/agent/etc/cni/net.d/10-skiff.conflist")?;
        require(
            written.contains("cbr0") && written.contains("1300") && written.contains("host-local"),
            written,
        )
    });

    // Another CNI installs its plugins in /opt/cni/bin, which is read-only on a test host.
    host.script(
        r#"mkdir -p /run/opt/cni; ln -s "$(dirname "$(command -v host-local)")" /run/opt/cni/bin
           mount -t overlay -o lowerdir=/run/opt:/opt overlay /opt"#,
    );
    let ipam = json!({"type": "host-local", "subnet": "10.99.0.0/24", "dataDir": "/run/other"});
    host.write(
        "/etc/cni/net.d/10-other.conflist",
        list("other", json!({"type": "bridge", "bridge": "other0", "isGateway": true, "ipam": ipam})),
    );
    cluster.wait_node(node, "has its network", |object| {
        condition(object, "NetworkUnavailable")["status"] == "False"
    });
    restart(&["--flannel-backend=none"]);
    cluster.wait_node(node, "has nothing of the overlay", |object| {
        !object.to_string().contains("NetworkUnavailable") && annotation(object, "backend-type").is_empty()
    });
    assert!(devices().is_empty() && host.try_script("nft list table ip skiff").is_err());
    let [new] = EchoPod::start(&ns, [("new", node)]);
    let answer = host.netns().reach(Protocol::Tcp, (new.pod.ips()[0], PORT));
    assert_eq!(answer.client.to_string(), "10.99.0.1");
}
