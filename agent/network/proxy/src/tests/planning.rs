//! Which routes and endpoints a Service gets.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use serde_json::{Value, json};
use skiff_nftables::Family;

use super::{NODE, config, key, ports, put, ready, service, slices};
use crate::cache::Cache;
use crate::problem::Problem;
use crate::service::Plan;

fn node(name: &str, address: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": name, "labels": {"topology.kubernetes.io/zone": "east"}},
        "status": {"addresses": [{"type": "InternalIP", "address": address}]},
    })
}

/// The IPv4 plan of the Service `web`.
fn plan(objects: impl IntoIterator<Item = Value>) -> Plan {
    let mut cache = Cache::new(Arc::new(config()));
    put(&mut cache, [node(NODE, "10.77.0.254"), node("there", "10.77.0.2")].into_iter().chain(objects));
    cache.plan(cache.service(&key("web")).unwrap(), &key("web"), Family::V4)
}

/// The endpoints of the policies Cluster and Local.
fn chosen(endpoints: &[(u8, Value)]) -> [Vec<u8>; 2] {
    let plan = plan(slices("web", endpoints).into_iter().chain([service("web", 1, json!({}))]));
    let backends = &plan.routes.values().next().unwrap().backends;
    let number = |endpoint: &SocketAddr| match endpoint.ip() {
        IpAddr::V4(ip) => ip.octets()[3],
        IpAddr::V6(ip) => panic!("{ip} is of another family"),
    };
    [&backends.cluster, &backends.local].map(|endpoints| endpoints.iter().map(number).collect())
}

#[test]
fn terminating_endpoints_serve_only_where_none_is_ready() {
    let endpoint = |node: &str, ready: bool, serving: bool, terminating: bool| json!({"nodeName": node, "conditions": {"ready": ready, "serving": serving, "terminating": terminating}});
    let (draining, dead) = ((2, endpoint(NODE, false, true, true)), (3, endpoint(NODE, false, false, true)));
    let (starting, remote) =
        ((4, endpoint(NODE, false, false, false)), (5, endpoint("there", true, true, false)));
    assert_eq!(chosen(&[draining.clone(), dead.clone(), starting.clone(), remote]), [vec![5], vec![2]]);
    assert_eq!(chosen(&[draining.clone(), dead.clone(), starting.clone()]), [vec![2], vec![2]]);
    assert_eq!(chosen(&[draining, (6, json!({}))]), [vec![6], vec![6]]);
    assert_eq!(chosen(&[dead.clone(), starting]), [Vec::<u8>::new(), vec![]]);
    assert_eq!(chosen(&[(3, json!({})), dead]), [vec![3], vec![3]]);
}

#[test]
fn hints_count_if_every_ready_endpoint_has_them_and_one_is_for_us() {
    let hinted = |zone: &str, node: Option<&str>| {
        let nodes: Vec<_> = node.iter().map(|name| json!({"name": name})).collect();
        json!({"nodeName": "there", "hints": {"forZones": [{"name": zone}], "forNodes": nodes}})
    };
    let cluster = |hints: [Value; 3]| chosen(&(2..).zip(hints).collect::<Vec<_>>())[0].clone();
    let (ours, theirs) = (Some(NODE), Some("there"));
    assert_eq!(cluster([hinted("east", ours), hinted("east", theirs), hinted("west", theirs)]), [2]);
    assert_eq!(cluster([hinted("east", theirs), hinted("east", theirs), hinted("west", theirs)]), [2, 3]);
    assert_eq!(cluster([hinted("east", ours), hinted("east", None), hinted("west", theirs)]), [2, 3]);
    assert_eq!(cluster([hinted("east", None), json!({}), hinted("west", None)]), [2, 3, 4]);
    assert_eq!(cluster([hinted("west", None), hinted("west", None), hinted("west", None)]), [2, 3, 4]);
}

#[test]
fn ports_are_matched_by_name_in_each_slice() {
    let ([first, _], [mut second, _]) = (ready("web", &[2]), ready("web", &[3]));
    second["metadata"]["name"] = "second".into();
    second["ports"] = json!([{"name": "other", "port": 1}, {"name": "tcp", "port": 9090}]);
    let plan = plan([first, second, service("web", 1, json!({}))]);
    let found: Vec<_> = plan.routes.values().map(|route| format!("{:?}", route.backends.cluster)).collect();
    assert_eq!(found, ["[10.42.0.2:8080, 10.42.0.3:9090]", "[10.42.0.2:8080]"]);
}

#[test]
fn a_slice_that_gets_the_headless_label_is_no_longer_served() {
    let [before, _] = ready("web", &[2]);
    let mut after = before.clone();
    after["metadata"]["labels"]["service.kubernetes.io/headless"] = "".into();
    let plan = plan([service("web", 1, json!({})), before, after]);
    let counts: Vec<_> = plan.routes.values().map(|route| route.backends.cluster.len()).collect();
    assert_eq!(counts, [0, 0]);
}

#[test]
fn headless_and_external_name_services_and_those_of_other_proxies_are_skipped() {
    let mut foreign = service("web", 1, json!({}));
    foreign["metadata"]["labels"] = json!({"service.kubernetes.io/service-proxy-name": "other"});
    let specs = [json!({"clusterIPs": ["None"]}), json!({"type": "ExternalName"})];
    for skipped in specs.map(|spec| service("web", 1, spec)).into_iter().chain([foreign]) {
        let plan = plan([skipped]);
        assert!(plan.routes.is_empty() && plan.problems.is_empty(), "{plan:?}");
    }
}

#[test]
fn reserved_ports_are_kept_on_every_nodes_address() {
    let plan = plan([service(
        "web",
        1,
        json!({"externalIPs": ["10.77.0.2", "192.0.2.1"], "ports": ports(22, 6443)}),
    )]);
    let reserved: Vec<_> = plan.problems.iter().map(Problem::to_string).collect();
    let message = |at| format!("{at} is not served: the node needs that port itself");
    assert_eq!(reserved, ["the node's port 6443/TCP", "10.77.0.2:22/TCP"].map(message));
    assert_eq!(plan.routes.len(), 6);
}

#[test]
fn a_service_over_a_limit_is_served_in_part() {
    let many: Vec<_> = (0..2_000).map(|n| format!("198.18.{}.{}", n / 256, n % 256)).collect();
    let endpoints = ready("web", &(2..100).collect::<Vec<_>>());
    let wide = plan(endpoints.into_iter().chain([service("web", 1, json!({"externalIPs": many}))]));
    assert_eq!(wide.problems, [Problem::Limit { what: "endpoints for each port", limit: 14 }].into());
    assert!(
        wide.routes.len() == 4_002 && wide.routes.values().all(|route| route.backends.cluster.len() == 14)
    );

    let ports: Vec<_> = (1..=11).map(|port| json!({"name": format!("p{port}"), "port": port})).collect();
    let wider = plan([service("web", 1, json!({"externalIPs": many, "ports": ports}))]);
    assert_eq!(wider.problems, [Problem::Limit { what: "addresses and ports", limit: 20_000 }].into());
    assert_eq!(wider.routes.len(), 20_000);
}
