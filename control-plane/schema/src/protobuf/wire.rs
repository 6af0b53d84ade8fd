//! The protobuf wire format: varints and length-delimited fields. Upstream: the helpers in each
//! `generated.pb.go`.

use super::ProtobufError;

/// How a value is laid out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wire<'a> {
    Varint(u64),
    Fixed64(u64),
    Bytes(&'a [u8]),
    Fixed32(u32),
}

impl<'a> Wire<'a> {
    /// The bytes of a text, a message or a packed list.
    pub(super) fn bytes(self) -> Result<&'a [u8], ProtobufError> {
        match self {
            Wire::Bytes(bytes) => Ok(bytes),
            _ => Err(malformed("expected a length-delimited field")),
        }
    }

    pub(super) fn text(self) -> Result<String, ProtobufError> {
        // Go takes any bytes for a text; JSON has no place for them.
        Ok(String::from_utf8_lossy(self.bytes()?).into_owned())
    }

    pub(super) fn varint(self) -> Result<u64, ProtobufError> {
        match self {
            Wire::Varint(value) => Ok(value),
            _ => Err(malformed("expected a varint")),
        }
    }
}

pub(super) fn malformed(problem: &str) -> ProtobufError {
    ProtobufError::Malformed(format!("proto: {problem}"))
}

/// Reads a message's fields one after the other.
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    /// The next field: its number and value.
    pub(super) fn next(&mut self) -> Result<Option<(u32, Wire<'a>)>, ProtobufError> {
        if self.0.is_empty() {
            return Ok(None);
        }
        let key = self.varint()?;
        let tag = u32::try_from(key >> 3).ok().filter(|tag| *tag != 0);
        let tag = tag.ok_or_else(|| malformed("invalid field number"))?;
        let wire = match key & 7 {
            0 => Wire::Varint(self.varint()?),
            1 => Wire::Fixed64(u64::from_le_bytes(self.array()?)),
            2 => {
                let length = usize::try_from(self.varint()?).unwrap_or(usize::MAX);
                Wire::Bytes(self.take(length)?)
            }
            5 => Wire::Fixed32(u32::from_le_bytes(self.array()?)),
            _ => return Err(malformed("unknown wire type")),
        };
        Ok(Some((tag, wire)))
    }

    pub(super) fn varint(&mut self) -> Result<u64, ProtobufError> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.take(1)?[0];
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(malformed("integer overflow"))
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], ProtobufError> {
        self.take(N)?.try_into().map_err(|_| malformed("unexpected EOF"))
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], ProtobufError> {
        let (taken, rest) = self.0.split_at_checked(length).ok_or_else(|| malformed("unexpected EOF"))?;
        self.0 = rest;
        Ok(taken)
    }
}

/// Writes fields.
#[derive(Default)]
pub(crate) struct Writer(pub(crate) Vec<u8>);

impl Writer {
    fn raw(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.0.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.0.push(value as u8);
    }

    pub(crate) fn varint(&mut self, tag: u32, value: u64) {
        self.raw(u64::from(tag) << 3);
        self.raw(value);
    }

    pub(crate) fn double(&mut self, tag: u32, value: f64) {
        self.raw(u64::from(tag) << 3 | 1);
        self.0.extend_from_slice(&value.to_le_bytes());
    }

    pub(crate) fn bytes(&mut self, tag: u32, bytes: &[u8]) {
        self.header(tag, bytes.len());
        self.0.extend_from_slice(bytes);
    }

    /// What precedes a field of so many bytes.
    pub(crate) fn header(&mut self, tag: u32, length: usize) {
        self.raw(u64::from(tag) << 3 | 2);
        self.raw(length as u64);
    }

    /// A message, whose length is known when it is written.
    pub(crate) fn message<E>(
        &mut self,
        tag: u32,
        write: impl FnOnce(&mut Self) -> Result<(), E>,
    ) -> Result<(), E> {
        self.raw(u64::from(tag) << 3 | 2);
        let start = self.0.len();
        // Most lengths take one byte.
        self.0.push(0);
        write(self)?;
        let end = self.0.len();
        let length = end - start - 1;
        self.0[start] = length as u8;
        if length >= 0x80 {
            // The other bytes are appended, and then moved before the content.
            self.0[start] |= 0x80;
            self.raw((length >> 7) as u64);
            let appended = self.0.len() - end;
            self.0[start + 1..].rotate_right(appended);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_framed_as_bytes_are() {
        for length in [0, 1, 127, 128, 256, 16_383, 16_384] {
            let content: Vec<u8> = (1..=255).cycle().take(length).collect();
            let (mut found, mut expected) = (Writer::default(), Writer::default());
            expected.bytes(20, &content);
            let written = found.message(20, |out| {
                out.0.extend_from_slice(&content);
                Ok::<_, ProtobufError>(())
            });
            assert_eq!((written, found.0), (Ok(()), expected.0), "{length}");
        }
    }
}
