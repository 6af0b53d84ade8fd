//! Queries and responses on the wire: checks, EDNS and truncation. RFC 1035 and RFC 6891.

use std::time::Instant;

use hickory_proto::ProtoError;
use hickory_proto::op::{
    Edns, Header, HeaderCounts, Message, MessageType, Metadata, OpCode, Query, ResponseCode,
};
use hickory_proto::rr::{DNSClass, Name, Record, RecordType};
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder, BinEncodable, BinEncoder};

/// The largest query that is read.
pub(crate) const MAX_QUERY: usize = 4096;
/// The largest UDP response: it is not fragmented on any IPv6 link.
pub(crate) const MAX_UDP: u16 = 1232;
/// The largest one for a client without EDNS.
const PLAIN_UDP: u16 = 512;
/// An OPT record without options.
const OPT_BYTES: u16 = 11;
/// A compression pointer to the question's name.
const QUESTION_POINTER: u16 = 0xC000 | 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transport {
    Udp,
    Tcp,
}

/// A query, as far as it could be read.
pub(crate) struct Request {
    pub(crate) metadata: Metadata,
    query: Option<Query>,
    edns: bool,
    pub(crate) dnssec_ok: bool,
    /// The size limit of the response.
    pub(crate) room: u16,
    error: Option<ResponseCode>,
    pub(crate) transport: Transport,
    pub(crate) bytes: usize,
    pub(crate) received: Instant,
}

/// What a response says.
#[derive(Default)]
pub(crate) struct Answer {
    pub(crate) code: ResponseCode,
    pub(crate) authoritative: bool,
    pub(crate) authentic: bool,
    pub(crate) answers: Vec<Record>,
    pub(crate) authorities: Vec<Record>,
    pub(crate) additionals: Vec<Record>,
}

impl Answer {
    pub(crate) fn error(code: ResponseCode) -> Answer {
        Answer { code, ..Answer::default() }
    }
}

impl Request {
    /// `None` for what gets no response: less than a header, or itself a response.
    pub(crate) fn decode(packet: &[u8], transport: Transport) -> Option<Request> {
        let mut decoder = BinDecoder::new(packet);
        let Header { metadata, counts } = Header::read(&mut decoder).ok()?;
        if metadata.message_type != MessageType::Query {
            return None;
        }
        let room = if transport == Transport::Udp { PLAIN_UDP } else { u16::MAX };
        let mut request = Request {
            metadata,
            query: None,
            edns: false,
            dnssec_ok: false,
            room,
            error: None,
            transport,
            bytes: packet.len(),
            received: Instant::now(),
        };
        request.error = request.read(&mut decoder, counts).err();
        Some(request)
    }

    fn read(&mut self, decoder: &mut BinDecoder, counts: HeaderCounts) -> Result<(), ResponseCode> {
        if self.metadata.op_code != OpCode::Query {
            return Err(ResponseCode::NotImp);
        }
        // IXFR has a record of authority; OPT and TSIG are additional.
        if counts.queries != 1 || counts.answers > 0 || counts.authorities > 1 || counts.additionals > 2 {
            return Err(ResponseCode::FormErr);
        }
        let query = self.query.insert(Query::read(decoder).map_err(|_| ResponseCode::FormErr)?);
        let records = usize::from(counts.authorities + counts.additionals);
        let (_, edns, _) = Message::read_records(decoder, records, true, OpCode::Query)
            .map_err(|_| ResponseCode::FormErr)?;
        if let Some(edns) = edns {
            (self.edns, self.dnssec_ok) = (true, edns.flags().dnssec_ok);
            self.room = self.room.max(edns.max_payload().min(MAX_UDP));
            if edns.version() != 0 {
                return Err(ResponseCode::BADVERS);
            }
        }
        if query.query_class != DNSClass::IN
            || matches!(query.query_type, RecordType::AXFR | RecordType::IXFR)
        {
            return Err(ResponseCode::Refused);
        }
        Ok(())
    }

    /// Its question, or the error that it gets.
    pub(crate) fn query(&self) -> Result<&Query, ResponseCode> {
        match self.error {
            Some(code) => Err(code),
            None => self.query.as_ref().ok_or(ResponseCode::FormErr),
        }
    }

    /// Replaces `packet` by the response, with as many records as fit.
    pub(crate) fn encode(&self, answer: &Answer, packet: &mut Vec<u8>) -> Result<(), ProtoError> {
        packet.clear();
        let mut encoder = BinEncoder::new(packet);
        let header = encoder.place::<Header>()?;
        let mut counts = HeaderCounts::default();
        let mut metadata = Metadata::response_from_request(&self.metadata);
        metadata.response_code = answer.code;
        metadata.authoritative = answer.authoritative;
        metadata.recursion_available = true;
        metadata.authentic_data = answer.authentic && (self.dnssec_ok || self.metadata.authentic_data);
        if let Some(query) = &self.query {
            query.emit(&mut encoder)?;
            counts.queries = 1;
            encoder.set_max_size(self.room - if self.edns { OPT_BYTES } else { 0 });
            let mut section = |records: &[Record], count: &mut u16| {
                *count = records.iter().take_while(|record| emit(record, &query.name, &mut encoder)).count()
                    as u16;
                usize::from(*count) == records.len()
            };
            // A client can do without additional records, so their loss does not send it to TCP (RFC 2181, 9).
            metadata.truncation = !section(&answer.answers, &mut counts.answers)
                || !section(&answer.authorities, &mut counts.authorities);
            if !metadata.truncation {
                section(&answer.additionals, &mut counts.additionals);
            }
        }
        if self.edns {
            encoder.set_max_size(self.room);
            let mut edns = Edns::new();
            edns.set_max_payload(MAX_UDP).set_dnssec_ok(self.dnssec_ok).set_rcode_high(answer.code.high());
            edns.emit(&mut encoder)?;
            counts.additionals += 1;
        }
        header.replace(&mut encoder, Header { metadata, counts })
    }
}

/// Appends a record, or nothing if it does not fit.
fn emit(record: &Record, asked: &Name, encoder: &mut BinEncoder) -> bool {
    let start = encoder.offset();
    // The encoder stops compressing after 120 names, too early for a large headless Service.
    let emitted = if record.name == *asked { emit_as_asked(record, encoder) } else { record.emit(encoder) };
    if emitted.is_err() {
        encoder.set_offset(start);
        encoder.trim();
    }
    emitted.is_ok()
}

fn emit_as_asked(record: &Record, encoder: &mut BinEncoder) -> Result<(), ProtoError> {
    encoder.emit_u16(QUESTION_POINTER)?;
    record.record_type().emit(encoder)?;
    record.dns_class.emit(encoder)?;
    encoder.emit_u32(record.ttl)?;
    let length = encoder.place::<u16>()?;
    record.data.emit(encoder)?;
    let bytes = encoder.len_since_place(&length) as u16;
    length.replace(encoder, bytes)
}
