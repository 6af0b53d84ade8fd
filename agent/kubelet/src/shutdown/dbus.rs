//! As much of a D-Bus client as logind takes: calls with strings and integers, and replies with one number or one
//! file descriptor. `busctl` cannot hand over a descriptor. Upstream uses godbus.

use std::io::{self, ErrorKind, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::UnixStream;
use tokio::time::timeout;

const SYSTEM_BUS: &str = "/run/dbus/system_bus_socket";
/// libdbus's default.
const TIMEOUT: Duration = Duration::from_secs(25);
/// The rest of a longer message is discarded: any local user can send a signal.
const MAX_MESSAGE: usize = 4096;
const FIXED_HEADER: usize = 16;

const METHOD_CALL: u8 = 1;
const METHOD_RETURN: u8 = 2;
const ERROR: u8 = 3;
const SIGNAL: u8 = 4;

const FIELD_PATH: u8 = 1;
const FIELD_INTERFACE: u8 = 2;
const FIELD_MEMBER: u8 = 3;
const FIELD_DESTINATION: u8 = 6;
const FIELD_SIGNATURE: u8 = 8;

/// The bus itself.
pub(super) const BUS: Object =
    Object { name: "org.freedesktop.DBus", path: "/org/freedesktop/DBus", interface: "org.freedesktop.DBus" };

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("{SYSTEM_BUS}: {0}")]
    Io(#[from] io::Error),
    #[error("the system bus has rejected the connection")]
    Rejected,
    #[error("{0} failed: {1}")]
    Failed(&'static str, String),
    #[error("{0} timed out")]
    Timeout(&'static str),
    #[error("{0} has an unexpected type")]
    Type(&'static str),
}

#[derive(Clone, Copy)]
pub(super) struct Object {
    pub(super) name: &'static str,
    pub(super) path: &'static str,
    pub(super) interface: &'static str,
}

pub(super) enum Argument<'a> {
    Text(&'a str),
    Int(i32),
}

#[derive(Default)]
pub(super) struct Message {
    bytes: Vec<u8>,
    pub(super) descriptor: Option<OwnedFd>,
}

impl Message {
    /// In the sender's byte order.
    fn number(&self, at: usize, size: usize) -> Option<u64> {
        let bytes = self.bytes.get(at..)?.get(..size)?.iter();
        let push = |number: u64, byte: &u8| (number << 8) | u64::from(*byte);
        Some(if self.bytes.starts_with(b"B") { bytes.fold(0, push) } else { bytes.rfold(0, push) })
    }

    fn length(&self, at: usize) -> Option<usize> {
        self.number(at, 4)?.try_into().ok()
    }

    fn body_start(&self) -> Option<usize> {
        self.length(12)?.checked_add(FIXED_HEADER)?.checked_next_multiple_of(8)
    }

    /// The string that the body begins with.
    fn text(&self) -> Option<String> {
        let (at, length) = (self.body_start()?, self.length(self.body_start()?)?);
        Some(String::from_utf8_lossy(self.bytes.get(at + 4..)?.get(..length)?).into_owned())
    }

    /// The boolean or 64-bit number in the variant that the body is.
    fn variant(&self) -> Option<u64> {
        let at = self.body_start()?;
        match self.bytes.get(at..)? {
            [1, b'b', 0, ..] => self.number(at + 4, 4),
            [1, b't', 0, ..] => self.number(at + 8, 8),
            _ => None,
        }
    }
}

/// It has one call pending at a time, and the bus passes on no reply without a call. After an error other than
/// [`Error::Failed`] it is of no use.
pub(super) struct Connection {
    socket: UnixStream,
    serial: u32,
    signalled: bool,
}

impl Connection {
    pub(super) async fn system() -> Result<Connection, Error> {
        let mut bus =
            Connection { socket: UnixStream::connect(SYSTEM_BUS).await?, serial: 0, signalled: false };
        timeout(TIMEOUT, bus.authenticate()).await.map_err(|_| Error::Timeout("AUTH"))??;
        bus.call(BUS, "Hello", &[]).await?;
        Ok(bus)
    }

    async fn authenticate(&mut self) -> Result<(), Error> {
        let uid = rustix::process::geteuid().as_raw().to_string();
        let uid: String = uid.bytes().map(|digit| format!("{digit:02x}")).collect();
        let auth = format!("\0AUTH EXTERNAL {uid}\r\n");
        for (command, expected) in [(auth.as_str(), "OK "), ("NEGOTIATE_UNIX_FD\r\n", "AGREE_UNIX_FD")] {
            self.socket.write_all(command.as_bytes()).await?;
            let mut line = Vec::new();
            while !line.ends_with(b"\n") && line.len() < MAX_MESSAGE {
                line.push(self.socket.read_u8().await?);
            }
            if !line.starts_with(expected.as_bytes()) {
                return Err(Error::Rejected);
            }
        }
        Ok(self.socket.write_all(b"BEGIN\r\n").await?)
    }

    pub(super) async fn call(
        &mut self,
        object: Object,
        method: &'static str,
        arguments: &[Argument<'_>],
    ) -> Result<Message, Error> {
        self.serial = self.serial.checked_add(1).unwrap_or(1);
        let exchange = async {
            self.socket.write_all(&encode(self.serial, object, method, arguments)).await?;
            loop {
                match self.receive().await? {
                    (METHOD_RETURN, reply) => return Ok(reply),
                    (ERROR, reply) => return Err(Error::Failed(method, reply.text().unwrap_or_default())),
                    _ => {}
                }
            }
        };
        timeout(TIMEOUT, exchange).await.map_err(|_| Error::Timeout(method))?
    }

    /// A property that is a boolean or a 64-bit number.
    pub(super) async fn property(&mut self, object: Object, name: &'static str) -> Result<u64, Error> {
        let properties = Object { interface: "org.freedesktop.DBus.Properties", ..object };
        let reply = self.call(properties, "Get", &[object.interface, name].map(Argument::Text)).await?;
        reply.variant().ok_or(Error::Type(name))
    }

    /// Returns once any signal has arrived since it last returned.
    pub(super) async fn signal(&mut self) -> Result<(), Error> {
        while !std::mem::take(&mut self.signalled) {
            self.receive().await?;
        }
        Ok(())
    }

    /// The next message, and its type.
    async fn receive(&mut self) -> io::Result<(u8, Message)> {
        let mut message = Message::default();
        self.read(&mut message, FIXED_HEADER).await?;
        let length = message.body_start().and_then(|header| header.checked_add(message.length(4)?));
        self.read(&mut message, length.ok_or(ErrorKind::InvalidData)? - FIXED_HEADER).await?;
        self.signalled |= message.bytes[1] == SIGNAL;
        Ok((message.bytes[1], message))
    }

    /// Never reads beyond the message, so that a descriptor stays with the one that it came with.
    async fn read(&self, message: &mut Message, mut left: usize) -> io::Result<()> {
        while left > 0 {
            let chunk = || -> io::Result<usize> {
                let (mut bytes, mut space) =
                    ([0; MAX_MESSAGE], [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))]);
                let mut control = RecvAncillaryBuffer::new(&mut space);
                let into = &mut [IoSliceMut::new(&mut bytes[..left.min(MAX_MESSAGE)])];
                // A child that inherited the lock would delay every shutdown.
                let count = recvmsg(&self.socket, into, &mut control, RecvFlags::CMSG_CLOEXEC)?.bytes;
                for passed in control.drain() {
                    if let RecvAncillaryMessage::ScmRights(mut descriptors) = passed {
                        message.descriptor = descriptors.next();
                    }
                }
                message.bytes.extend(&bytes[..count.min(MAX_MESSAGE - message.bytes.len())]);
                Ok(count)
            };
            let count = self.socket.async_io(Interest::READABLE, chunk).await?;
            if count == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            left -= count;
        }
        Ok(())
    }
}

fn align(bytes: &mut Vec<u8>, to: usize) {
    bytes.resize(bytes.len().next_multiple_of(to), 0);
}

impl Argument<'_> {
    /// Returns its type code.
    fn write(&self, bytes: &mut Vec<u8>) -> u8 {
        align(bytes, 4);
        match self {
            Argument::Text(text) => {
                bytes.extend((text.len() as u32).to_le_bytes().into_iter().chain(text.bytes()).chain([0]));
                b's'
            }
            Argument::Int(number) => {
                bytes.extend(number.to_le_bytes());
                b'i'
            }
        }
    }
}

fn encode(serial: u32, object: Object, method: &str, arguments: &[Argument<'_>]) -> Vec<u8> {
    let (mut fields, mut body) = (Vec::new(), Vec::new());
    let signature: Vec<u8> = arguments.iter().map(|argument| argument.write(&mut body)).collect();
    for (field, code, text) in [
        (FIELD_PATH, b'o', object.path),
        (FIELD_INTERFACE, b's', object.interface),
        (FIELD_MEMBER, b's', method),
        (FIELD_DESTINATION, b's', object.name),
    ] {
        fields.extend([field, 1, code, 0]);
        Argument::Text(text).write(&mut fields);
        align(&mut fields, 8);
    }
    fields
        .extend([FIELD_SIGNATURE, 1, b'g', 0, signature.len() as u8].into_iter().chain(signature).chain([0]));
    let mut message = vec![b'l', METHOD_CALL, 0, 1];
    message.extend([body.len() as u32, serial, fields.len() as u32].into_iter().flat_map(u32::to_le_bytes));
    message.extend(fields);
    align(&mut message, 8);
    message.extend(body);
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_large_signal_before_a_big_endian_reply_is_skipped_and_remembered() {
        let (socket, mut peer) = UnixStream::pair().unwrap();
        let mut bus = Connection { socket, serial: 0, signalled: false };
        for (kind, body) in [
            (SIGNAL, &[7; 3 * MAX_MESSAGE][..]),
            (METHOD_RETURN, b"\x01t\0\0\0\0\0\0\0\0\0\0\0\0\x01\x02"),
            (ERROR, b"\0\0\0\x02no\0"),
            (METHOD_RETURN, b"\x01t\0"),
        ] {
            let header = [[b'B', kind, 0, 1], (body.len() as u32).to_be_bytes(), [0, 0, 0, 1], [0; 4]];
            peer.write_all(&[header.as_flattened(), body].concat()).await.unwrap();
        }
        assert_eq!(bus.property(BUS, "P").await.unwrap(), 258);
        assert_eq!(bus.property(BUS, "P").await.unwrap_err().to_string(), "Get failed: no");
        assert!(matches!(bus.property(BUS, "P").await, Err(Error::Type("P"))));
        drop(peer);
        bus.signal().await.unwrap();
        assert!(matches!(bus.signal().await, Err(Error::Io(_))));
    }
}
