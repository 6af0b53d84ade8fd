//! A node between a client and a pod.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use skiff_test_support::hosts::{AWAIT_NETWORK, Bridge, Host};
use skiff_test_support::needs::{Need, require};

use super::sh;
use crate::route::Protocol;

/// How long an answer that must come may take.
const ANSWER: Duration = Duration::from_secs(30);
/// How long one that must not come is waited for.
const SILENCE: Duration = Duration::from_millis(200);
/// The endpoints that answer in the pod.
const ENDPOINTS: [u8; 4] = [2, 3, 4, 5];

/// Moves the calling thread to a new network.
pub(super) fn isolate() -> Bridge {
    require(Need::Nft);
    let bridge = Bridge::new().unwrap();
    bridge.join().unwrap();
    bridge
}

/// The calling thread is on the node: 10.77.0.254 and 10.78.0.254 outside, 10.42.0.1 towards the pod.
pub(super) struct Lab {
    /// 10.77.0.1.
    pub(super) client: Host,
    /// It has the addresses of all endpoints, and connects from the first.
    pub(super) pod: Host,
    _bridge: Bridge,
}

impl Lab {
    pub(super) fn start() -> Lab {
        let bridge = isolate();
        sh(
            "echo 0 > /proc/sys/net/ipv6/conf/default/accept_dad; echo 0 > /proc/sys/net/ipv6/conf/br0/accept_dad",
        );
        let (client, pod) = (bridge.host(1).unwrap(), bridge.host(2).unwrap());
        sh("echo 1 > /proc/sys/net/ipv4/ip_forward; echo 1 > /proc/sys/net/ipv6/conf/all/forwarding
            echo 0 > /proc/sys/net/ipv4/icmp_ratemask; echo 0 > /proc/sys/net/ipv6/icmp/ratelimit
            echo 0 > /proc/sys/net/ipv4/conf/all/send_redirects; echo 0 > /proc/sys/net/ipv4/conf/br0/send_redirects
            ip link set port2 nomaster
            ip address add 10.42.0.1/24 dev port2; ip address add fd42::1/64 dev port2 nodad
            ip address add 10.78.0.254/24 dev br0; ip address add fd77::254/64 dev br0 nodad
            ip route add default via 10.77.0.1; ip -6 route add default via fd77::1");
        client
            .script(
                "echo 0 > /proc/sys/net/ipv6/conf/eth0/accept_redirects
                ip address add fd77::1/64 dev eth0 nodad; ip -6 route add default via fd77::254",
            )
            .unwrap();
        let addresses = ENDPOINTS.map(|n| {
            format!("ip address add 10.42.0.{n}/24 dev eth0; ip address add fd42::{n}/64 dev eth0 nodad")
        });
        let routes =
            "ip route replace default via 10.42.0.1; ip -6 route add default via fd42::1 src fd42::2";
        pod.script(&format!("ip -4 address flush dev eth0\n{}\n{routes}", addresses.join("\n"))).unwrap();
        sh(AWAIT_NETWORK);
        for host in [&client, &pod] {
            host.script(AWAIT_NETWORK).unwrap();
        }
        for n in ENDPOINTS {
            for address in [format!("10.42.0.{n}:8080"), format!("[fd42::{n}]:8080")] {
                pod.inside(|| serve(n, address.parse().unwrap())).unwrap();
            }
        }
        Lab { client, pod, _bridge: bridge }
    }
}

/// Answers `NUMBER CLIENT` to each line or datagram, until the test program ends.
pub(super) fn serve(number: u8, address: SocketAddr) {
    let (tcp, udp) = (TcpListener::bind(address).unwrap(), UdpSocket::bind(address).unwrap());
    let answer = move |peer: SocketAddr| format!("{number} {}\n", peer.ip().to_canonical());
    std::thread::spawn(move || {
        while let Ok((stream, peer)) = tcp.accept() {
            std::thread::spawn(move || {
                let mut lines = BufReader::new(&stream).lines();
                lines.try_for_each(|line| line.and_then(|_| (&stream).write_all(answer(peer).as_bytes())))
            });
        }
    });
    std::thread::spawn(move || {
        while let Ok((_, peer)) = udp.recv_from(&mut [0; 8]) {
            let _ = udp.send_to(answer(peer).as_bytes(), peer);
        }
    });
}

/// A TCP connection, or a UDP socket that keeps its port.
pub(super) enum Flow {
    Tcp(TcpStream),
    Udp(UdpSocket),
}

impl Flow {
    /// Opens one from a host, or from the node.
    pub(super) fn open(from: Option<&Host>, protocol: Protocol, to: &str) -> io::Result<Flow> {
        Flow::with_timeout(from, protocol, to.parse().unwrap(), ANSWER)
    }

    fn with_timeout(
        from: Option<&Host>,
        protocol: Protocol,
        to: SocketAddr,
        limit: Duration,
    ) -> io::Result<Flow> {
        let open = || {
            if protocol == Protocol::Tcp {
                let stream = TcpStream::connect_timeout(&to, limit)?;
                return stream.set_read_timeout(Some(limit)).map(|()| Flow::Tcp(stream));
            }
            let socket = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))?;
            socket.connect(to)?;
            socket.set_read_timeout(Some(limit)).map(|()| Flow::Udp(socket))
        };
        from.map_or_else(open, |host| host.inside(open).unwrap())
    }

    /// Sends without waiting for an answer.
    pub(super) fn send(&self) -> io::Result<()> {
        match self {
            Flow::Tcp(stream) => (&*stream).write_all(b"\n"),
            Flow::Udp(socket) => socket.send(b"\n").map(drop),
        }
    }

    /// The endpoint that answers, and the client that it sees.
    pub(super) fn ask(&self) -> io::Result<(u8, IpAddr)> {
        self.send()?;
        let mut line = String::new();
        match self {
            Flow::Tcp(stream) => drop(BufReader::new(stream).read_line(&mut line)?),
            Flow::Udp(socket) => {
                let mut buffer = [0; 64];
                let length = socket.recv(&mut buffer)?;
                line = String::from_utf8_lossy(&buffer[..length]).into_owned();
            }
        }
        let (number, client) = line.trim().split_once(' ').ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok((number.parse().unwrap(), client.parse().unwrap()))
    }
}

#[track_caller]
pub(super) fn ask(from: Option<&Host>, protocol: Protocol, to: &str) -> (u8, IpAddr) {
    match Flow::open(from, protocol, to).and_then(|flow| flow.ask()) {
        Ok(answer) => answer,
        Err(error) => panic!("{to} by {protocol}: {error}"),
    }
}

#[track_caller]
pub(super) fn assert_refused(from: Option<&Host>, protocol: Protocol, to: &str) {
    let answer = Flow::open(from, protocol, to).and_then(|flow| flow.ask()).map_err(|error| error.kind());
    // The node's own datagram fails at once.
    let refusals = [Err(io::ErrorKind::ConnectionRefused), Err(io::ErrorKind::PermissionDenied)];
    assert!(refusals.contains(&answer), "{to} by {protocol}: {answer:?}");
}

#[track_caller]
pub(super) fn assert_dropped(from: Option<&Host>, to: &str) {
    let flow = Flow::with_timeout(from, Protocol::Tcp, to.parse().unwrap(), SILENCE);
    assert_eq!(flow.err().map(|error| error.kind()), Some(io::ErrorKind::TimedOut), "{to}");
}
