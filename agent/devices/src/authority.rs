//! Replaces the `:authority` of HTTP/2 requests. A gRPC client that dials a Unix socket by its path, as most device
//! plugins do, sends that path, and the `h2` crate resets such a stream as malformed.
//!
//! No HPACK state is needed (RFC 7541). The new value is never longer, so the server's dynamic table keeps every
//! entry that the client's has, at the same index.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

const PREFACE_BYTES: usize = 24;
/// The default SETTINGS_MAX_FRAME_SIZE, which the server keeps.
const MAX_FRAME: usize = 16 << 10;
const HEADERS: u8 = 1;
const PADDED_OR_PRIORITY: u8 = 0x28;
/// The index of `:authority` in the static table.
const AUTHORITY: usize = 1;
/// An HPACK string of one letter.
const REPLACEMENT: &[u8] = b"\x01k";

/// Copies what a client sends, until that fails or ends.
pub(crate) async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    let mut preface = [0; PREFACE_BYTES];
    from.read_exact(&mut preface).await?;
    to.write_all(&preface).await?;
    loop {
        let mut head = [0u8; 9];
        from.read_exact(&mut head).await?;
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
        if length > MAX_FRAME {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut payload = vec![0; length];
        from.read_exact(&mut payload).await?;
        if head[3] == HEADERS && head[4] & PADDED_OR_PRIORITY == 0 {
            payload = rewrite(&payload).unwrap_or(payload);
            head[..3].copy_from_slice(&(payload.len() as u32).to_be_bytes()[1..]);
        }
        to.write_all(&head).await?;
        to.write_all(&payload).await?;
    }
}

/// `None` if the block has no literal `:authority`.
fn rewrite(block: &[u8]) -> Option<Vec<u8>> {
    let mut rest = block;
    loop {
        let (bits, is_literal) = match *rest.first()? {
            0x80.. => (7, false),
            0x40..0x80 => (6, true),
            0x20..0x40 => (5, false),
            _ => (4, true),
        };
        let index = integer(&mut rest, bits)?;
        if is_literal {
            let is_authority = index == AUTHORITY || (index == 0 && string(&mut rest)? == b":authority");
            let before = &block[..block.len() - rest.len()];
            if !string(&mut rest)?.is_empty() && is_authority {
                return Some([before, REPLACEMENT, rest].concat());
            }
        }
    }
}

fn integer(rest: &mut &[u8], bits: u32) -> Option<usize> {
    let mask = (1usize << bits) - 1;
    let mut value = usize::from(*rest.split_off_first()?) & mask;
    if value < mask {
        return Some(value);
    }
    for shift in [0, 7, 14, 21] {
        let byte = *rest.split_off_first()?;
        value += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

fn string<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = integer(rest, 7)?;
    rest.split_off(..length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_authority_is_replaced() {
        let block = b"\x83\x86\x45\x02/p\x41\x07/a.sock\x40\x02te\x01t";
        assert_eq!(rewrite(block).unwrap(), b"\x83\x86\x45\x02/p\x41\x01k\x40\x02te\x01t");
        assert_eq!(
            rewrite(b"\x3f\xe1\x1f\x40\x0a:authority\x03%2F").unwrap(),
            b"\x3f\xe1\x1f\x40\x0a:authority\x01k"
        );
        assert_eq!(rewrite(b"\x83\x86\xbe\xbf"), None);
        assert!((0..15).all(|length| rewrite(&block[..length]).is_none()));
    }
}
