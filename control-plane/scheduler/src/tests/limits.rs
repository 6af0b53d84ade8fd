//! Pods with very long lists.

use super::*;

fn anti_affinity(terms: usize, namespaces: usize) -> Value {
    let term = json!({ "topologyKey": HOSTNAME, "labelSelector": {}, "namespaces": vec!["a"; namespaces] });
    let terms = json!({ "requiredDuringSchedulingIgnoredDuringExecution": vec![term; terms] });
    json!({ "affinity": { "podAntiAffinity": terms } })
}

#[test]
fn each_limit_is_named_from_one_beyond_it() {
    let check = |limit: usize, name: &str, spec: &dyn Fn(usize) -> Value| {
        assert_eq!(pod("p", "0", spec(limit)).exceeded, None);
        let message = pod("p", "0", spec(limit + 1)).exceeded.unwrap().to_string();
        assert!(message.contains(&format!("{limit} {name}")), "{message}");
    };
    check(100, "pod affinity terms", &|count| anti_affinity(count, 1));
    check(1000, "requirements", &|count| anti_affinity(1, count));
    check(1000, "tolerations", &|count| json!({ "tolerations": vec![json!({}); count] }));
    let claim = json!({ "persistentVolumeClaim": { "claimName": "c" } });
    check(512, "persistent", &|count| json!({ "volumes": vec![&claim; count] }));
    check(100, "resource names", &|count| {
        let requests: Value = (0..count).map(|number| (format!("a.io/{number}"), "1")).collect();
        json!({ "containers": [{ "resources": { "requests": requests } }] })
    });
    check(10_000, "terms", &|count| {
        let terms = json!({ "nodeSelectorTerms": vec![json!({}); count] });
        json!({ "affinity": { "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": terms } } })
    });
}

#[test]
fn a_bound_pod_beyond_a_limit_holds_its_resources_and_repels_nothing() {
    let mut cache = Cache::default();
    add_node(&mut cache, "n", "a", json!({}));
    cache.add_pod(pod("large", "3", anti_affinity(101, 1)), "n");
    assert_eq!(reasons(&mut cache, &pod("two", "2", json!({}))), ["Insufficient cpu"]);
    assert_eq!(schedule(&mut cache, &pod("one", "1", json!({}))).unwrap(), "n");
}

#[test]
fn host_ports_conflict_by_number_protocol_and_address() {
    let with = |name, ports: &[(i32, &str, &str)]| {
        let port = |(port, protocol, ip): &(i32, &str, &str)| json!({ "containerPort": 1, "hostPort": port, "protocol": protocol, "hostIP": ip });
        pod(name, "0", json!({ "containers": [{ "ports": ports.iter().map(port).collect::<Value>() }] }))
    };
    for (port, fits) in [
        ((80, "TCP", "10.0.0.2"), false),
        ((80, "TCP", "10.0.0.3"), true),
        ((80, "TCP", "0.0.0.0"), false),
        ((80, "UDP", ""), true),
        ((81, "UDP", "10.0.0.3"), false),
    ] {
        let mut cache = Cache::default();
        add_node(&mut cache, "n", "a", json!({}));
        cache.add_pod(with("old", &[(80, "TCP", "10.0.0.1"), (80, "TCP", "10.0.0.2"), (81, "UDP", "")]), "n");
        assert_eq!(schedule(&mut cache, &with("new", &[port])).is_ok(), fits, "{port:?}");
    }
}
