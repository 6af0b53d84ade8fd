//! Wraps a snapshot.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::task::JoinHandle;
use zip::ZipWriter;
use zip::write::SimpleFileOptions;

use super::seal::Sealer;
use super::{Compression, Key};
use crate::stream::{CHUNK, Incoming, Outgoing, pipe, unwrapped};
use crate::sums::{Summing, Sums};
use crate::{ByteStream, Error, Result};

/// How a snapshot is to be wrapped.
pub(crate) struct Wrapping {
    /// Snapshot name, without extensions.
    pub(crate) base: String,
    pub(crate) compression: Compression,
    pub(crate) key: Option<Key>,
    /// Snapshot size; any other length is an error.
    pub(crate) size: u64,
    /// Counts processed bytes.
    pub(crate) done: Arc<AtomicU64>,
}

/// Wraps a snapshot. Returns the file, and its checksums once it is fully read.
pub(crate) fn wrap(content: ByteStream, wrapping: Wrapping) -> (ByteStream, JoinHandle<Result<Sums>>) {
    let (out, file) = pipe();
    let source = Incoming::new(content);
    let sums = tokio::task::spawn_blocking(move || {
        let alarm = out.alarm();
        let out = Summed { out, summing: Summing::default() };
        let written = write(source, &wrapping, out).map_err(|error| {
            let error = unwrapped(error, |error| Error::place(&wrapping.base, error));
            let told = Error::place(&wrapping.base, &error);
            Outgoing::fail(&alarm, error);
            told
        })?;
        Ok(written)
    });
    (file, sums)
}

fn write(source: Incoming, wrapping: &Wrapping, out: Summed) -> io::Result<Sums> {
    match &wrapping.key {
        Some(key) => compress(source, wrapping, Sealer::new(key, out)?)?.finish()?,
        None => compress(source, wrapping, out)?,
    }
    .finish()
}

fn compress<W: Write>(source: Incoming, wrapping: &Wrapping, mut out: W) -> io::Result<W> {
    match wrapping.compression {
        Compression::None => {
            copy(source, wrapping, &mut out)?;
            Ok(out)
        }
        Compression::Zip => {
            let mut zip = ZipWriter::new_stream(out);
            // ZIP64, for sizes above 4 GiB, must be chosen before the size is known.
            zip.start_file(&wrapping.base, SimpleFileOptions::default().large_file(true))?;
            copy(source, wrapping, &mut zip)?;
            Ok(zip.finish()?.into_inner())
        }
        Compression::Zstd => {
            let mut zstd = zstd::Encoder::new(out, 0)?;
            zstd.include_checksum(true)?;
            copy(source, wrapping, &mut zstd)?;
            zstd.finish()
        }
    }
}

/// Copies all of a snapshot, or fails.
fn copy(mut source: Incoming, wrapping: &Wrapping, out: &mut impl Write) -> io::Result<()> {
    let mut buffer = vec![0; CHUNK];
    let mut copied = 0;
    loop {
        let len = source.read(&mut buffer)?;
        if len == 0 {
            break;
        }
        out.write_all(&buffer[..len])?;
        copied += len as u64;
        wrapping.done.store(copied, Ordering::Relaxed);
    }
    if copied != wrapping.size {
        let what = format!("the store returned {copied} bytes of a snapshot of {} bytes", wrapping.size);
        return Err(io::Error::other(Error::place(&wrapping.base, what)));
    }
    Ok(())
}

/// Checksums the data sent to the backends.
struct Summed {
    out: Outgoing,
    summing: Summing,
}

impl Summed {
    fn finish(self) -> io::Result<Sums> {
        self.out.finish()?;
        Ok(self.summing.finish())
    }
}

impl Write for Summed {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let len = self.out.write(bytes)?;
        self.summing.update(&bytes[..len]);
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
