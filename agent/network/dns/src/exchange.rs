//! One question to one upstream server. CoreDNS: `plugin/pkg/proxy`.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use hickory_proto::ProtoError;
use hickory_proto::op::{Edns, Header, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};

use crate::forward::Key;
use crate::wire::MAX_UDP;

/// Why a server gave no answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ExchangeError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("malformed message: {0}")]
    Malformed(#[from] ProtoError),
    #[error("it answered another question")]
    Mismatch,
    #[error("it answered {0}")]
    Code(ResponseCode),
}

/// A response that is NOERROR or NXDOMAIN, as it came and decoded. The caller sets the time limit.
pub(crate) async fn exchange(server: SocketAddr, key: &Key) -> Result<(Vec<u8>, Message), ExchangeError> {
    let mut edns = true;
    loop {
        let query = query(key, edns);
        let datagram = if key.force_tcp { None } else { over_udp(server, &query).await? };
        let packet = match datagram {
            Some(packet) => packet,
            None => Box::pin(over_tcp(server, &query)).await?,
        };
        let message = Message::from_vec(&packet).map_err(ProtoError::from)?;
        match message.metadata.response_code {
            ResponseCode::NoError | ResponseCode::NXDomain => return Ok((packet, message)),
            ResponseCode::FormErr | ResponseCode::NotImp if edns && message.edns.is_none() => edns = false,
            code => return Err(ExchangeError::Code(code)),
        }
    }
}

fn query(key: &Key, edns: bool) -> Message {
    let mut message = Message::new(rand::random(), MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.metadata.authentic_data = true;
    message.metadata.checking_disabled = key.checking_disabled;
    message.add_query(Query::query(key.name.clone(), key.kind));
    if edns {
        message.edns.insert(Edns::new()).set_max_payload(MAX_UDP).set_dnssec_ok(key.dnssec_ok);
    }
    message
}

/// The header of a packet, if that is the response to `query`.
fn matching(query: &Message, packet: &[u8]) -> Option<Header> {
    let mut decoder = BinDecoder::new(packet);
    let header = Header::read(&mut decoder).ok()?;
    let same_question = match header.counts.queries {
        1 => query.queries.first() == Some(&Query::read(&mut decoder).ok()?),
        // An error need not repeat it.
        0 => !matches!(header.metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain),
        _ => false,
    };
    let is_response = header.metadata.message_type == MessageType::Response;
    (is_response && same_question && header.metadata.id == query.metadata.id).then_some(header)
}

/// `None` if the response is truncated. Each query has a socket of its own, whose port the kernel picks at random.
async fn over_udp(server: SocketAddr, query: &Message) -> Result<Option<Vec<u8>>, ExchangeError> {
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    socket.send(&query.to_vec()?).await?;
    // One byte more shows that a server has sent more than it may.
    let mut packet = vec![0; usize::from(MAX_UDP) + 1];
    loop {
        let length = socket.recv(&mut packet).await?;
        if let Some(header) = matching(query, &packet[..length]) {
            packet.truncate(length);
            return Ok((!header.metadata.truncation && length <= MAX_UDP.into()).then_some(packet));
        }
    }
}

async fn over_tcp(server: SocketAddr, query: &Message) -> Result<Vec<u8>, ExchangeError> {
    let mut stream = TcpStream::connect(server).await?;
    write_frame(&mut stream, &query.to_vec()?).await?;
    let packet = read_frame(&mut stream, u16::MAX.into()).await?;
    matching(query, &packet).map(|_| packet).ok_or(ExchangeError::Mismatch)
}

/// Reads a message of at most `most` bytes from a TCP stream.
pub(crate) async fn read_frame(stream: &mut (impl AsyncRead + Unpin), most: usize) -> io::Result<Vec<u8>> {
    let length = stream.read_u16().await?;
    if usize::from(length) > most {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut packet = Vec::new();
    match stream.take(length.into()).read_to_end(&mut packet).await? == usize::from(length) {
        true => Ok(packet),
        false => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

/// Writes a message to a TCP stream, in one piece with its length.
pub(crate) async fn write_frame(stream: &mut (impl AsyncWrite + Unpin), packet: &[u8]) -> io::Result<()> {
    let length = u16::try_from(packet.len()).map_err(|_| io::ErrorKind::InvalidInput)?;
    stream.write_all(&[&length.to_be_bytes(), packet].concat()).await
}
