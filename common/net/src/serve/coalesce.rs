//! Write coalescing for HTTP/2 responses. Upstream: the batching of grpc-go's `loopyWriter`.
//!
//! The HTTP/2 library flushes each larger DATA frame before it writes the trailers: two system calls and two
//! client wakeups per response. Here writes are buffered until the connection can make no more progress,
//! however many responses that covers; then [`drive`] sends them.
//!
//! Other protocols are not buffered: nothing would drive an upgraded connection.

use std::future::{Future, poll_fn};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::frames::PREFACE;

/// Size of the buffer; larger writes bypass it. It holds several of a large response's 16 KiB frames.
const MAX_BUFFERED: usize = 128 << 10;
/// Capacity retained while the buffer is empty.
const IDLE_CAPACITY: usize = 4 << 10;

/// A stream that buffers its writes. Clones share the stream.
pub(super) struct CoalescingWriter<S>(Arc<Mutex<Inner<S>>>);

struct Inner<S> {
    stream: S,
    /// Whether the client speaks HTTP/2; `None` until its first bytes arrive.
    is_http2: Option<bool>,
    buffer: Vec<u8>,
    /// How many of these bytes were sent.
    sent: usize,
    /// False while the inner stream needs a flush.
    is_flushed: bool,
}

impl<S> Clone for CoalescingWriter<S> {
    fn clone(&self) -> Self {
        CoalescingWriter(self.0.clone())
    }
}

impl<S> CoalescingWriter<S> {
    pub(super) fn new(stream: S) -> Self {
        let inner = Inner { stream, is_http2: None, buffer: Vec::new(), sent: 0, is_flushed: true };
        CoalescingWriter(Arc::new(Mutex::new(inner)))
    }
}

/// Polls a connection, and sends what it has written each time.
pub(super) async fn drive<C, S, E>(mut connection: Pin<&mut C>, stream: &CoalescingWriter<S>) -> Result<(), E>
where
    C: Future<Output = Result<(), E>>,
    S: AsyncWrite + Unpin,
    E: From<io::Error>,
{
    poll_fn(|cx| {
        let ended = connection.as_mut().poll(cx);
        let mut stream = stream.0.lock();
        if stream.is_http2 != Some(true) {
            return ended;
        }
        // A failing connection may have written a GOAWAY.
        let sent = stream.send(cx);
        if sent.is_ready() {
            stream.buffer.shrink_to(IDLE_CAPACITY);
        }
        match sent {
            Poll::Ready(Err(error)) if ended.is_pending() => Poll::Ready(Err(error.into())),
            _ => ended,
        }
    })
    .await
}

