//! File encryption.
//!
//! | bytes | what |
//! |---|---|
//! | 8 | `skiffenc` |
//! | 4 | version of the format, big endian: 1 |
//! | 8 | id of the key: of the SHA-256 of `skiff snapshot key id` and the key the beginning |
//! | 32 | salt, random for each file |
//! | then | chunks: 64 KiB of content, the last one less or as many, each with 16 bytes of tag |
//!
//! Each chunk is sealed with ChaCha20-Poly1305. Its key is derived from the key file by
//! HKDF-SHA-256, with the salt, and all 52 header bytes as the info, so a modified header fails to
//! decrypt. Its nonce is the chunk number in 11 big-endian bytes, plus a byte that is 1 for the
//! last chunk and 0 otherwise (the STREAM construction): a modified, missing, reordered or added
//! chunk is detected, as is truncation.

use std::io::{self, Read, Write};

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::{SecureRandom, SystemRandom};

use super::Key;
use crate::{Error, Result};

pub(super) const MAGIC: &[u8; 8] = b"skiffenc";
const FORMAT: u32 = 1;
const SALT: usize = 32;
const ID_AT: usize = MAGIC.len() + 4;
const SALT_AT: usize = ID_AT + Key::ID_LEN;
pub(super) const HEADER: usize = SALT_AT + SALT;
/// Bytes of content in a chunk.
pub(super) const CHUNK: usize = 64 << 10;
pub(super) const TAG: usize = 16;

/// Seals and opens the chunks of one file, in order.
struct Chunks {
    key: LessSafeKey,
    next: u64,
}

impl Chunks {
    /// `None` on a library error, which is not expected.
    fn new(key: &Key, header: &[u8; HEADER]) -> Option<Self> {
        let salt = Salt::new(HKDF_SHA256, &header[SALT_AT..]).extract(key.secret());
        let info: [&[u8]; 1] = [header];
        let key = UnboundKey::from(salt.expand(&info, &CHACHA20_POLY1305).ok()?);
        Some(Self { key: LessSafeKey::new(key), next: 0 })
    }

    fn nonce(&mut self, last: bool) -> Nonce {
        let mut nonce = [0; NONCE_LEN];
        nonce[3..NONCE_LEN - 1].copy_from_slice(&self.next.to_be_bytes());
        nonce[NONCE_LEN - 1] = last.into();
        // 2^64 chunks cannot be reached.
        self.next += 1;
        Nonce::assume_unique_for_key(nonce)
    }
}

/// An encrypting writer. The output is complete only after [`Sealer::finish`].
pub(super) struct Sealer<W> {
    out: W,
    chunks: Chunks,
    buffer: Vec<u8>,
}

impl<W: Write> Sealer<W> {
    pub(super) fn new(key: &Key, mut out: W) -> io::Result<Self> {
        let mut header = [0; HEADER];
        header[..MAGIC.len()].copy_from_slice(MAGIC);
        header[MAGIC.len()..ID_AT].copy_from_slice(&FORMAT.to_be_bytes());
        header[ID_AT..SALT_AT].copy_from_slice(&key.id_bytes());
        SystemRandom::new().fill(&mut header[SALT_AT..]).map_err(|_| cannot())?;
        let chunks = Chunks::new(key, &header).ok_or_else(cannot)?;
        out.write_all(&header)?;
        Ok(Self { out, chunks, buffer: Vec::with_capacity(CHUNK + TAG) })
    }

    fn seal(&mut self, last: bool) -> io::Result<()> {
        let nonce = self.chunks.nonce(last);
        let key = &self.chunks.key;
        key.seal_in_place_append_tag(nonce, Aad::empty(), &mut self.buffer).map_err(|_| cannot())?;
        self.out.write_all(&self.buffer)?;
        self.buffer.clear();
        Ok(())
    }

    pub(super) fn finish(mut self) -> io::Result<W> {
        self.seal(true)?;
        Ok(self.out)
    }
}

impl<W: Write> Write for Sealer<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // A full chunk waits for another byte: it may be the last one.
        if self.buffer.len() == CHUNK && !bytes.is_empty() {
            self.seal(false)?;
        }
        let len = bytes.len().min(CHUNK - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..len]);
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A decrypting reader. Each chunk is authenticated as read; completeness only at the end.
pub(super) struct Opener<R> {
    from: R,
    name: String,
    chunks: Chunks,
    /// The next sealed chunk, and the first byte after it.
    ahead: Vec<u8>,
    open: Vec<u8>,
    at: usize,
    ended: bool,
}

impl<R: Read> Opener<R> {
    /// Opens a file with whichever key encrypted it.
    pub(super) fn new(name: &str, mut from: R, keys: &[Key]) -> Result<Self> {
        let mut header = [0; HEADER];
        from.read_exact(&mut header).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => Error::damaged(name, "truncated header"),
            _ => crate::stream::unwrapped(error, |error| Error::place(name, error)),
        })?;
        let format = header[MAGIC.len()..ID_AT].iter().fold(0, |number, byte| number << 8 | u32::from(*byte));
        if format != FORMAT {
            return Err(Error::Refused(format!(
                "{name} is encrypted in format {format}, but this skiff reads format {FORMAT}: it was \
                 written by a newer version or is corrupt"
            )));
        }
        let id = &header[ID_AT..SALT_AT];
        let Some(key) = keys.iter().find(|key| key.id_bytes() == id) else {
            let given = match keys {
                [] => "no key was given".to_owned(),
                keys => format!("keys given: {}", keys.iter().map(Key::id).collect::<Vec<_>>().join(", ")),
            };
            let id = crate::sums::hex(id);
            return Err(Error::Refused(format!("{name} is encrypted with key {id}; {given}")));
        };
        let chunks = Chunks::new(key, &header).ok_or_else(|| Error::place(name, cannot()))?;
        let (ahead, open) = (Vec::with_capacity(CHUNK + TAG + 1), Vec::new());
        Ok(Self { from, name: name.to_owned(), chunks, ahead, open, at: 0, ended: false })
    }

    /// Opens the next chunk.
    fn next(&mut self) -> io::Result<()> {
        let missing = CHUNK + TAG + 1 - self.ahead.len();
        self.from.by_ref().take(missing as u64).read_to_end(&mut self.ahead)?;
        let last = self.ahead.len() <= CHUNK + TAG;
        let behind = if last { None } else { self.ahead.pop() };
        let nonce = self.chunks.nonce(last);
        let number = self.chunks.next;
        std::mem::swap(&mut self.open, &mut self.ahead);
        self.ahead.clear();
        self.ahead.extend(behind);
        let opened = self.chunks.key.open_in_place(nonce, Aad::empty(), &mut self.open);
        let len = opened.map(|content| content.len()).map_err(|_| {
            let what = if last { "it is truncated or its end was modified" } else { "it was modified" };
            io::Error::other(Error::damaged(&self.name, format_args!("{what} (encrypted chunk {number})")))
        })?;
        self.open.truncate(len);
        self.at = 0;
        self.ended = last;
        Ok(())
    }
}

impl<R: Read> Read for Opener<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.at == self.open.len() && !self.ended {
            self.next()?;
        }
        let len = out.len().min(self.open.len() - self.at);
        out[..len].copy_from_slice(&self.open[self.at..self.at + len]);
        self.at += len;
        Ok(len)
    }
}

fn cannot() -> io::Error {
    io::Error::other("failed to get random bytes from the system")
}
