use RecordType::{A, AAAA, CNAME, MX, NS, SOA, SRV, TXT};

use super::*;
use crate::snapshot;

/// With the headless Service `db`: `db-0` in both families, one endpoint without hostname, and one not ready.
fn with_headless() -> Dns {
    let dns = Dns::new();
    dns.service("db", json!({"clusterIPs": ["None"]}));
    let endpoints = json!([
        {"addresses": ["10.42.0.1"], "hostname": "db-0"},
        {"addresses": ["10.42.0.2"], "conditions": {"ready": true}},
        {"addresses": ["10.42.0.3"], "hostname": "db-2", "conditions": {"ready": false}},
    ]);
    dns.slice("db-4", "db", endpoints);
    dns.slice("db-6", "db", json!([{"addresses": ["fd42::1"], "hostname": "db-0"}]));
    dns
}

#[tokio::test]
async fn a_service_has_addresses_srv_and_ptr_records() {
    let dns = Dns::new();
    dns.expect(&[
        ("web.shop.svc.cluster.local", A, "10.43.0.7"),
        ("web.shop.svc.cluster.local", AAAA, "fd43::7"),
        ("web.shop.svc.cluster.local", MX, "NODATA"),
        ("_http._tcp.web.shop.svc.cluster.local", SRV, "0 100 80 web.shop.svc.cluster.local."),
        ("_quic._udp.web.shop.svc.cluster.local", SRV, "0 100 443 web.shop.svc.cluster.local."),
        ("_quic._tcp.web.shop.svc.cluster.local", SRV, "NXDOMAIN"),
        (
            "web.shop.svc.cluster.local",
            SRV,
            "0 50 443 web.shop.svc.cluster.local., 0 50 80 web.shop.svc.cluster.local.",
        ),
        ("other.shop.svc.cluster.local", A, "NXDOMAIN"),
        ("x.web.shop.svc.cluster.local", A, "NXDOMAIN"),
        ("example.com.cluster.local", A, "NXDOMAIN"),
    ])
    .await;
    assert_eq!(dns.response("_http._tcp.web.shop.svc.cluster.local", SRV).await.additionals.len(), 2);
    assert_eq!(dns.reverse("10.43.0.7").await, "web.shop.svc.cluster.local.");
    assert_eq!(dns.reverse("fd43::7").await, "web.shop.svc.cluster.local.");
    assert_eq!(dns.reverse("10.43.0.8").await, "NXDOMAIN");
}

#[tokio::test]
async fn a_headless_service_has_its_ready_endpoints() {
    let dns = with_headless();
    let both = "0 50 7000 10-42-0-2.db.shop.svc.cluster.local., 0 50 7000 db-0.db.shop.svc.cluster.local.";
    dns.expect(&[
        ("db.shop.svc.cluster.local", A, "10.42.0.1, 10.42.0.2"),
        ("db.shop.svc.cluster.local", AAAA, "fd42::1"),
        ("db-0.db.shop.svc.cluster.local", A, "10.42.0.1"),
        ("db-0.db.shop.svc.cluster.local", AAAA, "fd42::1"),
        ("10-42-0-2.db.shop.svc.cluster.local", A, "10.42.0.2"),
        ("10-42-0-2.db.shop.svc.cluster.local", AAAA, "NODATA"),
        ("db-2.db.shop.svc.cluster.local", A, "NXDOMAIN"),
        ("_peer._tcp.db.shop.svc.cluster.local", SRV, both),
        ("db.shop.svc.cluster.local", SRV, both),
    ])
    .await;
    assert_eq!(dns.reverse("fd42::1").await, "db-0.db.shop.svc.cluster.local.");
    assert_eq!(dns.reverse("10.42.0.2").await, "10-42-0-2.db.shop.svc.cluster.local.");
    assert_eq!(dns.reverse("10.42.0.3").await, "NXDOMAIN");

    dns.service("db", json!({"clusterIP": "None", "publishNotReadyAddresses": true}));
    assert_eq!(dns.ask("db-2.db.shop.svc.cluster.local", A).await, "10.42.0.3");
}

#[tokio::test]
async fn records_follow_each_change() {
    let dns = with_headless();
    // On its way to another slice, an endpoint is in both.
    let moved = json!([{"addresses": ["10.42.0.1"], "hostname": "db-0"}]);
    assert!(dns.slice("db-new", "db", moved.clone()));
    assert!(!dns.slice("db-new", "db", moved.clone()));
    assert_eq!(dns.ask("db-0.db.shop.svc.cluster.local", A).await, "10.42.0.1");
    assert!(dns.slice("db-4", "db", Value::Null));
    assert_eq!(dns.reverse("10.42.0.1").await, "db-0.db.shop.svc.cluster.local.");
    assert_eq!(dns.reverse("10.42.0.2").await, "NXDOMAIN");

    assert!(dns.slice("db-new", "web", moved));
    assert_eq!(dns.reverse("10.42.0.1").await, "db-0.web.shop.svc.cluster.local.");
    assert_eq!(dns.ask("db.shop.svc.cluster.local", A).await, "NODATA");
    dns.slice("db-6", "db", Value::Null);
    assert_eq!(dns.ask("db.shop.svc.cluster.local", A).await, "NXDOMAIN");

    assert!(dns.service("web", Value::Null) && dns.service("db", Value::Null));
    assert_eq!(dns.reverse("10.43.0.7").await, "NXDOMAIN");
    assert_eq!(dns.reverse("10.42.0.1").await, "NXDOMAIN");
    assert_eq!(dns.ask("shop.svc.cluster.local", A).await, "NXDOMAIN");
}

