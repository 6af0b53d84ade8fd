//! Real connections through the rules.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{IpAddr, TcpStream};

use serde_json::{Value, json};
use skiff_test_support::hosts::Host;

use super::lab::{Flow, Lab, ask, assert_dropped, assert_refused, isolate, serve};
use super::{NODE, Proxy, config, ip, key, ports, ready, service, sh, slices};
use crate::NodePortAddresses;
use crate::route::Protocol::{Tcp, Udp};

/// The addresses of one family.
struct Addresses {
    cluster_ip: &'static str,
    node: &'static str,
    vip: &'static str,
    client: IpAddr,
    pod: IpAddr,
    /// What an endpoint sees of masqueraded traffic.
    gateway: IpAddr,
}

fn families() -> [Addresses; 2] {
    let family = |[cluster_ip, node, vip, client, pod, gateway]: [&'static str; 6]| Addresses {
        cluster_ip,
        node,
        vip,
        client: ip(client),
        pod: ip(pod),
        gateway: ip(gateway),
    };
    [
        family(["10.43.0.1", "10.77.0.254", "192.0.2.1", "10.77.0.1", "10.42.0.2", "10.42.0.1"]),
        family(["[fd43::1]", "[fd77::254]", "[2001:db8::1]", "fd77::1", "fd42::2", "fd42::1"]),
    ]
}

/// A Service `web` with node port 30080 and the VIPs of [`families`].
fn load_balancer(spec: Value) -> Value {
    let mut web = service("web", 1, json!({"type": "LoadBalancer", "ports": ports(80, 30080)}));
    super::merge(&mut web["spec"], spec);
    let ingress = json!([{"ip": "192.0.2.1"}, {"ip": "2001:db8::1"}, {"ip": "10.77.0.1", "ipMode": "Proxy"}]);
    web["status"] = json!({"loadBalancer": {"ingress": ingress}});
    web
}

fn with(service: Value, slices: [Value; 2]) -> impl Iterator<Item = Value> {
    slices.into_iter().chain([service])
}

/// Who answers 64 connections.
fn answering(from: Option<&Host>, to: &str) -> BTreeSet<u8> {
    (0..64).map(|_| ask(from, Tcp, to).0).collect()
}

#[test]
fn every_frontend_leads_to_the_endpoints_and_only_outsiders_are_masqueraded() {
    let (lab, mut proxy) = (Lab::start(), Proxy::start(config()));
    let (client, pod) = (Some(&lab.client), Some(&lab.pod));
    proxy.proxier.cache.set_load_balancers([key("web")].into());
    proxy.apply(with(load_balancer(json!({"externalIPs": ["192.0.2.2"]})), ready("web", &[3])));
    for Addresses { cluster_ip, node, vip, gateway, .. } in families() {
        for to in
            [format!("{cluster_ip}:80"), format!("{node}:30080"), format!("{node}:80"), format!("{vip}:80")]
        {
            for (from, protocol) in [(client, Tcp), (client, Udp), (None, Tcp), (None, Udp)] {
                assert_eq!(ask(from, protocol, &to), (3, gateway), "{to} by {protocol}");
            }
        }
    }
    assert_eq!(ask(client, Tcp, "192.0.2.2:80").0, 3);
    assert_eq!(ask(client, Tcp, "10.78.0.254:30080").0, 3);
    for (protocol, to) in [(Tcp, "127.0.0.1:30080"), (Udp, "127.0.0.2:30080"), (Tcp, "127.0.0.1:80")] {
        assert_eq!(ask(None, protocol, to).0, 3, "{to}");
    }
    assert_refused(None, Tcp, "10.77.0.1:80");

    proxy.apply(ready("web", &[2]));
    for Addresses { cluster_ip, gateway, .. } in families() {
        assert_eq!(ask(pod, Tcp, &format!("{cluster_ip}:80")), (2, gateway), "hairpin");
    }
    proxy.apply(ready("web", &[3, 4, 5]));
    assert_eq!(answering(client, "10.77.0.254:30080"), [3, 4, 5].into());
    assert_eq!(answering(None, "[fd43::1]:80"), [3, 4, 5].into());
    assert_eq!((proxy.warnings(), proxy.full_syncs()), (vec![], 2));
}

