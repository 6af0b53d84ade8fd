//! Text as editors save it: UTF-8 with or without a byte order mark (BOM), or UTF-16 with one.

use std::borrow::Cow;
use std::io::{self, Read};
use std::path::Path;

/// Why bytes are no text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodingError {
    /// They are not UTF-8, and have no BOM of UTF-16.
    #[error("line {line}: invalid UTF-8; save the file as UTF-8")]
    Utf8 {
        /// The line of the first invalid byte, from 1.
        line: usize,
    },
    /// They are UTF-16 that is invalid or has no BOM.
    #[error("UTF-16 that is invalid or has no byte order mark; save the file as UTF-8")]
    Utf16,
}

/// Decodes text, without its BOM.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, EncodingError> {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, []) = bytes.as_chunks() else { return Err(EncodingError::Utf16) };
        let text: Result<String, _> = char::decode_utf16(pairs.iter().copied().map(unit)).collect();
        text.map(Cow::Owned).map_err(|_| EncodingError::Utf16)
    };
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        // UTF-16 without a BOM is valid UTF-8 as long as it is ASCII.
        [0, _, ..] | [_, 0, ..] => Err(EncodingError::Utf16),
        _ => match std::str::from_utf8(bytes) {
            Ok(text) => Ok(text.trim_start_matches('\u{feff}').into()),
            Err(error) => Err(EncodingError::Utf8 {
                line: bytes[..error.valid_up_to()].split(|byte| *byte == b'\n').count(),
            }),
        },
    }
}

/// Reads a text file of at most `max_bytes`. It may be a device without an end.
pub fn read(path: impl AsRef<Path>, max_bytes: usize) -> io::Result<String> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(max_bytes as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > max_bytes {
        return Err(io::Error::new(
            io::ErrorKind::FileTooLarge,
            format!("the file is larger than {max_bytes} bytes"),
        ));
    }
    decode(&bytes).map(Cow::into_owned).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// A text whose lines end with LF, where they ended with CRLF or CR.
pub fn with_line_feeds(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_encoding_gives_the_same_text() {
        let (text, marked) = ("name: é😀\n", "\u{feff}name: é😀\n");
        let little: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [text.as_bytes(), marked.as_bytes(), &little, &big] {
            assert_eq!(decode(bytes).as_deref(), Ok(text));
        }
        assert_eq!(decode(&little[..little.len() - 1]), Err(EncodingError::Utf16));
        assert_eq!(decode(b"a: 1\nb: \xe9\n"), Err(EncodingError::Utf8 { line: 2 }));
    }
}