#[tokio::test]
async fn pods_nodes_and_the_zone_itself_have_names() {
    let dns = Dns::new();
    assert!(dns.node("edge-1", "10.77.0.1") && !dns.node("edge-1", "10.77.0.1"));
    dns.expect(&[
        ("10-42-1-5.shop.pod.cluster.local", A, "10.42.1.5"),
        ("fd42--5.shop.pod.cluster.local", AAAA, "fd42::5"),
        ("fd42--5.shop.pod.cluster.local", A, "NODATA"),
        ("10-42-1-256.shop.pod.cluster.local", A, "NXDOMAIN"),
        ("EDGE-1", A, "10.77.0.1"),
        ("edge-1", AAAA, "NODATA"),
        ("dns-version.cluster.local", TXT, "1.1.0"),
        ("cluster.local", NS, "ns.dns.cluster.local."),
        ("cluster.local", SOA, "ns.dns.cluster.local. hostmaster.cluster.local. 1 7200 1800 86400 5"),
        ("ns.dns.cluster.local", A, "10.43.0.10"),
    ])
    .await;
    assert_eq!(dns.reverse("10.77.0.1").await, "edge-1.");
}

#[tokio::test]
async fn empty_non_terminals_exist_and_negative_answers_have_the_soa() {
    let dns = Dns::new();
    let empty = ["", "svc.", "pod.", "dns.", "shop.svc.", "shop.pod.", "_tcp.web.shop.svc."]
        .map(|name| (name, "NODATA"));
    for (name, expected) in
        empty.into_iter().chain([("none.svc.", "NXDOMAIN"), ("_sctp.web.shop.svc.", "NXDOMAIN")])
    {
        let response = dns.response(&format!("{name}cluster.local"), A).await;
        assert_eq!(summary(&response), expected, "{name}");
        assert!(response.metadata.authoritative && response.metadata.recursion_available);
        let [soa] = &response.authorities[..] else { panic!("{response}") };
        assert_eq!((soa.name.to_ascii(), soa.record_type()), ("cluster.local.".to_owned(), SOA));
    }
}

#[tokio::test]
async fn letter_case_is_ignored_and_echoed_and_a_dot_in_a_label_separates_nothing() {
    let dns = Dns::new();
    let response = dns.response("wEB.Shop.SVC.cluster.LOCAL", A).await;
    assert_eq!(summary(&response), "10.43.0.7");
    assert_eq!(response.queries[0].name.to_ascii(), "wEB.Shop.SVC.cluster.LOCAL.");
    assert_eq!(response.answers[0].name.to_ascii(), "wEB.Shop.SVC.cluster.LOCAL.");

    let mut dotted = query("x", A);
    dotted.queries[0].name =
        Name::from_labels(["web.shop", "svc", "cluster", "local"].map(str::as_bytes)).unwrap();
    assert_eq!(summary(&dns.send(&dotted, Transport::Udp).await), "NXDOMAIN");
}

#[tokio::test]
async fn an_external_name_is_followed() {
    let upstream = Mock::answering("192.0.2.1").await;
    let dns = Dns::forwarding_to(&[upstream.address]);
    let aliases = [
        ("out", "example.test."),
        ("in", "web.shop.svc.cluster.local"),
        ("twice", "out.shop.svc.cluster.local"),
        ("dangling", "none.shop.svc.cluster.local"),
        ("circle", "circle.shop.svc.cluster.local"),
        ("literal", "192.0.2.8"),
    ];
    for (name, target) in aliases {
        dns.service(name, json!({"type": "ExternalName", "externalName": target}));
    }
    dns.expect(&[
        ("out.shop.svc.cluster.local", CNAME, "example.test."),
        ("out.shop.svc.cluster.local", A, "192.0.2.1, example.test."),
        ("in.shop.svc.cluster.local", AAAA, "fd43::7, web.shop.svc.cluster.local."),
        ("dangling.shop.svc.cluster.local", A, "NXDOMAIN"),
        ("circle.shop.svc.cluster.local", A, "SERVFAIL"),
        ("literal.shop.svc.cluster.local", A, "192.0.2.8"),
    ])
    .await;
    let chain = dns.response("twice.shop.svc.cluster.local", A).await.answers;
    let owners: Vec<_> = chain.iter().map(|record| record.name.to_ascii()).collect();
    assert_eq!(owners, ["twice.shop.svc.cluster.local.", "out.shop.svc.cluster.local.", "example.test."]);
}

