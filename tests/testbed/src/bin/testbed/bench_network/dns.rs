//! The rate at which a DNS server answers A queries for Services, by UDP.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{Name, RecordType};
use skiff_testbed::{Netns, eventually, require};

/// Queries in flight.
const WINDOW: usize = 64;
/// After this long without an answer, the window is filled again.
const TIMEOUT: Duration = Duration::from_millis(500);
/// How long the last answers may take; a resolver's default.
const LAST_TIMEOUT: Duration = Duration::from_secs(5);
/// The answer count in a message's header.
const ANSWERS: std::ops::Range<usize> = 6..8;

pub(super) struct Rate {
    pub(super) answers_per_second: f64,
    pub(super) sent: usize,
    /// Those with a wrong answer, or none.
    pub(super) failed: usize,
}

/// Asks for the names in turn, without retries, while `during` runs. Each query's id is the index of its name.
pub(super) fn rate(
    netns: &Netns,
    server: SocketAddr,
    names: &[(String, Ipv4Addr)],
    during: impl FnOnce() + Send,
) -> Rate {
    let socket = netns.inside(|| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))).expect("a socket");
    socket.connect(server).and_then(|()| socket.set_read_timeout(Some(TIMEOUT))).expect("a route");
    let query = |(id, (name, _)): (u16, &(String, Ipv4Addr))| {
        let mut message = Message::query();
        message.metadata.id = id;
        message.metadata.recursion_desired = true;
        message.add_query(Query::query(Name::from_ascii(name).expect("a name"), RecordType::A));
        message.to_vec().expect("a query")
    };
    let queries: Vec<Vec<u8>> = (0..).zip(names).map(query).collect();
    // Decoding each answer would make the client the bottleneck.
    let receive = || -> std::io::Result<bool> {
        let mut buffer = [0; 512];
        let length = socket.recv(&mut buffer)?;
        let name = names.get(usize::from(u16::from_be_bytes([buffer[0], buffer[1]])));
        Ok(buffer[ANSWERS] == [0, 1] && name.is_some_and(|(_, ip)| buffer[..length].ends_with(&ip.octets())))
    };
    eventually("the DNS server knows the Services", || {
        let answer = socket.send(&queries[queries.len() - 1]).and_then(|_| receive());
        require(matches!(answer, Ok(true)), format_args!("{answer:?}"))
    });

    let (begin, mut queries) = (Instant::now(), queries.iter().cycle());
    let (mut in_flight, mut sent, mut answered) = (0, 0_usize, 0_usize);
    std::thread::scope(|scope| {
        let during = scope.spawn(during);
        while !during.is_finished() {
            for query in queries.by_ref().take(WINDOW - in_flight) {
                // One that is refused gets no answer, and so counts as failed.
                let _ = socket.send(query);
                sent += 1;
            }
            let answer = receive();
            in_flight = if answer.is_ok() { WINDOW - 1 } else { 0 };
            answered += usize::from(answer.unwrap_or(false));
        }
    });
    let answers_per_second = answered as f64 / begin.elapsed().as_secs_f64();
    socket.set_read_timeout(Some(LAST_TIMEOUT)).expect("a socket");
    while answered < sent
        && let Ok(is_right) = receive()
    {
        answered += usize::from(is_right);
    }
    Rate { answers_per_second, sent, failed: sent.saturating_sub(answered) }
}