#[test]
fn what_leads_nowhere_is_rejected_or_dropped_and_the_nodes_own_ports_stay_open() {
    let (lab, mut proxy) = (Lab::start(), Proxy::start(config()));
    let client = Some(&lab.client);
    for port in [22, 2222] {
        serve(9, format!("[::]:{port}").parse().unwrap());
    }
    lab.client.script("ip address add 10.43.0.10/32 dev eth0").unwrap();
    lab.client.inside(|| serve(10, "10.43.0.10:53".parse().unwrap())).unwrap();
    let greedy = json!({"externalIPs": ["10.77.0.254", "10.79.0.254"], "ports": ports(22, 0)});
    proxy.apply(
        with(service("greedy", 2, greedy), ready("greedy", &[2]))
            .chain([load_balancer(json!({})), service("dns", 10, json!({"ports": ports(53, 0)}))]),
    );
    for Addresses { cluster_ip, node, vip, .. } in families() {
        for to in [
            format!("{cluster_ip}:80"),
            format!("{cluster_ip}:81"),
            format!("{node}:30080"),
            format!("{vip}:80"),
        ] {
            for (from, protocol) in [(Some(&lab.pod), Tcp), (Some(&lab.pod), Udp), (None, Tcp), (None, Udp)] {
                assert_refused(from, protocol, &to);
            }
        }
    }
    lab.client.script("ip address add 10.43.0.99/32 dev eth0").unwrap();
    assert_dropped(None, "10.43.0.99:80");
    assert_eq!(ask(None, Udp, "10.43.0.10:53").0, 10);

    let reserved = |protocol| {
        format!(
            "greedy ReservedPort: 10.77.0.254:22/{protocol} is not served: the node needs that port itself"
        )
    };
    assert_eq!(proxy.warnings(), ["TCP", "UDP"].map(reserved));
    sh("ip address add 10.79.0.254/32 dev br0");
    proxy.verify();
    for to in ["10.77.0.254:22", "10.77.0.254:2222", "10.79.0.254:22"] {
        assert_eq!(ask(client, Tcp, to).0, 9, "{to}");
    }
    assert_eq!(ask(client, Udp, "10.79.0.254:22").0, 2);
}

#[test]
fn local_policies_keep_outsiders_on_this_node_and_keep_their_address() {
    let (lab, mut proxy) = (Lab::start(), Proxy::start(config()));
    let (client, remote) = (Some(&lab.client), json!({"nodeName": "there"}));
    let web = load_balancer(json!({"externalTrafficPolicy": "Local", "internalTrafficPolicy": "Local"}));
    proxy.proxier.cache.set_load_balancers([key("web")].into());
    proxy.apply(with(web, slices("web", &[(2, remote.clone()), (3, json!({}))])));
    for Addresses { cluster_ip, node, vip, client: address, .. } in families() {
        for to in [format!("{node}:30080"), format!("{node}:80"), format!("{vip}:80")] {
            assert_eq!((answering(client, &to), ask(client, Udp, &to)), ([3].into(), (3, address)), "{to}");
            assert_eq!(answering(None, &to), [2, 3].into(), "{to}");
        }
        assert_eq!(answering(None, &format!("{cluster_ip}:80")), [3].into());
    }

    proxy.apply(slices("web", &[(2, remote)]));
    for Addresses { cluster_ip, vip, gateway, .. } in families() {
        assert_dropped(client, &format!("{vip}:80"));
        assert_dropped(client, &format!("{cluster_ip}:80"));
        assert_eq!(ask(None, Tcp, &format!("{vip}:80")), (2, gateway));
    }
    // On the node, so that the answer passes it.
    serve(1, "[::]:8080".parse().unwrap());
    proxy.apply(slices("web", &[(1, json!({"nodeName": "there"}))]));
    for Addresses { vip, pod, .. } in families() {
        assert_eq!(ask(Some(&lab.pod), Tcp, &format!("{vip}:80")), (1, pod));
    }
}

