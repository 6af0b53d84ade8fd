//! Bridges async streams and blocking readers and writers.

use std::io::{self, Read, Write};

use bytes::{Buf, Bytes, BytesMut};
use futures::StreamExt;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;

use crate::{ByteStream, Error, Result};

/// Bytes sent at a time.
pub(crate) const CHUNK: usize = 256 << 10;
/// Chunks buffered for the reader.
const CHUNKS: usize = 4;

/// A chunk; `None` marks a clean end of file.
type Sent = Result<Option<Bytes>>;

/// A blocking stream reader, for its own thread.
pub(crate) struct Incoming {
    pieces: mpsc::Receiver<Sent>,
    piece: Bytes,
    ended: bool,
    task: AbortHandle,
}

/// Aborts reading a stream when it is dropped.
pub(crate) struct Reading(AbortHandle);

impl Drop for Reading {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Incoming {
    /// A task polls the stream, so the thread does not continue after the runtime stops.
    pub(crate) fn new(mut stream: ByteStream) -> Self {
        let (pieces, sent) = mpsc::channel(CHUNKS);
        let task = tokio::spawn(async move {
            loop {
                let piece = stream.next().await.transpose();
                let ends = !matches!(piece, Ok(Some(_)));
                if pieces.send(piece).await.is_err() || ends {
                    return;
                }
            }
        });
        Self { pieces: sent, piece: Bytes::new(), ended: false, task: task.abort_handle() }
    }

    /// A guard for a cancellable wait on the thread.
    pub(crate) fn reading(&self) -> Reading {
        Reading(self.task.clone())
    }
}

impl Read for Incoming {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() && !self.ended {
            let given_up = || Err(Error::place("snapshot stream", "the reader was canceled"));
            match self.pieces.blocking_recv().unwrap_or_else(given_up).map_err(io::Error::other)? {
                Some(piece) => self.piece = piece,
                None => self.ended = true,
            }
        }
        let len = out.len().min(self.piece.len());
        self.piece.copy_to_slice(&mut out[..len]);
        Ok(len)
    }
}

/// Recovers an error that passed through a reader or writer; otherwise converts it with `or`.
pub(crate) fn unwrapped(error: io::Error, or: impl FnOnce(io::Error) -> Error) -> Error {
    error.downcast::<Error>().unwrap_or_else(or)
}

/// A blocking stream writer, for its own thread.
pub(crate) struct Outgoing {
    pieces: mpsc::Sender<Sent>,
    buffer: BytesMut,
}

/// A writer and the stream of its output. Dropping the writer before [`Outgoing::finish`] fails the
/// stream, so that partial output is never taken as complete.
pub(crate) fn pipe() -> (Outgoing, ByteStream) {
    let (pieces, sent) = mpsc::channel::<Sent>(CHUNKS);
    let stream = futures::stream::unfold(Some(sent), |sent| async {
        let mut sent = sent?;
        match sent.recv().await {
            Some(Ok(Some(piece))) => Some((Ok(piece), Some(sent))),
            Some(Ok(None)) => None,
            Some(Err(error)) => Some((Err(error), None)),
            None => Some((Err(Error::place("snapshot stream", "the writer was canceled")), None)),
        }
    });
    (Outgoing { pieces, buffer: BytesMut::new() }, Box::pin(stream))
}

impl Outgoing {
    fn send(&self, sent: Sent) -> io::Result<()> {
        self.pieces.blocking_send(sent).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    /// Ends the stream.
    pub(crate) fn finish(mut self) -> io::Result<()> {
        self.flush()?;
        self.send(Ok(None))
    }

    /// Fails the stream with an error.
    pub(crate) fn fail(pieces: &mpsc::Sender<Sent>, error: Error) {
        // If the reader is gone, the error is irrelevant.
        let _ = pieces.blocking_send(Err(error));
    }

    /// For [`Outgoing::fail`], once the writer is wrapped in other writers.
    pub(crate) fn alarm(&self) -> mpsc::Sender<Sent> {
        self.pieces.clone()
    }
}

impl Write for Outgoing {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let len = bytes.len().min(CHUNK - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..len]);
        if self.buffer.len() == CHUNK {
            self.flush()?;
        }
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let piece = self.buffer.split().freeze();
        self.send(Ok(Some(piece)))
    }
}
