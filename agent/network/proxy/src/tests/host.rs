//! The proxy on hosts with an old nft, with servers of their own, and without an address.

use std::collections::BTreeSet;

use serde_json::json;

use super::lab::{Lab, ask, assert_refused, isolate, serve};
use super::rulesets::picky_nft;
use super::{NODE, Proxy, config, ip, key, ports, ready, service, sh, tenant};
use crate::route::Protocol::{Tcp, Udp};
use crate::{Config, Options};

#[test]
fn an_nft_without_numbers_in_keys_serves_by_chains_and_either_form_replaces_the_other() {
    let (lab, dir) = (Lab::start(), tempfile::tempdir().unwrap());
    let spec = json!({"type": "NodePort", "ports": ports(80, 30080), "externalTrafficPolicy": "Local"});
    for (unknown, has_maps) in [("nothing", true), ("dport...numgen", false), ("nothing", true)] {
        let mut proxy = Proxy::with_nft(config(), &picky_nft(dir.path(), unknown));
        proxy.apply(ready("web", &[2]).into_iter().chain([service("web", 1, spec.clone())]));
        proxy.apply(ready("web", &[3, 4, 5]));
        proxy.verify();
        for (protocol, to) in [(Tcp, "10.43.0.1:80"), (Udp, "[fd43::1]:80"), (Tcp, "10.77.0.254:30080")] {
            let answering: BTreeSet<u8> = (0..64).map(|_| ask(Some(&lab.client), protocol, to).0).collect();
            assert_eq!(answering, [3, 4, 5].into(), "{to}");
        }
        assert_eq!((proxy.warnings(), proxy.full_syncs()), (vec![], 2));
        let listing = sh("nft list ruleset");
        assert_eq!(
            (listing.contains("tcp-endpoints"), listing.contains("chain endpoints-")),
            (has_maps, !has_maps)
        );
    }
}

#[test]
fn no_service_takes_a_port_that_the_host_listens_on() {
    let (lab, mut proxy) = (Lab::start(), Proxy::start(config()));
    let client = Some(&lab.client);
    for address in ["[::]:30022", "127.0.0.1:53", "10.78.0.254:53"] {
        serve(9, address.parse().unwrap());
    }
    proxy.proxier.cache.set_load_balancers([key("names")].into());
    let spec = json!({"type": "LoadBalancer", "ports": ports(53, 30022)});
    proxy.apply(ready("names", &[2]).into_iter().chain([service("names", 2, spec)]));
    for protocol in [Tcp, Udp] {
        let targets = [
            (client, "10.77.0.254:53"),
            (client, "10.78.0.254:53"),
            (None, "127.0.0.1:53"),
            (client, "10.77.0.254:30022"),
        ];
        assert_eq!(targets.map(|(from, to)| ask(from, protocol, to).0), [2, 9, 9, 9]);
    }
    assert!(proxy.warnings()[0].starts_with("names ReservedPort: the node's port 30022/TCP"));

    // The overlay's port, here and at a peer, from the moment that its device exists.
    let peer = json!({"apiVersion": "v1", "kind": "Node", "metadata": {
        "name": "there", "annotations": {"flannel.alpha.coreos.com/public-ip": "10.77.0.1"}}});
    let spec = json!({"externalIPs": ["10.77.0.1", "10.77.0.254", "10.79.0.1"], "ports": ports(8472, 0)});
    proxy.apply(tenant("team", 3, spec).chain([peer]));
    let translated = || {
        let listing = sh("nft list map ip skiff-proxy address-services");
        ["10.77.0.1", "10.77.0.254", "10.79.0.1"].map(|ip| listing.contains(&format!("{ip} . udp . 8472")))
    };
    assert_eq!(translated(), [true; 3]);
    sh("ip link add flannel.1 up type vxlan id 1 dstport 8472");
    proxy.verify();
    assert_eq!(translated(), [false, false, true]);
}

#[test]
fn port_22_goes_to_a_load_balancer_where_sshd_does_not_need_it() {
    let (lab, mut proxy) = (Lab::start(), Proxy::start(config()));
    let mut git = service("git", 2, json!({"type": "LoadBalancer", "ports": ports(22, 0)}));
    git["status"] = json!({"loadBalancer": {"ingress": [{"ip": "10.78.0.254"}]}});
    proxy.proxier.cache.set_load_balancers([key("git")].into());
    proxy.apply(ready("git", &[2]).into_iter().chain([git]));
    let answering = || ["10.77.0.254:22", "10.78.0.254:22"].map(|to| ask(Some(&lab.client), Tcp, to).0);
    assert_eq!(answering(), [2, 2]);
    serve(9, "[::]:22".parse().unwrap());
    proxy.verify();
    assert_eq!(answering(), [9, 2]);
}

#[test]
fn pods_reach_the_api_server_of_a_host_without_its_address() {
    let lab = Lab::start();
    serve(9, "[::]:6443".parse().unwrap());
    let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": NODE}, "spec": {"podCIDRs": ["10.42.0.0/24"]}});
    let mut api = service("kubernetes", 1, json!({"ports": [{"name": "https", "port": 443}]}));
    let [mut slice, _] = ready("kubernetes", &[]);
    slice["ports"] = json!([{"name": "https", "port": 6443}]);
    slice["endpoints"] = json!([{"addresses": ["10.77.0.254"]}]);
    for object in [&mut api, &mut slice] {
        object["metadata"]["namespace"] = "default".into();
    }
    let start = |address| {
        let mut proxy =
            Proxy::start(Config { node_ips: vec![ip(address)], apiserver_port: Some(6443), ..config() });
        proxy.apply([node.clone(), api.clone()]);
        proxy
    };
    start("127.0.0.1");
    assert_eq!(ask(Some(&lab.pod), Tcp, "10.43.0.1:443").0, 9);

    let mut proxy = start("10.77.0.254");
    assert_refused(Some(&lab.pod), Tcp, "10.43.0.1:443");
    proxy.apply([slice]);
    sh("ip address del 10.77.0.254/24 dev br0");
    proxy.verify();
    assert_eq!(ask(Some(&lab.pod), Tcp, "10.43.0.1:443").0, 9);
}

#[test]
fn conntrack_gets_the_timeouts_of_k3s_unless_they_are_zero() {
    let (_network, proxy) = (isolate(), Proxy::start(config()));
    let timeouts =
        || sh("cd /proc/sys/net/netfilter; cat *_tcp_timeout_established *_tcp_timeout_close_wait | xargs");
    // The table's size is the whole machine's.
    let defaults = crate::Conntrack { max_per_core: 0, ..Options::default().conntrack };
    for settings in [defaults, crate::Conntrack::default()] {
        proxy.runtime.block_on(crate::configure_conntrack(settings));
        assert_eq!(timeouts().trim(), "86400 3600");
    }
}
