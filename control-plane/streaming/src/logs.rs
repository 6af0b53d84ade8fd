//! A container's log as WebSocket messages. Upstream: `wsstream.Reader`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::{Stream, StreamExt};
use http::{HeaderMap, Response};
use tokio_tungstenite::tungstenite::Message;

use crate::Io;
use crate::websocket::{self, HandshakeError};

const BINARY: &str = "binary.k8s.io";
const BASE64: &str = "base64.binary.k8s.io";
const PROTOCOLS: &[&str] = &[BINARY, BASE64];

/// How bytes are put into messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    /// As they are, in binary messages.
    Binary,
    /// In text messages, each encoded by itself.
    Base64,
}

/// Chooses the subprotocol; a client that offers none gets binary messages.
///
/// # Errors
/// The request is no handshake, or offers only other subprotocols.
pub fn accept(headers: &HeaderMap) -> Result<(Response<()>, Encoding), HandshakeError> {
    let requested: Vec<String> = websocket::protocols(headers).map(str::to_owned).collect();
    let chosen =
        requested.iter().find_map(|offered| PROTOCOLS.iter().copied().find(|known| known == offered));
    if chosen.is_none() && !requested.is_empty() {
        return Err(HandshakeError::Protocol { requested, supported: PROTOCOLS });
    }
    let encoding = if chosen == Some(BASE64) { Encoding::Base64 } else { Encoding::Binary };
    Ok((websocket::accept(headers, chosen)?, encoding))
}

/// Sends an empty message, then the log, until that ends or the client leaves.
pub async fn serve<E: Send>(client: impl Io, encoding: Encoding, log: impl Stream<Item = Result<Bytes, E>>) {
    let message = |bytes: Bytes| match encoding {
        Encoding::Binary => Message::Binary(bytes),
        Encoding::Base64 => Message::Text(STANDARD.encode(bytes).into()),
    };
    let pieces = futures::stream::iter([Ok(Bytes::new())]).chain(log);
    websocket::send_all(client, pieces.map(|piece| piece.ok().map(message))).await;
}
