//! A snapshot of either form as a stream of bytes.

use std::io::{self, Write};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::Stream;
use sha2::{Digest, Sha256};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::Instant;

use super::write::Contents;
use super::{BUFFER, CHECKSUM, io_failed};
use crate::api::{SnapshotFormat, SnapshotSpec, SnapshotStream};
use crate::aside;
use crate::error::{Error, NodeError, Result};
use crate::mvcc::Mvcc;
use crate::native_snapshot::Checkpoint;

/// Snapshots of a store that are written or read at once; others wait.
const AT_ONCE: usize = 2;
/// Time that one waits for its turn.
const TURN: Duration = Duration::from_secs(300);
/// Chunks that wait for the stream's reader.
const CHUNKS: usize = 4;
/// Time that the reader may take for all, and for each MiB more: what is given out keeps disk
/// and turn.
const READER: Duration = Duration::from_secs(600);
const READER_PER_MIB: Duration = Duration::from_secs(1);

/// Turns of the snapshots of one store.
pub(crate) struct Turns(Arc<Semaphore>);

impl Default for Turns {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(AT_ONCE)))
    }
}

/// Streams a snapshot as it is written.
///
/// What it consists of is put in order first, and all of its length is known then. Whoever
/// drops this or the stream ends the work.
pub(crate) async fn stream(mvcc: Arc<Mvcc>, turns: &Turns, spec: SnapshotSpec) -> Result<SnapshotStream> {
    let turn = tokio::time::timeout(TURN, turns.0.clone().acquire_owned()).await;
    let turn = turn.map_err(|_| NodeError::TooManyRequests)?.map_err(|_| NodeError::Stopped)?;
    let (begin, begun) = oneshot::channel();
    let (chunks, stream) = mpsc::channel(CHUNKS);
    let caller = Arc::new(());
    let (wanted, runtime) = (Arc::downgrade(&caller), Handle::current());
    tokio::task::spawn_blocking(move || {
        let contents = contents(&mvcc, wanted, &spec);
        // The state is not needed any more, however long the reader takes.
        drop(mvcc);
        let (contents, told) = match contents {
            Ok(contents) => {
                let told = (contents.size + CHECKSUM, contents.revision);
                (Some(contents), Ok(told))
            }
            Err(error) => (None, Err(error)),
        };
        if begin.send(told).is_ok()
            && let Some(contents) = contents
        {
            send(&contents, chunks, runtime);
        }
        drop(turn);
    });
    let (size, revision) =
        begun.await.map_err(|_| Error::Other("the snapshot writer ended early".into()))??;
    Ok(SnapshotStream { size, revision, chunks: Box::pin(Chunks { stream, left: size }) })
}

/// A snapshot that needs the state no more.
struct Taken {
    /// Bytes before the checksum.
    size: u64,
    revision: i64,
    write: Writing,
}

type Writing = Box<dyn Fn(&mut dyn Write) -> Result<()>>;

fn contents(mvcc: &Mvcc, wanted: Weak<()>, spec: &SnapshotSpec) -> Result<Taken> {
    let export = mvcc.export_view().while_wanted(wanted);
    let revision = export.stored().revision;
    if spec.format == SnapshotFormat::Native {
        if spec.since.is_some() {
            return Err(Error::Other("a native snapshot cannot be incremental".into()));
        }
        let files = Checkpoint::of(export.engine.as_ref())?;
        return Ok(Taken { size: files.size(), revision, write: Box::new(move |out| files.write(out)) });
    }
    if spec.since.is_none() {
        // To put it in order.
        let needed = mvcc.bytes_in_use().max(0) as u64;
        export.scratch.check_room(needed).map_err(io_failed)?;
    }
    let contents = Contents::of(&export, spec)?;
    Ok(Taken { size: contents.size(), revision, write: Box::new(move |out| contents.write(out)) })
}

/// Sends the database and its checksum, until nobody reads them.
fn send(contents: &Taken, chunks: mpsc::Sender<Result<Bytes>>, runtime: Handle) {
    let mib = u32::try_from(contents.size >> 20).unwrap_or(u32::MAX);
    let end = Instant::now() + READER + READER_PER_MIB * mib;
    let (summed, waiting) = std::sync::mpsc::sync_channel::<Bytes>(CHUNKS);
    let mut sender =
        Sender { chunks: chunks.clone(), runtime: runtime.clone(), end, summed, chunk: BytesMut::new() };
    // Summed up by a thread of its own: that takes as long as all the rest.
    let done = aside(
        "skiff-sum",
        || waiting.into_iter().fold(Sha256::new(), Digest::chain_update).finalize(),
        // There are no more chunks to sum up once the sender is gone.
        move || (contents.write)(&mut sender).and_then(|()| sender.flush().map_err(io_failed)),
    );
    let last = match done {
        Ok((sum, Ok(()))) => Ok(Bytes::copy_from_slice(&sum)),
        // A reader who was too slow may have made room since.
        Ok((_, Err(_))) if Instant::now() >= end => Err(ended_early()),
        Ok((_, Err(error))) | Err(error) => Err(error),
    };
    let _ = give(&chunks, &runtime, end, last);
}

/// Makes chunks of what is written.
struct Sender {
    chunks: mpsc::Sender<Result<Bytes>>,
    runtime: Handle,
    /// When the reader must have taken all.
    end: Instant,
    /// Takes the chunks too.
    summed: std::sync::mpsc::SyncSender<Bytes>,
    chunk: BytesMut,
}

fn give(
    chunks: &mpsc::Sender<Result<Bytes>>,
    runtime: &Handle,
    end: Instant,
    chunk: Result<Bytes>,
) -> io::Result<()> {
    let sent = runtime.block_on(async { tokio::time::timeout_at(end, chunks.send(chunk)).await });
    matches!(sent, Ok(Ok(()))).then_some(()).ok_or_else(|| io::ErrorKind::BrokenPipe.into())
}

impl Write for Sender {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.chunk.capacity() == 0 {
            self.chunk.reserve(BUFFER);
        }
        let taken = bytes.len().min(BUFFER - self.chunk.len());
        self.chunk.extend_from_slice(&bytes[..taken]);
        if self.chunk.len() == BUFFER {
            self.flush()?;
        }
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.chunk.is_empty() {
            return Ok(());
        }
        let chunk = std::mem::take(&mut self.chunk).freeze();
        // Whoever sums up takes all there is.
        let _ = self.summed.send(chunk.clone());
        give(&self.chunks, &self.runtime, self.end, Ok(chunk))
    }
}

/// The bytes, as many as were announced or an error.
struct Chunks {
    stream: mpsc::Receiver<Result<Bytes>>,
    left: u64,
}

impl Stream for Chunks {
    type Item = Result<Bytes>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let next = std::task::ready!(self.stream.poll_recv(cx));
        let missing = next.is_none() && self.left > 0;
        self.left = match &next {
            Some(Ok(chunk)) => self.left.saturating_sub(chunk.len() as u64),
            _ => 0,
        };
        Poll::Ready(if missing { Some(Err(ended_early())) } else { next })
    }
}

fn ended_early() -> Error {
    Error::Other("snapshot ended early: timed out waiting for its reader".to_owned())
}
