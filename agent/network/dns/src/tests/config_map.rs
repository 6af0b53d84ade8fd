use RecordType::{A, AAAA};

use super::*;

#[tokio::test]
async fn hosts_are_read_like_etc_hosts_with_bom_and_crlf() {
    let dns = Dns::new();
    let hosts = "\u{feff}192.0.2.5 NAS.test. files # the basement\r\n\r\n2001:db8::5\tnas.test\r\n\
                 192.0.2.6 *.apps.test *.local\r\n192.0.2.7 own.apps.test\r\n";
    assert_eq!(dns.configure(&[("hosts", hosts)]), [""; 0]);
    dns.expect(&[
        ("nas.test", A, "192.0.2.5"),
        ("nas.test", AAAA, "2001:db8::5"),
        ("files", AAAA, "NODATA"),
        ("a.b.apps.test", A, "192.0.2.6"),
        ("own.apps.test", A, "192.0.2.7"),
        ("printer.local", A, "192.0.2.6"),
        ("web.shop.svc.cluster.local", A, "10.43.0.7"),
        // Forwarded, and there is no resolver.
        ("apps.test", A, "SERVFAIL"),
    ])
    .await;
    assert_eq!(dns.reverse("192.0.2.5").await, "files., nas.test.");
    dns.configure(&[]);
    assert_eq!(dns.ask("nas.test", A).await, "SERVFAIL");
}

#[tokio::test]
async fn a_rewritten_name_is_answered_under_the_name_that_was_asked() {
    let upstream = Mock::answering("192.0.2.1").await;
    let dns = Dns::forwarding_to(&[upstream.address]);
    let rewrites = "shop.test web.shop.svc.cluster.local\n*.shop.test *.shop.svc.cluster.local\n\
                    *.all.test web.shop.svc.cluster.local\n*.old.test *.new.test\nping.test pong.test\npong.test ping.test";
    assert_eq!(dns.configure(&[("rewrites", rewrites)]), [""; 0]);
    let cases = [
        ("shop.test", "10.43.0.7"),
        ("Web.shop.test", "10.43.0.7"),
        ("a.b.all.test", "10.43.0.7"),
        ("a.b.old.test", "192.0.2.1"),
        ("ping.test", "192.0.2.1"),
    ];
    for (name, expected) in cases {
        let response = dns.response(name, A).await;
        assert_eq!(summary(&response), expected, "{name}");
        assert_eq!(response.answers[0].name, response.queries[0].name);
    }
    assert_eq!(dns.ask("none.shop.test", A).await, "NXDOMAIN");
    let asked: Vec<_> =
        upstream.seen.lock().iter().map(|(query, _)| query.queries[0].name.to_ascii()).collect();
    assert_eq!(asked, ["a.b.new.test.", "pong.test."]);
    let long = format!("{}.shop.test", vec!["a".repeat(59); 4].join("."));
    assert_eq!(dns.ask(&long, A).await, "SERVFAIL");
}

#[tokio::test]
async fn the_most_specific_stub_domain_is_asked_and_upstreams_replace_the_nodes_resolvers() {
    let [node, corp, lab, own] =
        futures::future::join_all(["192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"].map(Mock::answering))
            .await
            .try_into()
            .unwrap_or_else(|_| unreachable!());
    let dns = Dns::forwarding_to(&[node.address]);
    let (corp, lab) = (corp.address, lab.address);
    let stubs = format!("corp.test {corp}\nlab.corp.test {lab}\nlocal {corp}\neast.cluster.local {lab}");
    assert_eq!(dns.configure(&[("stub-domains", &stubs)]), [""; 0]);
    dns.expect(&[
        ("corp.test", A, "192.0.2.2"),
        ("a.lab.corp.test", A, "192.0.2.3"),
        ("notcorp.test", A, "192.0.2.1"),
        ("printer.local", A, "192.0.2.2"),
        ("web.shop.svc.east.cluster.local", A, "192.0.2.3"),
        ("web.shop.svc.cluster.local", A, "10.43.0.7"),
    ])
    .await;
    // No answer of the former servers stays in force.
    dns.configure(&[("upstreams", &own.address.to_string())]);
    dns.expect(&[("corp.test", A, "192.0.2.4"), ("notcorp.test", A, "192.0.2.4")]).await;
}

#[tokio::test]
async fn a_mistake_names_its_key_and_line_and_the_rest_is_in_force() {
    let dns = Dns::new();
    let mistakes = dns.configure(&[
        ("Corefile", ""),
        ("clients", "10.0.0.0/33\n10.8.0.0/16 192.0.2.77"),
        ("hosts", "nas.test 192.0.2.5\n192.0.2.5\n192.0.2.5 a..b\n192.0.2.5 good.test"),
        ("rewrites", "a.test\na.test *.b.test\na.test good.test\nA.test c.test"),
        (
            "stub-domains",
            "corp.test\ncluster.local 127.0.0.1\ncorp.test [fd43::a]:53\ncorp.test dns.corp.test",
        ),
        ("upstreams", &format!("::ffff:10.43.0.10\n{}", "127.0.0.1 ".repeat(9))),
    ]);
    let expected = [
        "key Corefile is unknown; the keys are hosts, rewrites, stub-domains, upstreams and clients",
        r#"key clients, line 1: "10.0.0.0/33" is not a CIDR"#,
        r#"key hosts, line 1: "nas.test" is not an IP address"#,
        "key hosts, line 2: expected ADDRESS NAME...",
        r#"key hosts, line 3: "a..b" is not a DNS name"#,
        "key rewrites, line 1: expected FROM TO",
        "key rewrites, line 2: expected a wildcard in FROM, since TO has one",
        "key rewrites, line 4: A.test has an entry already",
        "key stub-domains, line 1: expected DOMAIN SERVER...",
        "key stub-domains, line 2: cluster.local is the cluster domain",
        "key stub-domains, line 3: fd43::a is the cluster DNS address, so queries would loop",
        r#"key stub-domains, line 4: "dns.corp.test" is not an IP address with an optional port"#,
        "key upstreams, line 1: ::ffff:10.43.0.10 is the cluster DNS address, so queries would loop",
        "key upstreams, line 2: more than 8 servers",
    ];
    assert_eq!(mistakes, expected);
    assert_eq!(dns.ask("a.test", A).await, "192.0.2.5");
    assert_eq!(
        ["10.8.1.1", "192.0.2.77", "192.0.2.78"].map(|client| dns.0.serves(ip(client))),
        [true, true, false]
    );

    let hosts: String = (0..20_005).map(|n| format!("192.0.2.5 h{n}\n")).collect();
    let mistakes = dns.configure(&[("hosts", &hosts)]);
    assert_eq!(
        mistakes,
        ["key hosts, line 20001: the ConfigMap has more than 20000 entries; the rest is ignored"]
    );
    assert_eq!(dns.ask("h19999", A).await, "192.0.2.5");
}
