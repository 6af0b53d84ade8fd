//! Routes and rules in the kernel, on hosts made of namespaces.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::time::Instant;

use skiff_test_support::hosts::{AWAIT_NETWORK, Bridge, Host};
use skiff_test_support::needs::{Need, require};

use super::*;
use crate::listen::{self, Listener};

const ADDRESSES: [&str; 2] = ["10.43.0.10", "fd43::a"];

/// A node, and a pod that has it as its gateway. The pod has the address of an outsider too.
fn node_and_pod(bridge: &Bridge) -> (Host, Host) {
    let (node, pod) = (bridge.host(1).unwrap(), bridge.host(2).unwrap());
    node.script("ip address add 10.42.0.1/24 dev eth0; ip address add fd42::1/64 dev eth0 nodad").unwrap();
    let script = "ip address add 10.42.0.2/24 dev eth0; ip address add fd42::2/64 dev eth0 nodad
        ip route add 10.43.0.0/16 via 10.42.0.1; ip route add fd43::/112 via fd42::1";
    pod.script(script).unwrap();
    for host in [&node, &pod] {
        host.script(AWAIT_NETWORK).unwrap();
    }
    (node, pod)
}

fn run<T: Send>(host: &Host, work: impl Future<Output = T> + Send) -> T {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    host.inside(|| runtime().block_on(work)).unwrap()
}

fn reconcile(node: &Host, listener: &mut Listener) {
    let errors = run(node, listener.reconcile());
    assert!(errors.is_empty(), "{errors:?}");
}

fn ask(from: &Host, address: &str, transport: Transport) -> String {
    let (to, asked) = (SocketAddr::new(ip(address), 53), query("web.shop.svc.cluster.local", RecordType::A));
    let exchange = || -> std::io::Result<Vec<u8>> {
        let (query, mut packet) = (asked.to_vec().unwrap(), vec![0; 512]);
        if transport == Transport::Udp {
            let socket = UdpSocket::bind(if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
            socket.set_read_timeout(Some(TIMEOUT))?;
            socket.connect(to)?;
            socket.send(&query)?;
            return socket.recv(&mut packet).map(|length| packet[..length].to_vec());
        }
        let mut stream = TcpStream::connect_timeout(&to, TIMEOUT)?;
        stream.write_all(&[&[0, query.len() as u8], &query[..]].concat())?;
        stream.read_exact(&mut packet[..2])?;
        packet.truncate(packet[1].into());
        stream.read_exact(&mut packet).map(|()| packet)
    };
    from.inside(exchange)
        .unwrap()
        .map_or("no response".to_owned(), |packet| summary(&Message::from_vec(&packet).unwrap()))
}

#[track_caller]
fn assert_served(hosts: [&Host; 2]) {
    for (host, address) in hosts.into_iter().flat_map(|host| ADDRESSES.map(|address| (host, address))) {
        for transport in [Transport::Udp, Transport::Tcp] {
            assert_eq!(ask(host, address, transport), "10.43.0.7", "{} {address} {transport:?}", host.name());
        }
    }
}

#[test]
fn port_53_is_shared_with_the_hosts_own_server_whichever_starts_first() {
    let bridge = Bridge::new().unwrap();
    let (node, pod) = node_and_pod(&bridge);
    let bind = |port: u16| {
        node.inside(|| (UdpSocket::bind(("::", port)).unwrap(), TcpListener::bind(("::", port)).unwrap()))
            .unwrap()
    };
    let (first, _on_our_first_port) = (bind(53), bind(290));
    let mut listener = Listener::new(Dns::new().0);
    reconcile(&node, &mut listener);
    assert_served([&node, &pod]);

    drop(first);
    // A child process of another test holds copies of the sockets until it executes its program.
    let started = Instant::now();
    while node.inside(|| UdpSocket::bind("[::]:53").and(TcpListener::bind("[::]:53")).is_err()).unwrap() {
        assert!(started.elapsed() < TIMEOUT, "port 53 is taken");
    }
    let (udp, _tcp) = bind(53);
    assert_served([&node, &pod]);
    pod.inside(|| UdpSocket::bind("0.0.0.0:0")?.send_to(b"own", "10.77.0.1:53")).unwrap().unwrap();
    udp.set_read_timeout(Some(TIMEOUT)).unwrap();
    assert_eq!(udp.recv(&mut [0; 512]).unwrap(), 3);

    let other = pod.inside(|| TcpStream::connect("10.43.0.10:290")).unwrap();
    assert_eq!(other.unwrap_err().kind(), std::io::ErrorKind::ConnectionRefused);
}

#[test]
fn a_host_port_takes_no_query_and_firewalls_see_port_53() {
    require(Need::Nft);
    let bridge = Bridge::new().unwrap();
    let (node, pod) = node_and_pod(&bridge);
    let rules = "table inet other {
        chain ports { fib daddr type local meta l4proto { tcp, udp } th dport 53 redirect to :9; }
        chain prerouting { type nat hook prerouting priority -100; jump ports; }
        chain output { type nat hook output priority -100; jump ports; }
        chain input {
            type filter hook input priority 0;
            ct state invalid reject; th dport 53 accept; th sport 53 accept; meta l4proto { tcp, udp } reject;
        }
    }";
    node.script(&format!("echo '{rules}' | nft -f -")).unwrap();
    let mut listener = Listener::new(Dns::new().0);
    reconcile(&node, &mut listener);
    assert_served([&node, &pod]);
}

