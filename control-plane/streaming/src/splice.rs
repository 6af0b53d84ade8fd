//! Passes an upgraded connection through. Upstream: `UpgradeAwareHandler` in apimachinery/pkg/util/proxy.

use std::pin::pin;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, copy, sink, split};
use tokio::time::timeout;

use crate::Io;

/// How long one direction goes on after the other has ended. Closing a socket that has unread bytes resets it,
/// and the peer would lose the output that it has not read yet.
const LINGER: Duration = Duration::from_secs(30);

/// Copies bytes both ways until both have ended, or for 30 seconds after one has.
pub async fn splice(client: impl Io, backend: impl Io) {
    let ((from_client, to_client), (from_backend, to_backend)) = (split(client), split(backend));
    let upload = async {
        let mut from_client = from_client;
        if !forward(&mut from_client, to_backend).await {
            // The backend takes no more input; its output may still be on the way.
            let _ = copy(&mut from_client, &mut sink()).await;
        }
    };
    let download = async {
        forward(from_backend, to_client).await;
    };
    both_ways(upload, download).await;
}

/// Copies to the end and half-closes; false where the copy broke off.
async fn forward(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> bool {
    let copied = copy(&mut from, &mut to).await;
    let _ = to.shutdown().await;
    copied.is_ok()
}

/// Runs two directions independently, so that back-pressure on one never stalls the other.
pub(crate) async fn both_ways(upload: impl Future<Output = ()>, download: impl Future<Output = ()>) {
    let (mut upload, mut download) = (pin!(upload), pin!(download));
    let lingered = tokio::select! {
        () = &mut upload => timeout(LINGER, download).await,
        () = &mut download => timeout(LINGER, upload).await,
    };
    if lingered.is_err() {
        tracing::debug!("closing a half-closed stream");
    }
}