impl<S: AsyncWrite + Unpin> Inner<S> {
    /// Writes and flushes the buffer.
    fn send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.sent < self.buffer.len() {
            let sent = ready!(Pin::new(&mut self.stream).poll_write(cx, &self.buffer[self.sent..]))?;
            if sent == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.sent += sent;
            self.is_flushed = false;
        }
        self.sent = 0;
        self.buffer.clear();
        if !self.is_flushed {
            ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
            self.is_flushed = true;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for CoalescingWriter<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut inner = self.0.lock();
        let before = out.filled().len();
        ready!(Pin::new(&mut inner.stream).poll_read(cx, out))?;
        let first = &out.filled()[before..];
        // No HTTP/1 method starts like this.
        inner.is_http2.get_or_insert_with(|| first.starts_with(&PREFACE[..3]));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CoalescingWriter<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut inner = self.0.lock();
        if inner.is_http2 != Some(true) {
            return Pin::new(&mut inner.stream).poll_write_vectored(cx, bytes);
        }
        let length = bytes.iter().map(|part| part.len()).sum::<usize>();
        if length <= MAX_BUFFERED {
            if inner.buffer.len() + length > MAX_BUFFERED {
                ready!(inner.send(cx))?;
            }
            bytes.iter().for_each(|part| inner.buffer.extend_from_slice(part));
            return Poll::Ready(Ok(length));
        }
        ready!(inner.send(cx))?;
        inner.is_flushed = false;
        Pin::new(&mut inner.stream).poll_write_vectored(cx, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.lock().stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut inner = self.0.lock();
        match inner.is_http2 {
            Some(true) => Poll::Ready(Ok(())),
            _ => Pin::new(&mut inner.stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut inner = self.0.lock();
        ready!(inner.send(cx))?;
        Pin::new(&mut inner.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    use super::*;

    /// Counts what reaches the socket.
    struct Counted(DuplexStream, usize);

    impl AsyncRead for Counted {
        fn poll_read(
            mut self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            out: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            Pin::new(&mut self.0).poll_read(cx, out)
        }
    }

    impl AsyncWrite for Counted {
        fn poll_write(
            mut self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            self.1 += 1;
            Pin::new(&mut self.0).poll_write(cx, bytes)
        }

        fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.0).poll_flush(cx)
        }

        fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.0).poll_shutdown(cx)
        }
    }

    fn text(length: usize) -> Vec<u8> {
        (0..length).map(|at| (at % 251) as u8).collect()
    }

    /// Reads the first bytes, writes in parts, and finishes without a shutdown while the peer reads.
    async fn exchange(first: &[u8], parts: &[usize], room: usize) -> (Vec<u8>, usize) {
        let (mut client, server) = duplex(room);
        let total = parts.iter().sum();
        let mut stream = CoalescingWriter::new(Counted(server, 0));
        let driven = stream.clone();
        let write = async {
            stream.read_exact(&mut vec![0; first.len()]).await?;
            let all = text(total);
            let mut rest = &all[..];
            for part in parts {
                stream.write_all(&rest[..*part]).await?;
                stream.flush().await?;
                rest = &rest[*part..];
            }
            // A connection waits for its client.
            stream.read_exact(&mut [0]).await.map(drop)
        };
        tokio::pin!(write);
        let talk = async {
            client.write_all(first).await.unwrap();
            let mut came = vec![0; total];
            client.read_exact(&mut came).await.unwrap();
            client.write_all(&[0]).await.unwrap();
            came
        };
        let (driven_to, came) = tokio::join!(drive::<_, _, io::Error>(write, &driven), talk);
        driven_to.unwrap();
        let writes = driven.0.lock().stream.1;
        (came, writes)
    }

    #[tokio::test]
    async fn consecutive_writes_are_coalesced() {
        let (came, writes) = exchange(PREFACE, &[300, 10, 5000], 1 << 20).await;
        assert_eq!((came, writes), (text(5310), 1));
        let (came, writes) = exchange(b"GET / HTTP/1.1\r\n\r\n", &[300, 10, 5000], 1 << 20).await;
        assert_eq!((came, writes), (text(5310), 3), "others are served as they want it");
    }

    #[tokio::test]
    async fn a_slow_client_gets_everything_in_order() {
        for room in [7, 100, 5000, MAX_BUFFERED + 5000] {
            let parts = [1, MAX_BUFFERED, 7, MAX_BUFFERED + 1, MAX_BUFFERED - 1, 3 * MAX_BUFFERED, 5];
            let (came, _) = exchange(PREFACE, &parts, room).await;
            assert!(came == text(parts.iter().sum()), "room for {room} bytes");
        }
    }

    #[tokio::test]
    async fn shutdown_flushes_the_buffer() {
        let (mut client, server) = duplex(10);
        let mut stream = CoalescingWriter::new(server);
        client.write_all(&PREFACE[..3]).await.unwrap();
        stream.read_exact(&mut [0; 3]).await.unwrap();
        stream.write_all(&text(1000)).await.unwrap();
        let mut came = Vec::new();
        let (ended, read) = tokio::join!(stream.shutdown(), client.read_to_end(&mut came));
        ended.unwrap();
        assert_eq!((read.unwrap(), came), (1000, text(1000)));
    }
}
