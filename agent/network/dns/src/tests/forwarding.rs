use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};

use RecordType::A;
use hickory_proto::rr::rdata::SOA;

use super::*;
use crate::cache::{self, Cache, Entry};
use crate::forward::Key;
use crate::resolv_conf;
use crate::server::Server;

fn negative(query: &Message, code: ResponseCode, minimum: u32) -> Message {
    let mut response = failure(query, code);
    let soa = SOA::new(Name::root(), Name::root(), 1, 1, 1, 1, minimum);
    response.add_authority(Record::from_rdata(Name::root(), 3600, RData::SOA(soa)));
    response
}

fn key(name: &str) -> Key {
    let query = query(name, A);
    let request = Request::decode(&query.to_vec().unwrap(), Transport::Udp).unwrap();
    Key::new(Default::default(), &query.queries[0].name, A, &request)
}

fn entry(response: &Message) -> Entry {
    Entry::new(response.to_vec().unwrap(), response)
}

#[tokio::test]
async fn equal_questions_are_forwarded_once_in_any_letter_case() {
    let upstream = Mock::answering("192.0.2.1").await;
    let dns = Dns::forwarding_to(&[upstream.address]);
    let answers = futures::future::join_all((0..50).map(|_| dns.ask("example.test", A))).await;
    assert_eq!(answers, ["192.0.2.1"; 50]);
    let cached = dns.response("EXAMPLE.test", A).await;
    assert_eq!(cached.answers[0].name.to_ascii(), "EXAMPLE.test.");
    assert!(cached.answers[0].ttl <= 30 && !cached.metadata.authoritative);
    // A slow machine may ask a second time.
    assert!(upstream.count() <= 4, "{}", upstream.count());
}

