//! The ConfigMap `coredns-custom`.

use RecordType::{A, AAAA, MX, SRV, TXT};
use proptest::prelude::*;

use super::*;

const NONE: [&str; 0] = [];
const OVERRIDE: &str = r#"
rewrite name Git.Example.test web.shop.svc.cluster.local # a comment
rewrite name suffix .dev.test .shop.svc.cluster.local answer auto
rewrite continue name prefix old new-web
rewrite name substring new-web.test web.shop.svc.cluster.local
rewrite stop {
    name regex ^(\w+)-(.*)\.re\.test\.$ {1}.{2}.svc.cluster.local
    answer name (.*)\.(.*)\.svc\.cluster\.local {1}-{2}.re.test
}
template ANY AAAA v4.test {
    rcode NOERROR
}
template IN A ip.test {
    match "^ip-(?P<c>[0-9]+)-([0-9]+)[.]"
    answer "{{ .Name }} 60 IN A 192.0.{{ .Group.c }}.{{ index .Match 2 }}"
    fallthrough
}
template IN ANY alias.test {
    answer "{{.Name}} CNAME web.shop.svc.cluster.local"
}
template IN A whole.test {
    answer "{{ index .Match 0 }} A 192.0.2.10"
}
template ANY ANY ads.test {
    rcode NXDOMAIN
}
hosts {
    192.0.2.9 inline.test
}
"#;
const SERVERS: &str = r#"
closed.test:53, dns://other.test,
192.0.2.0/23 {
    errors
    cache 30
    hosts /etc/coredns/custom/lan.hosts {
        192.0.2.5 nas.closed.test nas.other.test
        ttl 60
    }
}
open.test {
    forward . /etc/resolv.conf
    hosts { 192.0.2.6 nas.open.test
        fallthrough
    }
}
self.test {
    rewrite name regex (.*)\.self\.test {1}.shop.svc.cluster.local
    forward . 10.43.0.10
}
second.test local {
    kubernetes second.test
}
zone.test {
    file /etc/coredns/custom/zone.db
}
"#;
const ZONE: &str = r#"$TTL 1h
@ IN SOA ns admin.zone.test. ( 1 ; serial
    2h 30m 1w 60 )
  IN MX 10 mail
mail 60 A 192.0.2.25
     TXT "a; \"b\""
*.apps IN CNAME mail
$ORIGIN _tcp.zone.test.
_smtp SRV 0 5 25 mail.zone.test.
"#;
const DATA: [(&str, &str); 4] = [
    ("a.override", OVERRIDE),
    ("b.server", SERVERS),
    ("zone.db", ZONE),
    ("lan.hosts", "192.0.3.7 tv.closed.test # TV\n"),
];

#[tokio::test]
async fn the_plugins_answer_as_in_coredns_also_from_files_saved_on_windows() {
    let upstream = Mock::answering("192.0.2.1").await;
    let dns = Dns::forwarding_to(&[upstream.address]);
    let windows = DATA.map(|(key, text)| (key, format!("\u{feff}{}", text.replace('\n', " \r\n"))));
    for data in [DATA, windows.each_ref().map(|(key, text)| (*key, text.as_str()))] {
        assert_eq!(dns.corefile(&data), NONE);
        let names = ["git.example", "web.dev", "old", "web-shop.re", "web.self", "web.shop.svc.second"];
        for name in names.map(|name| format!("{name}.test")) {
            let response = dns.response(&name, A).await;
            assert_eq!(summary(&response), "10.43.0.7", "{name}");
            assert_eq!(response.answers[0].name, response.queries[0].name);
        }
        dns.expect(&[
            ("web.shop.svc.cluster.local", A, "10.43.0.7"),
            ("none.dev.test", A, "NXDOMAIN"),
            ("new-web.testing", A, "192.0.2.1"),
            ("a.whole.test", A, "192.0.2.10"),
            ("a.v4.test", AAAA, "NODATA"),
            ("a.v4.test", A, "192.0.2.1"),
            ("ip-2-77.ip.test", A, "192.0.2.77"),
            ("ip-2-777.ip.test", A, "SERVFAIL"),
            ("www.ip.test", A, "192.0.2.1"),
            ("a.alias.test", A, "10.43.0.7, web.shop.svc.cluster.local."),
            ("a.ads.test", A, "NXDOMAIN"),
            ("inline.test", A, "192.0.2.9"),
            ("nas.closed.test", A, "192.0.2.5"),
            ("nas.other.test", AAAA, "NODATA"),
            ("www.closed.test", A, "SERVFAIL"),
            ("nas.open.test", A, "192.0.2.6"),
            ("www.open.test", A, "192.0.2.1"),
            ("zone.test", MX, "10 mail.zone.test."),
            ("mail.zone.test", TXT, "a; \"b\""),
            ("a.b.apps.zone.test", A, "192.0.2.25, mail.zone.test."),
            ("apps.zone.test", A, "NODATA"),
            ("_smtp._tcp.zone.test", SRV, "0 5 25 mail.zone.test."),
            ("www.zone.test", A, "NXDOMAIN"),
        ])
        .await;
        assert_eq!(dns.reverse("192.0.3.7").await, "tv.closed.test.");
        assert_eq!(dns.response("tv.closed.test", A).await.answers[0].ttl, 60);
    }
    dns.configure(&[("hosts", "192.0.2.8 nas.closed.test")]);
    assert_eq!(dns.ask("nas.closed.test", A).await, "192.0.2.8");
}

