//! What the kernel holds after changes, restarts, flushes and refusals.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use serde_json::{Value, json};
use skiff_nftables::command;
use skiff_test_support::wait::{Poll, expect_contains};

use super::lab::isolate;
use super::{Proxy, config, key, ports, put, ready, service, sh, slices};

/// The kernel's ruleset, without the order of sets, chains and elements.
fn ruleset() -> BTreeSet<String> {
    let listing = sh("nft list ruleset");
    let mut blocks = BTreeSet::new();
    for table in listing.split("table ").skip(1) {
        let (name, body) = table.split_once('\n').unwrap();
        for block in body.split("\n\t}\n") {
            let (head, elements) = block.split_once("elements = {").unwrap_or((block, ""));
            let elements: BTreeSet<_> = elements.trim_end_matches('}').split(',').map(str::trim).collect();
            blocks.insert(format!("{name} {} {elements:?}", head.trim()));
        }
    }
    blocks
}

#[track_caller]
fn assert_same(found: &BTreeSet<String>, expected: &BTreeSet<String>, what: &str) {
    let (extra, missing): (Vec<_>, Vec<_>) =
        (found.difference(expected).collect(), expected.difference(found).collect());
    assert!(extra.is_empty() && missing.is_empty(), "{what}: extra {extra:#?}, missing {missing:#?}");
}

#[derive(Clone, Debug)]
enum Change {
    Put(Vec<Value>),
    Delete(&'static str),
    LoadBalancers(Vec<&'static str>),
}

/// Few names, addresses and ports, so that Services often collide.
fn change() -> impl Strategy<Value = Change> {
    const NAMES: [&str; 3] = ["a", "b", "c"];
    let policy = || select(vec!["Cluster", "Local"]);
    let vips = || subsequence(vec!["192.0.2.1", "10.77.0.254", "10.43.0.1", "2001:db8::1"], 0..=2);
    let ranges = subsequence(vec!["10.0.0.0/8", "10.1.0.0/16", "fd00::/8"], 0..=2);
    let numbers = (select(vec![80, 22, 30080]), select(vec![0, 30080, 30081]), any::<bool>());
    let affinity = (select(vec!["None", "ClientIP"]), 60..62u32);
    let fields =
        (select(&NAMES[..]), 1..4u8, numbers, (policy(), policy()), (vips(), vips(), ranges), affinity);
    let services =
        fields.prop_map(|(name, number, numbers, policies, (external, ingress, ranges), affinity)| {
            let mut ports = ports(numbers.0, numbers.1);
            ports[0]["protocol"] = if numbers.2 { "TCP" } else { "SCTP" }.into();
            let spec = json!({
                "type": "LoadBalancer",
                "ports": ports,
                "internalTrafficPolicy": policies.0,
                "externalTrafficPolicy": policies.1,
                "externalIPs": external,
                "loadBalancerSourceRanges": ranges,
                "sessionAffinity": affinity.0,
                "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": affinity.1}},
            });
            let mut service = service(name, number, spec);
            let ingress: Vec<_> = ingress.iter().map(|ip| json!({"ip": ip})).collect();
            service["status"] = json!({"loadBalancer": {"ingress": ingress}});
            Change::Put(vec![service])
        });
    let endpoint =
        (2..6u8, select(vec!["here", "there"]), any::<(bool, bool)>()).prop_map(|(number, node, state)| {
            (number, json!({"nodeName": node, "conditions": {"ready": state.0, "terminating": state.1}}))
        });
    let endpoints = (select(&NAMES[..]), select(&NAMES[..]), prop::collection::vec(endpoint, 0..5));
    let endpoints = endpoints.prop_map(|(name, owner, endpoints)| {
        let mut slices = slices(name, &endpoints);
        slices[1]["metadata"]["labels"]["kubernetes.io/service-name"] = owner.into();
        for slice in &mut slices {
            slice["ports"]
                .as_array_mut()
                .unwrap()
                .push(json!({"name": "tcp", "protocol": "SCTP", "port": 9}));
        }
        Change::Put(slices.to_vec())
    });
    prop_oneof![
        4 => services,
        4 => endpoints,
        1 => select(&NAMES[..]).prop_map(Change::Delete),
        1 => subsequence(&NAMES[..], 0..=3).prop_map(Change::LoadBalancers),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, max_shrink_iters: 64, ..ProptestConfig::default() })]

    #[test]
    fn changes_and_restarts_give_the_ruleset_of_a_full_sync(
        batches in prop::collection::vec(prop::collection::vec(change(), 1..4), 4..12),
        earlier in prop::collection::vec(change(), 8),
    ) {
        let _network = isolate();
        let (mut objects, mut load_balancers) = (BTreeMap::new(), BTreeSet::new());
        let dir = tempfile::tempdir().unwrap();
        let remembering = || crate::Config { checkpoint_dir: Some(dir.path().to_owned()), ..config() };
        let mut proxy = Proxy::start(remembering());
        proxy.apply([]);
        for batch in batches {
            for change in batch {
                apply(&mut proxy, &change);
                match change {
                    Change::Put(new) => objects.extend(new.into_iter().map(|it| (it["metadata"]["name"].to_string(), it))),
                    Change::Delete(name) => drop(objects.remove(&json!(name).to_string())),
                    Change::LoadBalancers(names) => load_balancers = names.into_iter().map(key).collect(),
                }
            }
            proxy.apply([]);
        }
        proxy.verify();
        assert_eq!(proxy.full_syncs(), 2, "an update failed, or an intact table was taken for damaged");
        assert!(!proxy.warnings().concat().contains("nft refuses"));
        let incremental = ruleset();

        let full_sync = || {
            let mut proxy = Proxy::start(remembering());
            proxy.proxier.cache.set_load_balancers(load_balancers.clone());
            proxy.apply(objects.values().cloned());
            proxy.verify();
            ruleset()
        };
        sh("nft flush ruleset");
        assert_same(&incremental, &full_sync(), "after changes");

        let mut proxy = Proxy::start(config());
        earlier.iter().for_each(|change| apply(&mut proxy, change));
        proxy.apply([]);
        let handles = || sh("nft -a list ruleset | grep ^table");
        let tables = handles();
        assert_same(&full_sync(), &incremental, "after a restart");
        assert_eq!(handles(), tables, "a restart deleted a table");
    }
}