#[tokio::test]
async fn a_long_answer_is_truncated_to_what_the_client_takes() {
    let dns = Dns::new();
    dns.service("big", json!({"clusterIP": "None"}));
    let endpoint = |n: u32| json!({"addresses": [format!("10.42.{}.{}", n / 250, n % 250)]});
    dns.slice("big", "big", (0..3000).map(endpoint).collect());
    let plain = query("big.shop.svc.cluster.local", A);
    for (query, limit) in
        [(plain.clone(), 512), (with_edns(plain.clone(), 800), 800), (with_edns(plain.clone(), 9000), 1232)]
    {
        let packet = dns.respond(&query.to_vec().unwrap(), Transport::Udp).await.unwrap();
        assert!((limit - 15..=limit).contains(&packet.len()), "{} of {limit}", packet.len());
        let response = Message::from_vec(&packet).unwrap();
        assert!(response.metadata.truncation);
        assert_eq!(response.edns.is_some(), query.edns.is_some());
    }
    let (whole, again) = (dns.send(&plain, Transport::Tcp).await, dns.send(&plain, Transport::Tcp).await);
    assert_eq!((whole.answers.len(), whole.metadata.truncation), (3000, false));
    assert_ne!(whole.answers, again.answers, "the order is random");
    assert!(dns.response("big.shop.svc.cluster.local", SRV).await.metadata.truncation);

    // The SRV records fit, and not all of their addresses.
    dns.slice("big", "big", (0..7).map(endpoint).collect());
    let response = dns.send(&query("big.shop.svc.cluster.local", SRV), Transport::Udp).await;
    assert_eq!((response.answers.len(), response.metadata.truncation), (7, false));
    assert!(response.additionals.len() < 7);
}

#[tokio::test]
async fn no_name_is_denied_before_the_lists_are_whole() {
    let upstream = Mock::start(|query, _| match query.queries[0].name.num_labels() {
        1 => vec![failure(query, ResponseCode::NXDomain)],
        _ => vec![reply(query, 60, ip("192.0.2.1"))],
    });
    let upstream = upstream.await;
    let dns = Dns(Arc::new(Resolver::new(config()).unwrap()));
    dns.0.state.write().resolvers = [upstream.address].into();
    for (lists, missing) in [(Lists::Awaited, "SERVFAIL"), (Lists::Whole, "NXDOMAIN")] {
        dns.0.state.write().lists = lists;
        dns.expect(&[
            ("web.shop.svc.cluster.local", A, missing),
            ("edge-1", A, missing),
            ("a.test", A, "192.0.2.1"),
        ])
        .await;
        assert_eq!(dns.reverse("10.43.0.7").await, missing);
    }
}

#[tokio::test]
async fn a_saved_copy_answers_after_a_restart_and_a_damaged_one_is_ignored() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("etc/dns.json");
    let before = with_headless();
    before.configure(&[("hosts", "192.0.2.5 nas.test")]);
    before.corefile(&[("a.override", "rewrite name disk.test nas.test")]);
    let bytes = snapshot::encode(&before.0.state.read()).unwrap();
    let restart = async |bytes: &[u8]| {
        snapshot::write(&path, bytes).unwrap();
        let dns = Dns(Arc::new(Resolver::new(Config { snapshot: Some(path.clone()), ..config() }).unwrap()));
        sync::restore(&dns.0).await;
        dns
    };
    let dns = restart(&bytes).await;
    dns.expect(&[("db-0.db.shop.svc.cluster.local", A, "10.42.0.1"), ("nas.test", A, "192.0.2.5")]).await;
    assert_eq!(dns.reverse("10.43.0.7").await, "web.shop.svc.cluster.local.");
    assert!(matches!(dns.0.state.read().lists, Lists::Saved(_)));
    for (wait, missing) in [(TIMEOUT * 100, "SERVFAIL"), (Duration::ZERO, "NXDOMAIN")] {
        dns.0.state.write().lists = Lists::Saved(std::time::Instant::now() + wait);
        assert_eq!(dns.ask("new.shop.svc.cluster.local", A).await, missing);
    }

    assert_eq!(dns.ask("disk.test", A).await, "192.0.2.5");
    let mut released: Value = serde_json::from_slice(&bytes).unwrap();
    released.as_object_mut().unwrap().remove("coredns_custom").unwrap();
    assert_eq!(restart(released.to_string().as_bytes()).await.ask("nas.test", A).await, "192.0.2.5");

    let newer = String::from_utf8(bytes.clone()).unwrap().replace(r#""version":1"#, r#""version":2"#);
    for damaged in [&bytes[..bytes.len() / 2], newer.as_bytes()] {
        assert_eq!(restart(damaged).await.ask("web.shop.svc.cluster.local", A).await, "SERVFAIL");
    }
}
