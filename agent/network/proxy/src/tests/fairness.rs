//! What one namespace's Services can do to another's.

use std::collections::BTreeMap;
use std::sync::Arc;

use proptest::prelude::*;
use serde_json::json;
use skiff_kube::ObjectKey;
use skiff_nftables::Family;

use super::lab::{Lab, ask, isolate};
use super::{Proxy, config, key, ports, put, ready, service, sh, slices, tenant};
use crate::Config;
use crate::cache::Cache;
use crate::dialect::Dialect;
use crate::items;
use crate::quota::Quota;
use crate::route::Protocol::Tcp;

#[test]
fn a_served_port_stays_with_its_service_across_a_reboot() {
    let (lab, dir) = (Lab::start(), tempfile::tempdir().unwrap());
    let shop = ObjectKey::new("shop", "shop");
    let start = || {
        let mut proxy = Proxy::start(Config { checkpoint_dir: Some(dir.path().to_owned()), ..config() });
        proxy.proxier.cache.set_load_balancers([shop.clone()].into());
        proxy
    };
    let served = || tenant("shop", 3, json!({"type": "LoadBalancer", "externalIPs": ["10.79.0.1"]}));
    let older = || {
        let spec =
            json!({"type": "NodePort", "externalIPs": ["10.79.0.1", "10.77.0.254"], "ports": ports(80, 80)});
        tenant("older", 2, spec)
    };
    let answering =
        || ["10.79.0.1:80", "10.77.0.254:80", "10.78.0.254:80"].map(|to| ask(Some(&lab.client), Tcp, to).0);
    let mut proxy = start();
    proxy.apply(served());
    let checked =
        json!({"type": "LoadBalancer", "externalTrafficPolicy": "Local", "healthCheckNodePort": 80});
    proxy.apply(older().chain(tenant("checked", 4, checked)));
    proxy.verify();
    assert_eq!(answering(), [3; 3]);
    let conflict = "older ServiceAddressConflict: 10.77.0.254:80/TCP is not served: Service shop/shop has it";
    assert!(proxy.warnings().contains(&conflict.to_owned()));

    sh("nft flush ruleset");
    let mut proxy = start();
    proxy.apply(served().chain(older()));
    assert_eq!(answering(), [3; 3]);
    proxy.proxier.cache.update_services([(shop.clone(), None)].into());
    proxy.apply([]);
    proxy.apply(served());
    assert_eq!(answering(), [2; 3]);

    // As after a power cut.
    std::fs::write(dir.path().join("service-ports-ip.json"), "").unwrap();
    start().apply(served());
    assert_eq!(answering(), [3; 3]);
}

#[test]
fn the_namespace_that_fills_the_node_loses_its_largest_service_until_there_is_room() {
    let (_network, mut proxy) = (isolate(), Proxy::start(config()));
    proxy.proxier.limit = || 860;
    let served = || {
        let listing = sh("nft list set ip skiff-proxy cluster-ips");
        (1..=3).filter(|number| listing.contains(&format!("10.43.0.{number}"))).collect::<Vec<u8>>()
    };
    let services = [service("large", 1, json!({})), service("small", 2, json!({}))];
    proxy.apply(ready("large", &Vec::from_iter(1..=100)).into_iter().chain(services));
    assert_eq!((served(), proxy.warnings()), (vec![1, 2], vec![]));
    proxy.apply(tenant("shop", 3, json!({})));
    assert_eq!(served(), [2, 3]);
    let warnings = proxy.warnings();
    assert!(warnings.len() == 1 && warnings[0].starts_with("large ServiceLimitExceeded"), "{warnings:?}");
    assert!(warnings[0].ends_with("this node's limit of 860"), "{warnings:?}");
    proxy.delete("small");
    assert_eq!(served(), [1, 3]);
}

proptest! {
    #[test]
    fn the_limit_holds_and_a_namespace_within_an_equal_share_loses_nothing(
        changes in prop::collection::vec((0..4u8, 0..6u8, 0..200usize), 1..60),
    ) {
        let (mut quota, mut demands) = (Quota::default(), BTreeMap::new());
        for (namespace, name, entries) in changes {
            let key = ObjectKey { namespace: namespace.to_string(), name: name.to_string() };
            quota.set(&key, entries, 0);
            quota.balance(1000);
            demands.insert(key, entries);
            let sum = |counts: &dyn Fn(&ObjectKey) -> bool| -> usize {
                demands.iter().filter(|(key, _)| counts(key)).map(|(_, entries)| entries).sum()
            };
            assert!(sum(&|key| quota.excess(key).is_none()) <= 1000);
            for denied in demands.keys().filter(|key| quota.excess(key).is_some()) {
                assert!(sum(&|_| true) > 1000 && sum(&|key| key.namespace == denied.namespace) > 250);
            }
        }
    }
}

#[test]
fn no_shape_of_service_makes_much_more_work_than_it_counts_for() {
    let addresses = |count| Vec::from_iter((0..count).map(|n| format!("198.18.{}.{}", n / 256, n % 256)));
    for (port_count, ips, is_ready) in [(3_000, 0, true), (1, 3_000, true), (1, 3_000, false), (40, 40, true)]
    {
        let ports = Vec::from_iter((1..=port_count).map(|n| json!({"name": format!("p{n}"), "port": n})));
        let endpoints = (1..=250).map(|n| (n, json!({"conditions": {"ready": is_ready || n == 1}})));
        let [mut slice, _] = slices("web", &Vec::from_iter(endpoints));
        slice["ports"] = json!(ports);
        let spec = json!({"clusterIPs": ["10.43.0.1"], "ports": ports, "externalIPs": addresses(ips)});
        let mut cache = Cache::new(Arc::new(config()));
        put(&mut cache, [slice, service("web", 1, spec)]);
        let web = key("web");
        let (plan, demand) = (cache.plan(cache.service(&web).unwrap(), &web, Family::V4), cache.demand(&web));
        let items = plan
            .routes
            .iter()
            .map(|(at, route)| items::of_route(Family::V4, Dialect::Maps, *at, route).len());
        assert!(items.sum::<usize>() <= 2 * demand, "{port_count} ports at {ips} addresses");
        assert!(plan.routes.values().all(|route| route.backends.serving.len() * port_count <= demand));
    }
}