#[tokio::test(start_paused = true)]
async fn answers_are_cached_for_their_ttl_and_30_seconds_at_most() {
    let asked = query("a.test", A);
    let cases = [
        (reply(&asked, 3600, ip("192.0.2.1")), 30),
        (reply(&asked, 7, ip("192.0.2.1")), 7),
        (reply(&asked, 0, ip("192.0.2.1")), 0),
        (negative(&asked, ResponseCode::NXDomain, 900), 30),
        (negative(&asked, ResponseCode::NoError, 4), 4),
        (failure(&asked, ResponseCode::NXDomain), 0),
    ];
    for (response, ttl) in cases {
        let mut cache = Cache::default();
        cache.insert(key("a.test"), entry(&response));
        for left in (1..=ttl).rev() {
            let answer = cache.get(&key("a.test")).unwrap().answer();
            assert_eq!(answer.code, response.metadata.response_code);
            assert_eq!(answer.answers.iter().chain(&answer.authorities).next().unwrap().ttl, left);
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert!(cache.get(&key("a.test")).is_none(), "{response}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_cache_is_bounded_and_keeps_what_is_used() {
    let response =
        reply(&query("a.test", A), 60, RData::NULL(hickory_proto::rr::rdata::NULL::with(vec![0; 1000])));
    let mut cache = Cache::default();
    let names: Vec<_> = (0..10_000).map(|n| key(&format!("n{n}.test"))).collect();
    for name in &names {
        cache.insert(name.clone(), entry(&response));
        assert!(cache.get(&names[0]).is_some());
    }
    let kept = names.iter().filter(|name| cache.get(name).is_some()).count();
    assert!((1000..cache::MAX_BYTES / 1000).contains(&kept), "{kept}");
}

#[tokio::test]
async fn ids_and_source_ports_are_random() {
    let upstream = Mock::answering("192.0.2.1").await;
    let dns = Dns::forwarding_to(&[upstream.address]);
    for n in 0..40 {
        let mut asked = query(&format!("n{n}.test"), A);
        asked.metadata.id = 7;
        dns.send(&asked, Transport::Udp).await;
    }
    let seen: Vec<_> =
        upstream.seen.lock().iter().map(|(query, from)| [query.metadata.id, from.port()]).collect();
    for field in [0, 1] {
        let steps: BTreeSet<_> =
            seen.windows(2).map(|pair| pair[1][field].wrapping_sub(pair[0][field])).collect();
        assert!(steps.len() > 30, "{seen:?}");
    }
}

#[tokio::test]
async fn only_the_response_to_the_question_is_taken() {
    let upstream = Mock::start(|asked, _| {
        let [mut id, mut name, mut kind, mut none, mut no_response] =
            [(); 5].map(|()| reply(asked, 60, ip("192.0.2.66")));
        id.metadata.id ^= 1;
        name.queries = query("other.test", A).queries;
        kind.queries[0].query_type = RecordType::MX;
        none.queries.clear();
        no_response.metadata.message_type = MessageType::Query;
        vec![id, name, kind, none, no_response, reply(asked, 60, ip("192.0.2.1"))]
    });
    let upstream = upstream.await;
    assert_eq!(Dns::forwarding_to(&[upstream.address]).ask("a.test", A).await, "192.0.2.1");
}

#[tokio::test]
async fn servers_that_fail_are_passed_over_and_a_silent_one_is_then_asked_last() {
    let silent = Mock::start(|_, _| Vec::new()).await;
    let refusing = Mock::start(|query, _| vec![failure(query, ResponseCode::Refused)]).await;
    let good = Mock::answering("192.0.2.1").await;
    let dns = Dns::forwarding_to(&[silent.address, refusing.address, good.address]);
    dns.expect(&[("a.test", A, "192.0.2.1"), ("b.test", A, "192.0.2.1")]).await;
    assert_eq!((silent.count(), refusing.count()), (1, 2));
    assert_eq!(Dns::forwarding_to(&[refusing.address]).ask("a.test", A).await, "SERVFAIL");
}

#[tokio::test]
async fn a_closed_port_fails_without_a_timeout() {
    // A socket that is connected elsewhere keeps the port ours, and takes nothing.
    let closed = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = closed.local_addr().unwrap();
    closed.connect(address).await.unwrap();
    let outcome = tokio::time::timeout(TIMEOUT, crate::exchange::exchange(address, &key("a.test"))).await;
    assert!(outcome.unwrap().unwrap_err().to_string().contains("refused"));
}

#[tokio::test]
async fn a_lost_query_is_sent_again() {
    let count = AtomicUsize::new(0);
    let lossy = Mock::start(move |query, _| {
        Vec::from_iter((count.fetch_add(1, Ordering::Relaxed) > 0).then(|| reply(query, 60, ip("192.0.2.1"))))
    });
    let lossy = lossy.await;
    assert_eq!(Dns::forwarding_to(&[lossy.address]).ask("a.test", A).await, "192.0.2.1");
}

#[tokio::test]
async fn a_truncated_or_oversized_response_is_fetched_by_tcp() {
    for oversized in [false, true] {
        let upstream = Mock::start(move |query, transport| {
            let mut response = failure(query, ResponseCode::NoError);
            response.metadata.truncation = transport == Transport::Udp && !oversized;
            if !response.metadata.truncation {
                response.add_answers(
                    (0..200).flat_map(|n| reply(query, 60, IpAddr::from([192, 0, 2, n])).answers),
                );
            }
            vec![response]
        });
        let upstream = upstream.await;
        let dns = Dns::forwarding_to(&[upstream.address]);
        assert!(dns.send(&query("a.test", A), Transport::Udp).await.metadata.truncation);
        assert_eq!(dns.response("a.test", A).await.answers.len(), 200);
    }
}

#[tokio::test]
async fn a_server_without_edns_is_asked_without() {
    let old = Mock::start(|query, _| {
        let error = Message::error_msg(query.metadata.id, OpCode::Query, ResponseCode::FormErr);
        vec![if query.edns.is_some() { error } else { reply(query, 60, ip("192.0.2.1")) }]
    });
    let old = old.await;
    assert_eq!(Dns::forwarding_to(&[old.address]).ask("a.test", A).await, "192.0.2.1");
}

#[tokio::test]
async fn a_query_that_comes_back_in_a_loop_does_not_multiply() {
    let (socket, relay) =
        (UdpSocket::bind("127.0.0.1:0").await.unwrap(), UdpSocket::bind("127.0.0.1:0").await.unwrap());
    let (ours, dns) = (socket.local_addr().unwrap(), Dns::forwarding_to(&[relay.local_addr().unwrap()]));
    let mut relayed = 0;
    let relaying = async {
        let mut packet = [0; 512];
        loop {
            let (length, from) = relay.recv_from(&mut packet).await.unwrap();
            if from != ours {
                relayed += 1;
                relay.send_to(&packet[..length], ours).await.unwrap();
            }
        }
    };
    tokio::select! {
        answer = dns.ask("a.test", A) => assert_eq!(answer, "SERVFAIL"),
        never = Server::new(dns.0.clone()).serve_udp(socket) => match never {},
        () = relaying => {}
    }
    assert!((1..=4).contains(&relayed), "{relayed}");
}

#[test]
fn resolv_conf_is_read_without_our_own_address() {
    let text = "\u{feff}nameserver 127.0.0.53 # stub\r\n;nameserver 192.0.2.1\r\nsearch a.test\r\n\
                nameserver 10.43.0.10\r\nNameserver fe80::1%lo\r\nnameserver dns.test\r\n";
    let parsed = resolv_conf::parse(text, &config().addresses);
    assert_eq!(parsed.servers, ["127.0.0.53:53".parse().unwrap(), "[fe80::1%1]:53".parse().unwrap()]);
    let problems = [
        r#"ignoring nameserver "10.43.0.10": it is the cluster DNS address, so queries would loop"#,
        r#"ignoring nameserver "dns.test": it is no IP address"#,
    ];
    assert_eq!(parsed.problems, problems);
}

#[test]
fn the_servers_behind_systemd_resolved_replace_its_stub_unless_the_file_is_explicit() {
    let dir = tempfile::tempdir().unwrap();
    let [usual, resolved] = ["usual", "resolved"].map(|name| dir.path().join(name));
    for (first, second, is_explicit, expected) in [
        ("127.0.0.53", "192.0.2.2", false, Some("192.0.2.2")),
        ("127.0.0.53", "192.0.2.2", true, Some("127.0.0.53")),
        ("127.0.0.53", "", false, Some("127.0.0.53")),
        ("127.0.0.1", "192.0.2.2", false, Some("127.0.0.1")),
        ("10.43.0.10", "192.0.2.2", false, Some("192.0.2.2")),
        ("", "", false, Some("8.8.8.8")),
        ("", "", true, None),
    ] {
        std::fs::write(&usual, format!("nameserver {first}")).unwrap();
        std::fs::write(&resolved, format!("nameserver {second}")).unwrap();
        let resolved_conf = (!is_explicit).then(|| resolved.clone());
        let located =
            resolv_conf::locate(&Config { resolv_conf: usual.clone(), resolved_conf, ..config() }, false);
        assert_eq!(
            located.unwrap().servers.first().map(SocketAddr::ip),
            expected.map(ip),
            "{first} {second}"
        );
    }
}

#[tokio::test]
async fn resolv_conf_is_read_again_when_it_or_the_target_of_its_link_changes() {
    let (dir, elsewhere) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (path, target) = (dir.path().join("resolv.conf"), elsewhere.path().join("resolv.conf"));
    std::os::unix::fs::symlink(&target, &path).unwrap();
    std::fs::write(&target, "").unwrap();
    let resolver = Resolver::new(Config { resolv_conf: path.clone(), ..config() }).unwrap();
    let changes = async {
        for (file, server) in [(&target, "127.0.0.1"), (&target, "127.0.0.2"), (&path, "127.0.0.3")] {
            std::fs::write(file.with_extension("new"), format!("nameserver {server}")).unwrap();
            std::fs::rename(file.with_extension("new"), file).unwrap();
            while *resolver.state.read().resolvers != [SocketAddr::new(ip(server), 53)] {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
    };
    tokio::select! {
        changed = tokio::time::timeout(TIMEOUT, changes) => changed.unwrap(),
        never = resolv_conf::follow(&resolver) => match never {},
    }
}