fn apply(proxy: &mut Proxy, change: &Change) {
    let cache = &mut proxy.proxier.cache;
    match change {
        Change::Put(objects) => put(cache, objects.clone()),
        Change::Delete(name) => cache.update_services([(key(name), None)].into()),
        Change::LoadBalancers(names) => cache.set_load_balancers(names.iter().copied().map(key).collect()),
    }
}

#[test]
fn any_flush_is_repaired_and_other_tables_cause_no_sync() {
    let (_network, mut proxy) = (isolate(), Proxy::start(config()));
    proxy.apply(ready("web", &[2, 3]).into_iter().chain([service("web", 1, json!({}))]));
    let expected = ruleset();
    sh("nft add table ip other; nft delete table ip other");
    proxy.verify();
    assert_eq!(proxy.full_syncs(), 2);
    for damage in [
        "nft flush ruleset",
        "nft delete table ip6 skiff-proxy",
        "nft flush table ip skiff-proxy",
        "nft flush chain ip skiff-proxy dnat-output",
        "nft flush map ip skiff-proxy address-udp-endpoints",
        "nft add table ip skiff-proxy '{ flags dormant; }'",
        "nft delete table ip skiff-proxy; nft add table ip skiff-proxy
         nft add set ip skiff-proxy hairpins '{ type mark; }'",
    ] {
        sh(damage);
        proxy.verify();
        assert_same(&ruleset(), &expected, damage);
    }
    proxy.runtime.block_on(crate::cleanup());
    assert_eq!(sh("nft list tables"), "");
}

#[test]
fn no_text_of_an_object_reaches_nft() {
    let (_network, mut proxy) = (isolate(), Proxy::start(config()));
    let hostile = "x\" }\nadd table ip injected\n#";
    let ip = format!("192.0.2.1 {hostile}");
    let spec = json!({
        "type": "LoadBalancer",
        "sessionAffinity": "ClientIP",
        "ports": [{"name": hostile, "port": 80, "nodePort": 70000}, {"port": 81, "protocol": hostile}],
        "externalIPs": [ip, "127.0.0.1", "192.0.2.2"],
        "loadBalancerSourceRanges": [format!("10.0.0.0/8 {hostile}")],
    });
    let mut web = service(hostile, 1, spec);
    web["status"] = json!({"loadBalancer": {"ingress": [{"ip": ip}, {"ip": "fe80::1%eth0"}]}});
    let mut slices = slices(hostile, &[(2, json!({"nodeName": hostile})), (3, json!({"addresses": [ip]}))]);
    slices[0]["ports"] = json!([{"name": hostile, "port": 8080}]);
    proxy.apply(slices.into_iter().chain([web]));

    let listing = sh("nft list ruleset");
    assert!(!listing.contains("injected") && !listing.contains("192.0.2.1"), "{listing}");
    assert!(listing.contains("192.0.2.2 . 80 . 0 : 10.42.0.2 . 8080"), "{listing}");
    let warnings = proxy.warnings().join("\n");
    for part in ["external IP", "127.0.0.1 is", "ingress IP", "source range", "nodePort", "endpoint address"]
    {
        assert!(warnings.contains(&format!("InvalidServiceValue: {part}")), "{part}: {warnings}");
    }
}

