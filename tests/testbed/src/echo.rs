//! A TCP and UDP server that tells its name and the client's address, and its client.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::net::{Shutdown, shutdown};

const MAX_DATAGRAM: usize = 65536;

/// A transport protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Protocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
}

impl Protocol {
    /// Both.
    pub const ALL: [Protocol; 2] = [Protocol::Tcp, Protocol::Udp];
}

/// Answers each line or datagram with `NAME CLIENT-IP TEXT`, in both families. Dropping it closes the port,
/// but no TCP connection.
#[derive(Debug)]
pub struct Echo {
    tcp: Arc<TcpListener>,
    udp: Arc<UdpSocket>,
    stopped: Arc<AtomicBool>,
}

impl Echo {
    pub(crate) fn start(name: &str, port: u16) -> Echo {
        let (tcp, udp) = loop {
            let tcp = TcpListener::bind((Ipv6Addr::UNSPECIFIED, port)).expect("a TCP port");
            match UdpSocket::bind(tcp.local_addr().expect("its address")) {
                Ok(udp) => break (Arc::new(tcp), Arc::new(udp)),
                Err(error) => assert_eq!(port, 0, "UDP port {port}: {error}"),
            }
        };
        let echo = Echo { tcp: tcp.clone(), udp: udp.clone(), stopped: Arc::default() };
        let name = name.to_owned();
        let reply =
            move |peer: SocketAddr, text: &str| format!("{name} {} {text}\n", peer.ip().to_canonical());
        let (reply_udp, stopped) = (reply.clone(), echo.stopped.clone());
        std::thread::spawn(move || {
            while let Ok((stream, peer)) = tcp.accept() {
                let reply = reply.clone();
                std::thread::spawn(move || {
                    let mut lines = BufReader::new(&stream).lines();
                    lines.try_for_each(|line| (&stream).write_all(reply(peer, &line?).as_bytes()))
                });
            }
        });
        std::thread::spawn(move || {
            let mut buffer = vec![0; MAX_DATAGRAM];
            // A socket that was shut down reads nothing from nobody, which std cannot represent.
            while let Ok((length, _, peer)) =
                rustix::net::recvfrom(&*udp, &mut buffer, rustix::net::RecvFlags::empty())
                && !stopped.load(Ordering::SeqCst)
            {
                if let Some(peer) = peer.and_then(|peer| SocketAddr::try_from(peer).ok()) {
                    let text = String::from_utf8_lossy(&buffer[..length]);
                    // The client notices a lost answer.
                    let _ = udp.send_to(reply_udp(peer, text.trim_end()).as_bytes(), peer);
                }
            }
        });
        echo
    }

    /// Its port.
    pub fn port(&self) -> u16 {
        self.tcp.local_addr().expect("its address").port()
    }
}

impl Drop for Echo {
    fn drop(&mut self) {
        self.stopped.store(true, Ordering::SeqCst);
        // This wakes the threads, although a socket without a peer reports an error.
        let _ = shutdown(&*self.tcp, Shutdown::Read);
        let _ = shutdown(&*self.udp, Shutdown::Read);
    }
}

/// What an [`Echo`] answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// Its name.
    pub server: String,
    /// The address that it saw the request come from.
    pub client: IpAddr,
}

/// A connection to an [`Echo`]; for UDP, one source port.
#[derive(Debug)]
pub enum Connection {
    /// By TCP.
    Tcp(BufReader<TcpStream>),
    /// By UDP.
    Udp(UdpSocket),
}

impl Connection {
    /// Opens one from the network of the calling thread.
    pub fn open(protocol: Protocol, to: SocketAddr, timeout: Duration) -> io::Result<Connection> {
        if protocol == Protocol::Tcp {
            let stream = TcpStream::connect_timeout(&to, timeout)?;
            stream.set_read_timeout(Some(timeout))?;
            return Ok(Connection::Tcp(BufReader::new(stream)));
        }
        let any: IpAddr =
            if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0))?;
        socket.connect(to)?;
        socket.set_read_timeout(Some(timeout))?;
        Ok(Connection::Udp(socket))
    }

    /// One exchange.
    pub fn ask(&mut self) -> io::Result<Answer> {
        self.ask_with(1)
    }

    /// One exchange with so many bytes of text each way.
    pub fn ask_with(&mut self, bytes: usize) -> io::Result<Answer> {
        let text = "x".repeat(bytes) + "\n";
        let mut line = String::new();
        match self {
            Connection::Tcp(stream) => {
                stream.get_ref().write_all(text.as_bytes())?;
                stream.read_line(&mut line)?;
            }
            Connection::Udp(socket) => {
                socket.send(text.as_bytes())?;
                let mut buffer = vec![0; MAX_DATAGRAM];
                let length = socket.recv(&mut buffer)?;
                line = String::from_utf8_lossy(&buffer[..length]).into_owned();
            }
        }
        let answer = line.strip_suffix(&text).and_then(|head| {
            let (server, client) = head.trim_end().split_once(' ')?;
            Some(Answer { server: server.to_owned(), client: client.parse().ok()? })
        });
        answer.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, format!("not an echo: {line:.80}")))
    }
}