#[test]
fn source_ranges_guard_the_load_balancer_and_fail_closed() {
    let (lab, mut proxy) = (Lab::start(), Proxy::start(config()));
    let client = Some(&lab.client);
    proxy.proxier.cache.set_load_balancers([key("web")].into());
    let ranges = |ranges: &[&str]| load_balancer(json!({"loadBalancerSourceRanges": ranges}));
    proxy.apply(with(ranges(&[" 10.77.0.1/32", "10.77.0.0/30"]), ready("web", &[3])));
    for to in ["192.0.2.1:80", "10.77.0.254:80"] {
        assert_eq!(ask(client, Tcp, to).0, 3);
        assert_dropped(Some(&lab.pod), to);
    }
    assert_dropped(client, "[2001:db8::1]:80");
    assert_eq!(ask(Some(&lab.pod), Tcp, "10.77.0.254:30080").0, 3);

    proxy.apply([ranges(&["10.77.0.1/33"])]);
    assert_dropped(client, "192.0.2.1:80");
    assert_eq!(proxy.warnings().len(), 1);
    proxy.apply([ranges(&[])]);
    assert_eq!(ask(client, Tcp, "[2001:db8::1]:80").0, 3);
}

#[test]
fn node_ports_follow_the_flags_and_localhost_stays_closed_to_others() {
    let lab = Lab::start();
    let (client, route_localnet) =
        (Some(&lab.client), || sh("cat /proc/sys/net/ipv4/conf/all/route_localnet"));
    let mut config = config();
    let cidrs = ["10.78.0.0/24", "127.0.0.0/8"].map(|cidr| cidr.parse().unwrap());
    config.options.nodeport_addresses = NodePortAddresses::Within(cidrs.to_vec());
    let mut proxy = Proxy::start(config.clone());
    proxy.proxier.cache.set_load_balancers([key("web")].into());
    proxy.apply(with(load_balancer(json!({})), ready("web", &[3])));
    for (from, to) in [(client, "10.78.0.254:30080"), (client, "10.77.0.254:80"), (None, "127.0.0.1:30080")] {
        assert_eq!(ask(from, Tcp, to).0, 3);
    }
    assert_refused(client, Tcp, "10.77.0.254:30080");
    assert_refused(None, Tcp, "127.0.0.53:80");
    serve(9, "127.0.0.1:9000".parse().unwrap());
    let misrouted = "echo 1 > /proc/sys/net/ipv4/conf/all/route_localnet; ip address del 127.0.0.1/8 dev lo";
    lab.client.script(misrouted).unwrap();
    assert_dropped(client, "127.0.0.1:9000");

    config.options = Default::default();
    config.options.nodeport_addresses = NodePortAddresses::Primary;
    Proxy::start(config).apply(with(load_balancer(json!({})), ready("web", &[3])));
    assert_eq!(ask(client, Tcp, "10.77.0.254:30080").0, 3);
    assert_refused(client, Tcp, "10.78.0.254:30080");
    assert_eq!(route_localnet().trim(), "0");
}

#[test]
fn affinity_outlives_updates_and_restarts_but_not_its_endpoint() {
    let (lab, mut proxy) = (Lab::start(), Proxy::start(config()));
    let client = Some(&lab.client);
    let sticky = |seconds: u32| {
        let config = json!({"clientIP": {"timeoutSeconds": seconds}});
        load_balancer(json!({"sessionAffinity": "ClientIP", "sessionAffinityConfig": config}))
    };
    let chosen = || {
        families().map(|Addresses { cluster_ip, node, .. }| {
            let frontends = [format!("{cluster_ip}:80"), format!("{node}:30080")];
            frontends.iter().flat_map(|to| answering(client, to)).collect::<BTreeSet<_>>()
        })
    };
    let only = |number| [BTreeSet::from([number]), [number].into()];
    proxy.apply(with(sticky(600), ready("web", &[4])));
    assert_eq!(chosen(), only(4));
    proxy.apply(with(sticky(900), ready("web", &[2, 3, 4, 5])));
    assert_eq!(chosen(), only(4));

    let open = Flow::open(client, Tcp, "10.43.0.1:80").unwrap();
    let mut proxy = Proxy::start(config());
    proxy.apply(with(sticky(900), ready("web", &[2, 3, 4, 5])));
    assert_eq!((chosen(), open.ask().unwrap().0), (only(4), 4));

    proxy.apply(ready("web", &[5]));
    assert_eq!(chosen(), only(5));
    proxy.apply(ready("web", &[4, 5]));
    assert_eq!(chosen(), only(5));
    proxy.apply([load_balancer(json!({}))]);
    assert_eq!(chosen(), [[4, 5].into(), [4, 5].into()]);
    assert_eq!(proxy.full_syncs(), 2);
}

