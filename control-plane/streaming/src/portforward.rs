//! Port-forward over WebSocket: SPDY bytes in binary messages, unwrapped and never parsed.
//! Upstream: `TunnelingHandler` in apiserver/pkg/util/proxy.

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt, split};
use tokio_tungstenite::tungstenite::Message;

use crate::splice::both_ways;
use crate::{Io, websocket};

/// The client's WebSocket subprotocol.
pub const WEBSOCKET_PROTOCOL: &str = "SPDY/3.1+portforward.k8s.io";
/// The `X-Stream-Protocol-Version` inside it.
pub const SPDY_PROTOCOL: &str = "portforward.k8s.io";
/// The most bytes in a message to the client.
const CHUNK: usize = 32 << 10;

/// Joins a client's WebSocket to a kubelet's SPDY connection; both handshakes are done.
pub async fn tunnel(client: impl Io, kubelet: impl Io) {
    let (mut sender, mut receiver) = websocket::open(client).await;
    let (mut from_kubelet, mut to_kubelet) = split(kubelet);
    let upload = async {
        while let Some(bytes) = receiver.next().await {
            if to_kubelet.write_all(&bytes).await.is_err() || to_kubelet.flush().await.is_err() {
                return receiver.drain().await;
            }
        }
        let _ = to_kubelet.shutdown().await;
    };
    let download = async {
        let mut buffer = vec![0; CHUNK];
        loop {
            match from_kubelet.read(&mut buffer).await {
                Ok(0) => return sender.close(true).await,
                Err(_) => return sender.close(false).await,
                Ok(read) => {
                    if !sender.send(Message::Binary(Bytes::copy_from_slice(&buffer[..read]))).await {
                        return;
                    }
                }
            }
        }
    };
    both_ways(upload, download).await;
}
