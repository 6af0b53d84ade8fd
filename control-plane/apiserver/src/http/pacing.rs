//! Large bodies take turns, piece by piece. Encrypting or decrypting a hundred at once would keep every worker busy,
//! and each step of a health check or a heartbeat would queue behind them all.
//!
//! Upstream has no counterpart: Go preempts goroutines.

use axum::body::Body;
use bytes::Bytes;
use futures::{TryStreamExt, stream};
use tokio::sync::Mutex;

/// About what a response sends in one turn.
const PIECE_BYTES: usize = 256 << 10;

/// Request bodies that are kept.
pub(super) static ACCEPTED: Queue = Queue::new();
/// Those that are discarded. However many they are, the accepted ones do not wait behind them.
pub(super) static REFUSED: Queue = Queue::new();
static RESPONSES: Queue = Queue::new();

/// Bodies that take turns with each other.
pub(super) struct Queue(Mutex<()>);

impl Queue {
    const fn new() -> Queue {
        Queue(Mutex::const_new(()))
    }

    /// Waits for the bodies ahead, and lets the worker's other tasks run.
    pub(super) async fn wait(&self) {
        let _turn = self.0.lock().await;
        tokio::task::yield_now().await;
    }
}

/// The same response body, which waits for its turn after each piece.
pub(super) fn paced(body: Body) -> Body {
    let state = (body.into_data_stream(), Bytes::new(), 0_usize);
    Body::from_stream(stream::try_unfold(state, |(mut frames, mut rest, mut sent)| async move {
        if rest.is_empty() {
            let Some(frame) = frames.try_next().await? else { return Ok::<_, axum::Error>(None) };
            rest = frame;
        }
        if sent >= PIECE_BYTES {
            // In a task: a body whose client stops reading is no longer polled, and must not keep the turn.
            tokio::spawn(RESPONSES.wait()).await.map_err(axum::Error::new)?;
            sent = 0;
        }
        let length = rest.len().min(PIECE_BYTES);
        let piece = rest.split_to(length);
        Ok(Some((piece, (frames, rest, sent + length))))
    }))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_response_is_whole_while_another_is_not_read() {
        let bytes: Vec<u8> = (0..251_u8).cycle().take(3 * PIECE_BYTES + 1).collect();
        let mut unread = paced(Body::from(bytes.clone())).into_data_stream();
        assert_eq!(unread.try_next().await.unwrap().unwrap().len(), PIECE_BYTES);
        assert!(unread.try_next().now_or_never().is_none(), "it waits for its turn");
        let read = axum::body::to_bytes(paced(Body::from(bytes.clone())), usize::MAX).await.unwrap();
        assert_eq!(read, bytes);
    }
}
