use RecordType::A;
use futures::FutureExt;
use hickory_proto::rr::DNSClass;
use proptest::prelude::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

use super::*;
use crate::limit::{GUARANTEED_CLIENTS, Limit};
use crate::server::*;

const WEB: &str = "web.shop.svc.cluster.local";

/// Serves on loopback; gives the UDP and the TCP address.
async fn serve(dns: &Dns) -> (SocketAddr, SocketAddr) {
    let (udp, tcp) =
        (UdpSocket::bind("127.0.0.1:0").await.unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let (addresses, server) =
        ((udp.local_addr().unwrap(), tcp.local_addr().unwrap()), Server::new(dns.0.clone()));
    tokio::spawn(server.clone().serve_udp(udp));
    tokio::spawn(server.serve_tcp(tcp));
    addresses
}

fn client(number: usize) -> SocketAddr {
    ([127, 0, 1, number as u8 + 1], 0).into()
}

async fn connect(number: usize, to: SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(client(number)).unwrap();
    socket.connect(to).await.unwrap()
}

async fn ask_tcp(stream: &mut TcpStream, name: &str) -> Option<String> {
    write_frame(stream, &query(name, A).to_vec().unwrap()).await.ok()?;
    Some(summary(&Message::from_vec(&read_frame(stream, 512).await.ok()?).unwrap()))
}

/// Keeps a paused clock from advancing by itself while sockets are awaited, until it is dropped.
fn stop_clock() -> std::sync::mpsc::Sender<()> {
    let (sender, receiver) = std::sync::mpsc::channel();
    tokio::task::spawn_blocking(move || receiver.recv_timeout(TIMEOUT));
    sender
}

#[tokio::test]
async fn what_is_no_plain_query_gets_its_error() {
    let dns = Dns::new();
    type Change = fn(&mut Message);
    let cases: [(Change, u16); 6] = [
        (|query| query.metadata.op_code = OpCode::Update, ResponseCode::NotImp.into()),
        (|query| query.queries.clear(), ResponseCode::FormErr.into()),
        (|query| query.queries.push(query.queries[0].clone()), ResponseCode::FormErr.into()),
        (|query| query.queries[0].query_class = DNSClass::CH, ResponseCode::Refused.into()),
        (|query| query.queries[0].query_type = RecordType::AXFR, ResponseCode::Refused.into()),
        (|query| _ = query.edns.insert(Edns::new()).set_version(1), ResponseCode::BADVERS.into()),
    ];
    for (change, expected) in cases {
        let mut asked = query(WEB, A);
        change(&mut asked);
        let response = dns.send(&asked, Transport::Udp).await;
        assert_eq!((u16::from(response.metadata.response_code), response.answers.len()), (expected, 0));
    }
    let response = query(WEB, A).into_response().to_vec().unwrap();
    assert_eq!(dns.respond(&response, Transport::Udp).await, None);
    assert_eq!(dns.respond(&[0; 11], Transport::Udp).await, None);
}

#[test]
fn clients_with_public_addresses_are_served_only_under_another_cni_plugin() {
    let clients = ["192.168.7.2", "100.64.0.1", "fd00::1", "192.0.2.1", "2001:db8::1"].map(ip);
    for any_client in [false, true] {
        let resolver = Resolver::new(Config { any_client, ..config() }).unwrap();
        assert_eq!(clients.map(|client| resolver.serves(client)), [true, true, true, any_client, any_client]);
    }
}

#[test]
fn guaranteed_shares_are_bounded_too() {
    let limit = Limit::new(10, 5, 1);
    let permits: Vec<_> = (0..1000u32).filter_map(|n| limit.acquire(n.to_be_bytes().into())).collect();
    assert_eq!(permits.len(), 10 + GUARANTEED_CLIENTS);
}

#[test]
fn ports_by_endpoints_make_no_more_records_than_a_response_can_use() {
    let dns = Dns::new();
    dns.service("wide", json!({"clusterIPs": ["None"]}));
    let ports: Vec<_> = (1..=5000).map(|port| json!({"name": format!("p{port}"), "port": port})).collect();
    let endpoints: Vec<_> = (0..1000).map(|n| json!({"addresses": [format!("fd42::{n}")]})).collect();
    let slice = object::<EndpointSlice>(json!({
        "metadata": {"name": "wide", "labels": {"kubernetes.io/service-name": "wide"}},
        "addressType": "IPv6", "endpoints": endpoints, "ports": ports,
    }));
    dns.change(|records| records.set_slice(&ObjectKey::new("shop", "wide"), Some(&slice)));
    let records = |name: &str, transport| {
        let request = Request::decode(&query(name, RecordType::SRV).to_vec().unwrap(), transport).unwrap();
        let Resolution::Answered(answer) = dns.0.resolve(&request) else { panic!("forwarded") };
        answer.answers.len()
    };
    assert_eq!(records("wide.shop.svc.cluster.local", Transport::Udp), 1024);
    assert_eq!(records("_p5000._tcp.wide.shop.svc.cluster.local", Transport::Tcp), 1000);
}

/// A valid query with some bytes overwritten, cut short or extended.
fn damaged() -> impl Strategy<Value = Vec<u8>> {
    let names = vec![
        WEB,
        "_http._tcp.web.shop.svc.cluster.local",
        "7.0.43.10.in-addr.arpa",
        "a.old.test",
        "1-2-3-4.a.pod.cluster.local",
    ];
    let byte = prop_oneof![any::<u8>(), Just(0xC0), Just(b'.'), 0..3u8];
    let edits = prop::collection::vec((any::<prop::sample::Index>(), byte), 0..4);
    let tail = prop::collection::vec(any::<u8>(), 0..40);
    (prop::sample::select(names), 0..260u16, edits, 0..200usize, tail).prop_map(
        |(name, kind, edits, length, tail)| {
            let mut packet = with_edns(query(name, kind.into()), 1232).to_vec().unwrap();
            for (index, byte) in edits {
                *index.get_mut(&mut packet) = byte;
            }
            packet.truncate(length);
            packet.extend(tail);
            packet
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(20_000))]

    #[test]
    fn any_packet_gets_a_well_formed_response_or_none(packet in damaged()) {
        let dns = Dns::new();
        dns.configure(&[("rewrites", "*.old.test *.shop.svc.cluster.local")]);
        // Without upstream servers nothing waits.
        let response = dns.respond(&packet, Transport::Udp).now_or_never().unwrap();
        prop_assert_eq!(response.is_some(), packet.len() >= 12 && packet[2] & 0x80 == 0);
        if let Some(response) = response {
            prop_assert!(response.len() <= 1232 && response[..2] == packet[..2]);
            prop_assert_eq!(Message::from_vec(&response).unwrap().metadata.message_type, MessageType::Response);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_forwards_is_refused_beyond_the_limits_and_the_clusters_names_are_still_answered() {
    let clock = stop_clock();
    let silent = Mock::start(|_, _| Vec::new()).await;
    let (server, _) = serve(&Dns::forwarding_to(&[silent.address])).await;
    let mut packet = [0; 512];
    let mut receive = async |socket: &UdpSocket| {
        let length = socket.recv(&mut packet).await.unwrap();
        summary(&Message::from_vec(&packet[..length]).unwrap())
    };
    let full = MAX_FORWARDS / MAX_FORWARDS_PER_CLIENT;
    for number in 0..=full {
        let socket = UdpSocket::bind(client(number)).await.unwrap();
        let mut refused = 0;
        for n in 0..MAX_FORWARDS_PER_CLIENT + 10 {
            for name in [&format!("n{}.test", n % 20), WEB] {
                socket.send_to(&query(name, A).to_vec().unwrap(), server).await.unwrap();
            }
            let mut answer = receive(&socket).await;
            if answer == "REFUSED" {
                refused += 1;
                answer = receive(&socket).await;
            }
            assert_eq!(answer, "10.43.0.7");
        }
        assert_eq!(
            refused,
            if number < full { 10 } else { MAX_FORWARDS_PER_CLIENT + 10 - GUARANTEED_FORWARDS }
        );
    }

    drop(clock);
    tokio::time::sleep(Duration::from_secs(5)).await;
    let socket = UdpSocket::bind(client(0)).await.unwrap();
    socket.send_to(&query("later.test", A).to_vec().unwrap(), server).await.unwrap();
    assert_eq!(receive(&socket).await, "SERVFAIL");
}

#[tokio::test(start_paused = true)]
async fn tcp_connections_are_limited_and_slow_ones_are_closed() {
    let _clock = stop_clock();
    let (_, server) = serve(&Dns::new()).await;
    let mut held = Vec::new();
    let full = MAX_CONNECTIONS / MAX_CONNECTIONS_PER_CLIENT;
    for number in 0..=full {
        for n in 0..=MAX_CONNECTIONS_PER_CLIENT {
            let mut stream = connect(number, server).await;
            let served = ask_tcp(&mut stream, WEB).await.is_some();
            let share = if number < full { MAX_CONNECTIONS_PER_CLIENT } else { GUARANTEED_CONNECTIONS };
            assert_eq!(served, n < share, "{number} {n}");
            held.extend(served.then_some(stream));
        }
    }
    tokio::time::advance(TCP_TIMEOUT / 2).await;
    // Half a query does not prolong a connection.
    held[0].write_all(&[0, 40, 1]).await.unwrap();
    tokio::time::advance(TCP_TIMEOUT * 3 / 4).await;
    let now = tokio::time::Instant::now();
    for stream in &mut held {
        assert!(stream.read_u8().await.is_err());
    }
    assert_eq!(ask_tcp(&mut connect(0, server).await, WEB).await.unwrap(), "10.43.0.7");

    let mut oversized = connect(0, server).await;
    oversized.write_all(&[0xFF, 0xFF]).await.unwrap();
    assert!(oversized.read_u8().await.is_err());
    assert_eq!(now.elapsed(), Duration::ZERO);
}

#[tokio::test]
async fn a_pipelined_query_does_not_wait_for_a_forwarded_one_and_both_outlast_a_half_close() {
    let upstream = Mock::answering("192.0.2.1").await;
    let (_, server) = serve(&Dns::forwarding_to(&[upstream.address])).await;
    let mut frames = Vec::new();
    for name in ["a.test", WEB] {
        write_frame(&mut frames, &query(name, A).to_vec().unwrap()).await.unwrap();
    }
    let mut stream = connect(0, server).await;
    stream.write_all(&frames).await.unwrap();
    stream.shutdown().await.unwrap();
    for expected in ["10.43.0.7", "192.0.2.1"] {
        let response = timeout(TIMEOUT, read_frame(&mut stream, 512)).await.unwrap().unwrap();
        assert_eq!(summary(&Message::from_vec(&response).unwrap()), expected);
    }
}

#[test]
fn a_public_address_gets_metrics_only_if_it_is_a_node() {
    let dns = Dns::new();
    dns.node("far", "203.0.113.1");
    let allowed = ["10.42.0.9", "203.0.113.1", "203.0.113.2"]
        .map(|client| crate::exporter::is_allowed(&dns.0, ip(client)));
    assert_eq!(allowed, [true, true, false]);
}