#[test]
fn the_oldest_service_gets_a_free_address_and_none_gets_a_cluster_ip() {
    let (_network, mut proxy) = (isolate(), Proxy::start(config()));
    let claim = |name, number, ips: &[&str]| {
        let spec = json!({"externalIPs": ips, "ports": [{"name": "tcp", "port": 80}]});
        ready(name, &[number]).into_iter().chain([service(name, number, spec)])
    };
    let serves =
        |ip: &str, number: u8| sh("nft list ruleset").contains(&format!("{ip} . 80 . 0 : 10.42.0.{number} "));
    proxy.apply(claim("young", 3, &["192.0.2.1"]).chain(claim("old", 2, &["192.0.2.1", "10.43.0.3"])));
    let expected = [
        "old ServiceAddressConflict: 10.43.0.3:80/TCP is not served: Service ns/young has it",
        "young ServiceAddressConflict: 192.0.2.1:80/TCP is not served: Service ns/old has it",
    ];
    assert_eq!(proxy.warnings(), expected);
    assert!(serves("192.0.2.1", 2) && serves("10.43.0.3", 3));
    proxy.apply(ready("young", &[4]));
    proxy.delete("old");
    assert!(serves("192.0.2.1", 4));
    assert!(proxy.warnings().is_empty());
}

/// An nft that does not know a word, as an old one may not know a statement.
pub(super) fn picky_nft(dir: &Path, word: &str) -> PathBuf {
    let (picky, nft) = (dir.join("nft"), command::find("nft").unwrap());
    let script = format!("sed s/{word}/==/ | {} \"$@\"", nft.display());
    // A file that this process had open for writing could be busy in a child that another test has forked.
    sh(&format!("printf '#!/bin/sh\\n%s\\n' '{script}' > {0}; chmod +x {0}", picky.display()));
    picky
}

#[test]
fn a_family_that_fails_is_reported_once_holds_up_no_other_and_recovers() {
    let (_network, dir) = (isolate(), tempfile::tempdir().unwrap());
    let mut proxy = Proxy::with_nft(config(), &picky_nft(dir.path(), "ipv6_addr"));
    assert!(proxy.runtime.block_on(proxy.proxier.sync()).is_err());
    proxy.apply([service("web", 1, json!({}))]);
    let listing = sh("nft list ruleset");
    assert!(listing.contains("10.43.0.1 . tcp . 80") && !listing.contains("fd43::1"), "{listing}");
    picky_nft(dir.path(), "nothing");
    let mut is_first = true;
    Poll::new(Duration::from_secs(120), Duration::from_millis(100)).until_steady("it is tried again", || {
        if !std::mem::take(&mut is_first) {
            proxy.verify();
        }
        expect_contains(&sh("nft list ruleset"), "fd43::1 . tcp . 80")
    });
    assert!(proxy.warnings().is_empty());
}

#[test]
fn a_service_that_nft_refuses_holds_up_no_other() {
    let _network = isolate();
    let dir = tempfile::tempdir().unwrap();
    let picky = picky_nft(dir.path(), "192.0.2.66");
    let mut proxy = Proxy::with_nft(config(), &picky);
    let refused = |name, number| {
        service(name, number, json!({"externalIPs": ["192.0.2.66"], "ports": ports(number.into(), 0)}))
    };
    let served = || {
        let listing = sh("nft list set ip skiff-proxy cluster-ips");
        (1..=9).filter(|number| listing.contains(&format!("10.43.0.{number}"))).collect::<Vec<u8>>()
    };

    proxy.apply([service("a", 1, json!({})), refused("b", 2), service("c", 3, json!({})), refused("d", 4)]);
    assert_eq!(served(), [1, 3]);
    proxy.apply([refused("e", 5), service("f", 6, json!({})), service("b", 2, json!({}))]);
    assert_eq!((served(), proxy.full_syncs()), (vec![1, 2, 3, 6], 2));
    let warnings: BTreeSet<_> = proxy.warnings().iter().map(|text| text[..24].to_owned()).collect();
    assert_eq!(warnings, ["b", "d", "e"].map(|name| format!("{name} FailedToProgramService")).into());
}
