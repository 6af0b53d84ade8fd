//! A watch as WebSocket messages, one for each event. Upstream: `WatchServer.HandleWS`.

use bytes::Bytes;
use futures::{Stream, StreamExt};
use http::header::SEC_WEBSOCKET_PROTOCOL;
use http::{HeaderMap, HeaderValue, Response};
use tokio_tungstenite::tungstenite::Message;

use crate::Io;
use crate::websocket::{self, HandshakeError};

/// The 101 response. A subprotocol means nothing here, but a browser needs one confirmed beside its token.
///
/// # Errors
/// The request is no handshake.
pub fn accept(headers: &HeaderMap) -> Result<Response<()>, HandshakeError> {
    let mut response = websocket::accept(headers, None)?;
    let protocol = websocket::protocols(headers).find_map(|protocol| HeaderValue::from_str(protocol).ok());
    response.headers_mut().extend(protocol.map(|protocol| (SEC_WEBSOCKET_PROTOCOL, protocol)));
    Ok(response)
}

/// Sends the events as text or binary messages, until they end or the client leaves.
pub async fn serve<E>(client: impl Io, is_text: bool, events: impl Stream<Item = Result<Bytes, E>>) {
    let message = |event: Result<Bytes, E>| match is_text {
        true => event.ok()?.try_into().ok().map(Message::Text),
        false => event.ok().map(Message::Binary),
    };
    websocket::send_all(client, events.map(message)).await;
}