#[tokio::test]
async fn the_most_specific_block_and_its_first_forward_decide() {
    let node = Mock::answering("192.0.2.1").await;
    let address = |transport| ip(if transport == Transport::Udp { "192.0.2.2" } else { "192.0.2.3" });
    let corp = Mock::start(move |query, transport| vec![reply(query, 60, address(transport))]).await;
    let (dns, to) = (Dns::forwarding_to(&[node.address]), corp.address);
    let servers = format!(
        "corp.test {{\nforward . /etc/resolv.conf {to}\n}}\ntcp.corp.test {{\nforward . dns://{to} {{\nforce_tcp\n}}\n}}"
    );
    let all = format!("forward . {to} {{\nexcept home.test\n}}");
    assert_eq!(dns.corefile(&[("a.server", &servers), ("a.override", &all)]), NONE);
    dns.expect(&[
        ("a.test", A, "192.0.2.2"),
        ("a.home.test", A, "192.0.2.1"),
        ("a.corp.test", A, "192.0.2.1"),
        ("a.tcp.corp.test", A, "192.0.2.3"),
        ("web.shop.svc.cluster.local", A, "10.43.0.7"),
    ])
    .await;
}

#[tokio::test]
async fn what_is_faulty_or_not_implemented_is_named_and_costs_nothing_else() {
    let dns = Dns::new();
    let many = "rewrite name regex ^x$ y\n".repeat(251);
    for (key, text, expected) in [
        (
            "z.override",
            "\nautopath @kubernetes",
            "line 2: the built-in DNS does not implement \"autopath @kubernetes\"; to run CoreDNS",
        ),
        ("z.override", "forward . tls://192.0.2.1", "does not implement \"tls://192.0.2.1\""),
        ("z.override", "forward . 10.43.0.10", "would loop"),
        ("z.override", "rewrite name regex ( a", "\"(\" is not a regular expression"),
        ("z.override", "template IN A {\nanswer \"{{ if .Name }}\"\n}", "does not implement \"if .Name\""),
        (
            "z.override",
            "template IN A {\nanswer \"{{ .Name }} A 1.2.3\"\n}",
            "\"1.2.3\" is not an IPv4 address",
        ),
        ("z.override", "hosts /etc/hosts", "a key of this ConfigMap"),
        (
            "z.override",
            "file /etc/coredns/custom/db z.test",
            "key db, line 1: the built-in DNS does not implement \"$INCLUDE\"",
        ),
        ("z.override", &many, "line 251: more than 250 regular expressions"),
        ("z.server", "z.test {\nerrors", "line 1: expected a closing brace"),
        ("z.server", ".:53 {\nerrors\n}", "the root zone"),
        ("z.server", "a.test:5353 {\nerrors\n}", "does not implement \"a.test:5353\""),
        ("z.server", "a.test {\nerrors\n}", "a.test has an entry already"),
    ] {
        let good = ("a.server", "a.test {\nhosts {\n192.0.2.5 a.test\n}\n}");
        let mistakes = dns.corefile(&[good, (key, text), ("db", "$INCLUDE other.db")]);
        assert!(matches!(&mistakes[..], [only] if only.contains(expected)), "{text}: {mistakes:?}");
        dns.expect(&[("a.test", A, "192.0.2.5"), ("web.shop.svc.cluster.local", A, "10.43.0.7")]).await;
    }
    assert_eq!(
        dns.corefile(&[("Corefile", "log")]),
        ["key Corefile has no effect: it ends in neither .override nor .server"]
    );
}

proptest! {
    #[test]
    fn damaged_text_causes_no_panic(
        edits in prop::collection::vec((0..3usize, any::<prop::sample::Index>(), "[{}\"\\\\ \n.()é9$/:*]{0,3}"), 1..12),
    ) {
        let mut data = DATA.map(|(key, text)| (key, text.chars().map(String::from).collect::<Vec<_>>()));
        for (file, index, new) in edits {
            *index.get_mut(&mut data[file].1) = new;
        }
        let (dns, data) = (Dns::new(), data.map(|(key, text)| (key, text.concat())));
        dns.corefile(&data.each_ref().map(|(key, text)| (*key, text.as_str())));
        for name in ["old-web.test", "a-b.re.test", "ip-1-2.ip.test", "a.alias.test", "a.apps.zone.test"] {
            // It sends nothing upstream.
            dns.0.resolve(&Request::decode(&query(name, A).to_vec().unwrap(), Transport::Udp).unwrap());
        }
    }
}
