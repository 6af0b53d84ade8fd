//! Tells a dropped connection from a slow one without a timeout.
//!
//! All packets are sent from one CPU, so they keep their order through veths, bridges and VXLAN. A datagram to
//! [`FENCE`], which every policy of the test allows, follows the probes: once it has arrived, each of them has
//! arrived too or was dropped.

use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rustix::net::{AddressFamily, SocketFlags, SocketType, connect, socket_with};
use rustix::thread::{CpuSet, sched_getcpu, sched_setaffinity};
use skiff_testbed::{Netns, Pod};

pub(super) const PORTS: [u16; 3] = [81, 82, 83];
pub(super) const FENCE: u16 = 9999;
/// A fence that takes longer decides nothing; the caller probes again.
const FENCE_TIMEOUT: Duration = Duration::from_millis(500);

/// The sockets of one pod.
pub(super) struct Prober {
    netns: Netns,
    pub(super) addresses: Vec<IpAddr>,
    fence: UdpSocket,
    listeners: [(TcpListener, UdpSocket); 3],
}

fn mapped(address: IpAddr) -> IpAddr {
    if let IpAddr::V4(address) = address { address.to_ipv6_mapped().into() } else { address }
}

fn udp(port: u16) -> UdpSocket {
    let socket = UdpSocket::bind(("::", port)).unwrap();
    socket.set_nonblocking(true).unwrap();
    socket
}

impl Prober {
    pub(super) fn new(pod: &Pod) -> Prober {
        let netns = pod.netns();
        let (fence, listeners) = netns.inside(|| {
            let listeners = PORTS.map(|port| (TcpListener::bind(("::", port)).unwrap(), udp(port)));
            (UdpSocket::bind(("::", FENCE)).unwrap(), listeners)
        });
        fence.set_read_timeout(Some(FENCE_TIMEOUT)).unwrap();
        listeners.iter().for_each(|(tcp, _)| tcp.set_nonblocking(true).unwrap());
        Prober { netns, addresses: pod.ips(), fence, listeners }
    }

    fn fence(&self, to: &Prober, family: usize) -> Result<(), String> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let (token, mut received) = (NEXT.fetch_add(1, Ordering::Relaxed).to_be_bytes(), [0xff; 8]);
        let failed =
            |error| format!("no fence from {} to {}: {error}", self.addresses[family], to.addresses[family]);
        self.fence.send_to(&token, (mapped(to.addresses[family]), FENCE)).map_err(failed)?;
        while received != token {
            to.fence.recv(&mut received).map_err(failed)?;
        }
        Ok(())
    }

    /// For each of [`PORTS`], whether a TCP handshake and a UDP exchange succeed.
    pub(super) fn probe(&self, to: &Prober, family: usize) -> Result<[[bool; 2]; 3], String> {
        self.netns.inside(|| {
            let mut cpu = CpuSet::new();
            cpu.set(sched_getcpu());
            sched_setaffinity(None, &cpu).unwrap();
            // With the neighbours resolved, no probe waits in a queue of its own.
            self.fence(to, family)?;
            to.fence(self, family)?;
            let clients = PORTS.map(|port| {
                let address = SocketAddr::new(mapped(to.addresses[family]), port);
                let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
                let tcp = socket_with(AddressFamily::INET6, SocketType::STREAM, flags, None).unwrap();
                let _in_progress = connect(&tcp, &address);
                let udp = udp(0);
                udp.send_to(b"x", address).unwrap();
                (TcpStream::from(tcp), udp)
            });
            self.fence(to, family)?;
            for (tcp, udp) in &to.listeners {
                while tcp.accept().is_ok() {}
                while let Ok((_, sender)) = udp.recv_from(&mut [0]) {
                    udp.send_to(b"x", sender).unwrap();
                }
            }
            to.fence(self, family)?;
            Ok(clients.map(|(tcp, udp)| [tcp.peer_addr().is_ok(), udp.recv(&mut [0]).is_ok()]))
        })
    }
}
