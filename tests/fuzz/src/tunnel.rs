//! The tunnel: whatever frames its peer sends, no task of it panics, and it ends when the connection does.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use skiff_tunnel::{Acceptor, End, Incoming, Options, Target, Tunnel};
use tokio::io::{self, AsyncWriteExt};

/// A tunnel whose driver has panicked never ends.
const TIMEOUT: Duration = Duration::from_secs(50);

#[derive(Default)]
struct Echo {
    was_opened: AtomicBool,
}

#[async_trait::async_trait]
impl Acceptor for Echo {
    async fn accept(&self, incoming: Incoming) {
        self.was_opened.store(true, Ordering::Relaxed);
        let Ok(stream) = incoming.accept() else { return };
        let (mut reader, mut writer) = io::split(stream);
        let _ = io::copy(&mut reader, &mut writer).await;
        let _ = writer.shutdown().await;
    }
}

/// A client's binary WebSocket message, masked with zeros.
fn message(frame: &[u8]) -> Vec<u8> {
    [&[0x82, 0x80 | 126, 0, frame.len() as u8, 0, 0, 0, 0], frame].concat()
}

/// Whether the peer has opened a stream.
pub(crate) fn check(input: &[u8]) -> bool {
    let (ours, mut peer) = io::duplex(1 << 20);
    let echo = Arc::new(Echo::default());
    let serve = async {
        let options = Options { max_streams: 4, frame_bytes: 64, window_bytes: 200, ..Options::default() };
        let Ok(tunnel) = Tunnel::start(ours, End::Server, options, echo.clone()).await else { return };
        let _stream = tunnel.open(Target::tcp("peer:1").expect("a target")).await;
        tunnel.ended().await;
    };
    let send = async move {
        for frame in crate::split(input) {
            if peer.write_all(&message(frame)).await.is_err() {
                break;
            }
            // One turn for the driver, and one for the tasks that it wakes.
            tokio::task::yield_now().await;
            tokio::task::yield_now().await;
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    let both = async { tokio::join!(serve, send) };
    runtime.block_on(async { tokio::time::timeout(TIMEOUT, both).await }).expect("the tunnel ends");
    echo.was_opened.load(Ordering::Relaxed)
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let frame = |kind: u8, stream: u8, payload: &[u8]| [&[kind, 0, 0, 0, stream], payload].concat();
    let hello = frame(0, 0, b"SKFT\0\x01\0\x02\0\0\0\x08\0\0\0\x10\0\0\0\x08");
    let open = |stream| frame(1, stream, b"\x03tcpnode:10250");
    let (accept, refuse) = (frame(2, 2, b""), frame(3, 2, b"\0\x01no"));
    let data = |stream| frame(4, stream, &[b'x'; 40]);
    let (credit, finish, reset) = (frame(5, 1, &[0, 0, 1, 0]), frame(6, 1, b""), frame(7, 3, b""));
    let (ping, pong, close) = (frame(8, 0, &[1; 8]), frame(9, 0, &[0; 8]), frame(10, 0, b"done"));
    let (leave, announce) = (frame(11, 0, b""), frame(12, 0, &[1; 9]));
    vec![
        crate::join(&[hello.clone(), open(1), accept, data(1), data(2), credit, finish, ping]),
        crate::join(&[hello, open(1), open(3), refuse, data(3), reset, announce, pong, leave, close]),
    ]
}
