//! SPDY/3.1 frames, as far as exec and attach use them. Upstream: github.com/moby/spdystream.
//!
//! That library neither sends nor honours WINDOW_UPDATE, so there is no flow control but the connection's.

mod headers;

use bytes::{Buf, BufMut, Bytes, BytesMut};

pub use self::headers::Headers;
use self::headers::{Deflater, Inflater};

/// The value of `Upgrade`.
pub const UPGRADE: &str = "SPDY/3.1";
/// The header in which the protocol on top of SPDY is negotiated.
pub const PROTOCOL_HEADER: &str = "x-stream-protocol-version";

const VERSION: u16 = 3;
const CONTROL_BIT: u32 = 1 << 31;
const FIN: u8 = 1;
const HEAD: usize = 8;
/// The longest control frame, and the longest header block once inflated.
const MAX_CONTROL: usize = 64 << 10;
/// The longest data frame that is written. Longer ones are read in pieces.
const MAX_DATA: usize = 32 << 10;

const SYN_STREAM: u16 = 1;
const SYN_REPLY: u16 = 2;
const RST_STREAM: u16 = 3;
const PING: u16 = 6;
const GOAWAY: u16 = 7;
const HEADERS: u16 = 8;

/// A frame. SETTINGS, HEADERS, WINDOW_UPDATE and unknown types are skipped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Frame {
    /// Creates a stream.
    SynStream {
        /// Its id.
        stream: u32,
        /// Its headers.
        headers: Headers,
    },
    /// Accepts a stream.
    SynReply {
        /// Its id.
        stream: u32,
        /// The reply's headers.
        headers: Headers,
    },
    /// Bytes of a stream.
    Data {
        /// Its id.
        stream: u32,
        /// The bytes.
        data: Bytes,
        /// They are the sender's last.
        fin: bool,
    },
    /// Ends a stream in both directions.
    RstStream {
        /// Its id.
        stream: u32,
        /// SPDY's status code.
        status: u32,
    },
    /// A ping, or its reply.
    Ping {
        /// Odd where the client began it.
        id: u32,
    },
    /// The sender closes the connection.
    GoAway,
}

/// Why a connection cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Reading or writing failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The peer speaks another version.
    #[error("SPDY version {0} is not supported")]
    Version(u16),
    /// A control frame or its headers are over the limit.
    #[error("a SPDY control frame is longer than {MAX_CONTROL} bytes")]
    TooLong,
    /// A control frame ends before its fields do.
    #[error("a SPDY control frame is truncated")]
    Truncated,
    /// The headers are not a zlib stream with SPDY's dictionary.
    #[error("SPDY header compression failed")]
    Compression,
}

/// Reads the frames of one direction.
#[derive(Default)]
pub struct Decoder {
    inflater: Inflater,
    /// The data frame under way: its stream, the bytes still to come, and FIN.
    data: Option<(u32, usize, bool)>,
}

impl tokio_util::codec::Decoder for Decoder {
    type Item = Frame;
    type Error = Error;

    fn decode(&mut self, input: &mut BytesMut) -> Result<Option<Frame>, Error> {
        loop {
            if let Some((stream, left, fin)) = self.data {
                if input.is_empty() && left > 0 {
                    return Ok(None);
                }
                let data = input.split_to(left.min(input.len())).freeze();
                self.data = (left > data.len()).then(|| (stream, left - data.len(), fin));
                return Ok(Some(Frame::Data { stream, data, fin: fin && self.data.is_none() }));
            }
            let Some(mut head) = input.get(..HEAD) else { return Ok(None) };
            let (first, flags, length) = (head.get_u32(), head.get_u8(), head.get_uint(3) as usize);
            if first & CONTROL_BIT == 0 {
                input.advance(HEAD);
                self.data = Some((first, length, flags & FIN != 0));
                continue;
            }
            let version = ((first & !CONTROL_BIT) >> 16) as u16;
            if version != VERSION {
                return Err(Error::Version(version));
            }
            if length > MAX_CONTROL {
                return Err(Error::TooLong);
            }
            if input.len() < HEAD + length {
                return Ok(None);
            }
            let frame = input.split_to(HEAD + length);
            if let Some(frame) = self.control(first as u16, &frame[HEAD..])? {
                return Ok(Some(frame));
            }
        }
    }
}

impl Decoder {
    fn control(&mut self, kind: u16, body: &[u8]) -> Result<Option<Frame>, Error> {
        let from = |offset: usize| body.get(offset..).ok_or(Error::Truncated);
        let word = |offset| from(offset)?.try_get_u32().map_err(|_| Error::Truncated);
        let stream = || word(0).map(|id| id & !CONTROL_BIT);
        Ok(Some(match kind {
            SYN_STREAM => Frame::SynStream { stream: stream()?, headers: self.inflater.read(from(10)?)? },
            SYN_REPLY => Frame::SynReply { stream: stream()?, headers: self.inflater.read(from(4)?)? },
            RST_STREAM => Frame::RstStream { stream: stream()?, status: word(4)? },
            PING => Frame::Ping { id: word(0)? },
            GOAWAY => Frame::GoAway,
            // Later header blocks refer to this one.
            HEADERS => return self.inflater.read(from(4)?).map(|_| None),
            _ => return Ok(None),
        }))
    }
}

/// Writes the frames of one direction.
#[derive(Default)]
pub struct Encoder {
    deflater: Deflater,
}

impl tokio_util::codec::Encoder<Frame> for Encoder {
    type Error = Error;

    fn encode(&mut self, frame: Frame, output: &mut BytesMut) -> Result<(), Error> {
        let (kind, body) = match frame {
            Frame::Data { stream, mut data, fin } => loop {
                let piece = data.split_to(data.len().min(MAX_DATA));
                put(output, stream, if fin && data.is_empty() { FIN } else { 0 }, &piece);
                if data.is_empty() {
                    return Ok(());
                }
            },
            // No associated stream, priority 0, no credential slot.
            Frame::SynStream { stream, headers } => {
                (SYN_STREAM, [&stream.to_be_bytes()[..], &[0; 6], &self.deflater.write(&headers)?].concat())
            }
            Frame::SynReply { stream, headers } => {
                (SYN_REPLY, [&stream.to_be_bytes()[..], &self.deflater.write(&headers)?].concat())
            }
            Frame::RstStream { stream, status } => {
                (RST_STREAM, [stream.to_be_bytes(), status.to_be_bytes()].concat())
            }
            Frame::Ping { id } => (PING, id.to_be_bytes().to_vec()),
            Frame::GoAway => (GOAWAY, vec![0; 8]),
        };
        put(output, CONTROL_BIT | u32::from(VERSION) << 16 | u32::from(kind), 0, &body);
        Ok(())
    }
}

fn put(output: &mut BytesMut, first: u32, flags: u8, body: &[u8]) {
    output.put_u32(first);
    output.put_u8(flags);
    output.put_uint(body.len() as u64, 3);
    output.put_slice(body);
}
