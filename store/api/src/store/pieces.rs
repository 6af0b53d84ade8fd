//! Chunked responses: each chunk is produced on a blocking thread, slightly ahead of the reader.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::Stream;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::error::{Error, NodeError, Result};

/// How long a chunk may stay unread. Until then its source state is pinned, including everything
/// deleted since.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);

/// A stream of items that may end with an error.
pub type Pieces<T> = Pin<Box<dyn Stream<Item = Result<T>> + Send>>;

/// Turns a blocking iterator into a stream. No thread waits for the reader. A reader that stalls
/// for a minute gets an error after the buffered items.
pub fn pieces<T: Send + 'static>(items: impl Iterator<Item = Result<T>> + Send + 'static) -> Pieces<T> {
    let (sender, receiver) = mpsc::channel(1);
    let fault = Arc::new(OnceLock::new());
    let told = Arc::clone(&fault);
    tokio::spawn(async move {
        if let Err(error) = make(items, &sender).await {
            // Set before the sender drops, which signals the end to the reader.
            let _ = told.set(error);
        }
    });
    Box::pin(futures::stream::unfold(Some((receiver, fault)), async |reading| {
        let (mut receiver, fault) = reading?;
        match (receiver.recv().await, fault.get()) {
            (Some(item), _) => Some((item, Some((receiver, fault)))),
            (None, Some(error)) => Some((Err(error.clone()), None)),
            (None, None) => None,
        }
    }))
}

async fn make<T, I>(mut items: I, sender: &mpsc::Sender<Result<T>>) -> Result<()>
where
    T: Send + 'static,
    I: Iterator<Item = Result<T>> + Send + 'static,
{
    loop {
        let made = tokio::task::spawn_blocking(move || (items.next(), items)).await;
        let (item, rest) =
            made.map_err(|error| Error::Other(format!("failed to build a response chunk: {error}")))?;
        let Some(item) = item else { return Ok(()) };
        items = rest;
        match timeout(SEND_TIMEOUT, sender.reserve()).await {
            Ok(Ok(room)) => room.send(item),
            // The reader is gone.
            Ok(Err(_)) => return Ok(()),
            Err(_) => return Err(NodeError::Timeout.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;

    use super::*;

    #[tokio::test]
    async fn they_come_in_order_and_end() {
        let all: Vec<_> = pieces((0..50).map(Ok)).map(Result::unwrap).collect().await;
        assert_eq!(all, (0..50).collect::<Vec<_>>());
    }

    #[tokio::test]
    async fn a_panic_is_no_end() {
        let items = (0..3).map(|item| if item < 2 { Ok(item) } else { panic!("as a test wants it") });
        let all: Vec<_> = pieces(items).collect().await;
        assert!(matches!(all[..], [Ok(0), Ok(1), Err(Error::Other(_))]), "{all:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn whoever_reads_nothing_is_waited_for_in_vain() {
        let mut slow = pieces((0..).map(Ok));
        assert_eq!(slow.next().await.unwrap().unwrap(), 0);
        tokio::time::sleep(2 * SEND_TIMEOUT).await;
        assert!(slow.next().await.unwrap().is_ok(), "it was ready");
        assert!(matches!(slow.next().await, Some(Err(Error::Node(NodeError::Timeout)))));
        assert!(slow.next().await.is_none());
    }
}
