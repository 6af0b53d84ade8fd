//! gRPC's frames: a byte that says "not compressed", the length, the message.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;

use super::Failure;

const HEAD: usize = 5;
/// Largest message taken.
const MAX_MESSAGE: usize = 1 << 30;

/// A message as a frame.
pub(super) fn frame(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut frame = BytesMut::with_capacity(HEAD + length);
    frame.put_u8(0);
    frame.put_u32(length as u32);
    // There is room for it.
    let _ = message.encode(&mut frame);
    frame.freeze()
}

/// What came, until it is a whole message. One that came in one piece is not copied.
#[derive(Debug, Default)]
pub(super) struct Incoming {
    piece: Bytes,
    pieces: BytesMut,
}

impl Incoming {
    pub(super) fn push(&mut self, data: Bytes) {
        if self.piece.is_empty() && self.pieces.is_empty() {
            self.piece = data;
        } else {
            if !self.piece.is_empty() {
                self.pieces.extend_from_slice(&std::mem::take(&mut self.piece));
            }
            self.pieces.extend_from_slice(&data);
        }
    }

    /// The next message, if it is whole.
    pub(super) fn next(&mut self) -> Result<Option<Bytes>, Failure> {
        let seen: &[u8] = if self.piece.is_empty() { &self.pieces } else { &self.piece };
        let Some((mut head, rest)) = seen.split_at_checked(HEAD) else { return Ok(None) };
        if head.get_u8() != 0 {
            return Err(Failure::Odd("the response is compressed, but compression was not requested"));
        }
        let length = head.get_u32() as usize;
        if length > MAX_MESSAGE {
            return Err(Failure::Odd("the response contains a message larger than 1 GiB"));
        }
        if rest.len() < length {
            return Ok(None);
        }
        let mut whole = match self.piece.is_empty() {
            true => self.pieces.split_to(HEAD + length).freeze(),
            false => self.piece.split_to(HEAD + length),
        };
        whole.advance(HEAD);
        Ok(Some(whole))
    }
}

#[cfg(test)]
mod tests {
    use skiff_store::pb::etcdserverpb::PutRequest;

    use super::*;

    #[test]
    fn messages_are_found_however_they_are_cut() {
        let messages: Vec<_> = ["", "a", "some more"]
            .map(|key| PutRequest { key: Bytes::from(key), ..Default::default() })
            .into();
        let bytes: Vec<u8> = messages.iter().flat_map(|message| frame(message).to_vec()).collect();
        for size in 1..=bytes.len() {
            let (mut incoming, mut found) = (Incoming::default(), Vec::new());
            for piece in bytes.chunks(size) {
                incoming.push(Bytes::copy_from_slice(piece));
                while let Some(message) = incoming.next().unwrap() {
                    found.push(PutRequest::decode(message).unwrap());
                }
            }
            assert_eq!(found, messages, "pieces of {size}");
        }
        let mut incoming = Incoming::default();
        incoming.push(Bytes::from_static(&[0, 255, 255, 255, 255]));
        assert!(incoming.next().is_err());
    }
}