#[test]
fn udp_flows_leave_dead_endpoints_also_after_a_restart() {
    let (lab, mut proxy) = (Lab::start(), Proxy::start(config()));
    let client = Some(&lab.client);
    proxy.apply([]);
    // These begin before their Service, and conntrack remembers that they were not translated.
    let targets = families()
        .map(|it| [format!("{}:80", it.vip), format!("{}:80", it.cluster_ip), format!("{}:30080", it.node)]);
    let flows: Vec<_> = targets.iter().flatten().map(|to| Flow::open(client, Udp, to).unwrap()).collect();
    let assert_untranslated =
        |flow: &Flow| assert_eq!(flow.ask().unwrap_err().kind(), std::io::ErrorKind::ConnectionRefused);
    assert_untranslated(&flows[2]);
    let answering = || flows.iter().map(|flow| flow.ask().unwrap().0).collect::<BTreeSet<_>>();
    proxy.apply(with(load_balancer(json!({})), ready("web", &[2])));
    assert_eq!(answering(), [2].into());

    let draining = json!({"conditions": {"ready": false, "serving": true, "terminating": true}});
    proxy.apply(slices("web", &[(2, draining), (3, json!({}))]));
    assert_eq!((answering(), ask(client, Udp, "10.43.0.1:80").0), ([2].into(), 3));
    proxy.apply(ready("web", &[3]));
    assert_eq!(answering(), [3].into());

    let mut proxy = Proxy::start(config());
    proxy.apply(with(load_balancer(json!({})), ready("web", &[4])));
    assert_eq!(answering(), [4].into());
    proxy.delete("web");
    assert_untranslated(&flows[2]);
    proxy.apply([load_balancer(json!({}))]);
    assert_eq!(answering(), [4].into());
    Proxy::start(config()).apply([]);
    assert_untranslated(&flows[2]);
    assert_untranslated(&flows[5]);
}

fn get(address: &str, path: &str) -> (u16, String) {
    let (mut stream, mut answer) = (TcpStream::connect(address).unwrap(), String::new());
    write!(stream, "GET {path} HTTP/1.1\r\nHost: node\r\n\r\n").unwrap();
    stream.read_to_string(&mut answer).unwrap();
    (answer[9..12].parse().unwrap(), answer)
}

#[test]
fn the_health_check_port_counts_ready_local_endpoints_and_a_busy_one_is_tried_again() {
    let (_network, mut proxy) = (isolate(), Proxy::start(config()));
    let web = load_balancer(json!({"externalTrafficPolicy": "Local", "healthCheckNodePort": 31000}));
    let busy = std::net::TcpListener::bind("0.0.0.0:31000").unwrap();
    proxy.apply(with(web, ready("web", &[2, 3])));
    assert!(proxy.warnings()[0].starts_with("web FailedToStartServiceHealthcheck"));
    // Unlike a drop, this also closes it for a child that another test has forked.
    socket2::SockRef::from(&busy).shutdown(std::net::Shutdown::Both).unwrap();
    proxy.verify();
    let (status, answer) = get("10.77.0.254:31000", "/healthz");
    assert!(status == 200 && answer.contains(r#""localEndpoints":2"#), "{answer}");
    assert!(answer.contains("x-load-balancing-endpoint-weight: 2"), "{answer}");

    let draining = json!({"nodeName": NODE, "conditions": {"ready": false, "terminating": true}});
    proxy.apply(slices("web", &[(2, draining), (3, json!({"nodeName": "there"}))]));
    assert_eq!(get("[::1]:31000", "/").0, 503);
}
