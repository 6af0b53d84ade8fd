//! Copies the bytes of an upgraded connection both ways.

use std::pin::pin;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, split};
use tokio::time::{Instant, sleep_until};

/// How long one direction may be silent after the other has ended.
const LINGER: Duration = Duration::from_secs(30);
const BUFFER: usize = 16 << 10;

/// Ends when both sides have closed, when the client has gone, or after a silence.
///
/// When the runtime closes, the client is still read from: closing a socket with unread input sends a reset,
/// which would destroy the last output and the exit code on their way.
pub(crate) async fn relay(
    client: impl AsyncRead + AsyncWrite,
    runtime: impl AsyncRead + AsyncWrite,
    idle_timeout: Duration,
) {
    let ((mut from_client, to_client), (mut from_runtime, to_runtime)) = (split(client), split(runtime));
    let active = Mutex::new(Instant::now());
    let mut input = pin!(async {
        if copy(&mut from_client, to_runtime, &active).await.is_err() {
            let _ = tokio::io::copy(&mut from_client, &mut tokio::io::sink()).await;
        }
    });
    let mut output = pin!(copy(&mut from_runtime, to_client, &active));
    let rest = async {
        tokio::select! {
            () = &mut input => {
                *active.lock() = Instant::now();
                tokio::select! { _ = &mut output => {}, () = silence(&active, LINGER) => {} }
            }
            written = &mut output => if written.is_ok() {
                let _ = tokio::time::timeout(LINGER, &mut input).await;
            }
        }
    };
    tokio::select! { () = rest => {}, () = silence(&active, idle_timeout) => {} }
}

/// Fails only if a write does: a reader that breaks has ended, as many clients do without closing TLS.
async fn copy(
    from: &mut (impl AsyncRead + Unpin),
    mut to: impl AsyncWrite + Unpin,
    active: &Mutex<Instant>,
) -> std::io::Result<()> {
    let mut buffer = vec![0; BUFFER];
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        to.write_all(&buffer[..length]).await?;
        to.flush().await?;
        *active.lock() = Instant::now();
    }
    to.shutdown().await
}

async fn silence(active: &Mutex<Instant>, length: Duration) {
    loop {
        let deadline = *active.lock() + length;
        if deadline <= Instant::now() {
            return;
        }
        sleep_until(deadline).await;
    }
}
