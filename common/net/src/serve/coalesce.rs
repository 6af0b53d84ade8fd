//! Answers leave together.
//!
//! The HTTP/2 library has the socket take each DATA frame that is not small before it goes on with
//! the trailers behind it: two system calls, and twice a client that wakes, for one answer. Here
//! they wait until the connection has done all that it can for now, however many answers that are;
//! then [`drive`] sends them.
//!
//! Other protocols pass as they are: what they upgrade to has nobody who drives it.

use std::future::{Future, poll_fn};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::frames::PREFACE;

/// Bytes that wait, at most; more pass by. Several of the frames of 16 KiB that a large answer is cut into.
const MOST: usize = 128 << 10;
/// Room that is kept while nothing waits.
const KEPT: usize = 4 << 10;

/// A stream whose writes wait; its clones are the same one.
pub(super) struct CoalescingWriter<S>(Arc<Mutex<Inner<S>>>);

struct Inner<S> {
    stream: S,
    /// The client speaks HTTP/2; unknown until its first bytes are there.
    gathers: Option<bool>,
    waiting: Vec<u8>,
    /// How many of these bytes were sent.
    sent: usize,
    /// The stream below was not told yet to send what it has.
    is_flushed: bool,
}

impl<S> Clone for CoalescingWriter<S> {
    fn clone(&self) -> Self {
        CoalescingWriter(self.0.clone())
    }
}

impl<S> CoalescingWriter<S> {
    pub(super) fn new(stream: S) -> Self {
        let inner = Inner { stream, gathers: None, waiting: Vec::new(), sent: 0, is_flushed: true };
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
        if stream.gathers != Some(true) {
            return ended;
        }
        // One that fails may have written why.
        let sent = stream.send(cx);
        if sent.is_ready() {
            stream.waiting.shrink_to(KEPT);
        }
        match sent {
            Poll::Ready(Err(error)) if ended.is_pending() => Poll::Ready(Err(error.into())),
            _ => ended,
        }
    })
    .await
}

impl<S: AsyncWrite + Unpin> Inner<S> {
    /// Sends all that waits.
    fn send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.sent < self.waiting.len() {
            let sent = ready!(Pin::new(&mut self.stream).poll_write(cx, &self.waiting[self.sent..]))?;
            if sent == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.sent += sent;
            self.is_flushed = false;
        }
        self.sent = 0;
        self.waiting.clear();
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
        // No method of HTTP/1 begins so.
        inner.gathers.get_or_insert_with(|| first.starts_with(&PREFACE[..3]));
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
        if inner.gathers != Some(true) {
            return Pin::new(&mut inner.stream).poll_write_vectored(cx, bytes);
        }
        let length = bytes.iter().map(|part| part.len()).sum::<usize>();
        if length <= MOST {
            if inner.waiting.len() + length > MOST {
                ready!(inner.send(cx))?;
            }
            bytes.iter().for_each(|part| inner.waiting.extend_from_slice(part));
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
        match inner.gathers {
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

    /// Reads the first bytes, writes in parts, and ends without a shutdown, as long as somebody reads.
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
    async fn what_is_written_at_once_leaves_at_once() {
        let (came, writes) = exchange(PREFACE, &[300, 10, 5000], 1 << 20).await;
        assert_eq!((came, writes), (text(5310), 1));
        let (came, writes) = exchange(b"GET / HTTP/1.1\r\n\r\n", &[300, 10, 5000], 1 << 20).await;
        assert_eq!((came, writes), (text(5310), 3), "others are served as they want it");
    }

    #[tokio::test]
    async fn a_slow_client_gets_everything_in_order() {
        for room in [7, 100, 5000, MOST + 5000] {
            let parts = [1, MOST, 7, MOST + 1, MOST - 1, 3 * MOST, 5];
            let (came, _) = exchange(PREFACE, &parts, room).await;
            assert!(came == text(parts.iter().sum()), "room for {room} bytes");
        }
    }

    #[tokio::test]
    async fn an_end_sends_what_waits() {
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