#[test]
fn other_hosts_on_the_link_are_served_unless_the_list_of_clients_lacks_them() {
    let bridge = Bridge::new().unwrap();
    let (node, other) = (bridge.host(1).unwrap(), bridge.host(2).unwrap());
    other.script("ip route add 10.43.0.0/16 via 10.77.0.1").unwrap();
    let dns = Dns::new();
    let mut listener = Listener::new(dns.0.clone());
    reconcile(&node, &mut listener);
    let answers = || [Transport::Udp, Transport::Tcp].map(|transport| ask(&other, ADDRESSES[0], transport));
    assert_eq!(answers(), ["10.43.0.7"; 2]);
    dns.configure(&[("clients", "10.78.0.0/24")]);
    assert_eq!(answers(), ["REFUSED", "no response"]);
    dns.configure(&[("clients", "10.77.0.0/24")]);
    assert_eq!(answers(), ["10.43.0.7"; 2]);
}

#[test]
fn routes_and_rules_are_repaired_replaced_and_removed_and_no_interface_has_the_address() {
    require(Need::Nft);
    let bridge = Bridge::new().unwrap();
    let (node, pod) = node_and_pod(&bridge);
    let routes = || {
        node.script("for f in -4 -6; do ip $f route show table local proto 53; done | cut -d' ' -f2").unwrap()
    };
    let table = || node.script("nft -a list ruleset").unwrap();
    let mut earlier = Listener::new(Arc::new(
        Resolver::new(Config::new(vec![ip("10.44.0.10"), ip("fd44::a")], "a")).unwrap(),
    ));
    reconcile(&node, &mut earlier);
    drop(earlier);
    assert_eq!(routes(), "10.44.0.10\nfd44::a\n");

    let mut listener = Listener::new(Dns::new().0);
    reconcile(&node, &mut listener);
    assert_eq!(routes(), "10.43.0.10\nfd43::a\n");
    assert!(!table().contains("10.44.0.10"));
    let addresses = node.script("ip address").unwrap();
    for address in ADDRESSES {
        assert!(!addresses.contains(address), "{addresses}");
        let source = node.script(&format!("ip route get {address}")).unwrap();
        assert!(source.contains("src 127.0.0.1") || source.contains("src ::1"), "{source}");
    }
    // A table that is written again gets another handle. A probe may time out on a busy machine.
    let kept = (0..20).any(|_| {
        let before = table();
        reconcile(&node, &mut listener);
        table() == before
    });
    assert!(kept, "an intact table is left alone");

    node.script("nft flush ruleset; for f in -4 -6; do ip $f route flush table local proto 53; done")
        .unwrap();
    reconcile(&node, &mut listener);
    assert_served([&node, &pod]);

    drop(listener);
    for _ in 0..2 {
        run(&node, listen::remove()).unwrap();
        assert_eq!((routes(), table()), (String::new(), String::new()));
    }
}
