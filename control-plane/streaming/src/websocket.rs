//! The server's side of a WebSocket (RFC 6455). Upstream: k8s.io/streaming/pkg/httpstream/wsstream.

use std::pin::pin;

use bytes::Bytes;
use futures::stream::{SplitSink, SplitStream};
use futures::{SinkExt, Stream, StreamExt};
use http::header::{
    CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION,
    UPGRADE,
};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};

use crate::Io;
use crate::splice::both_ways;

/// Browsers cannot set `Authorization`, and send a token as a subprotocol with this prefix.
pub const BEARER_PREFIX: &str = "base64url.bearer.authorization.k8s.io.";
/// The largest message from a client, as upstream.
const MAX_MESSAGE: usize = 32 << 20;
const READ_BUFFER: usize = 32 << 10;

/// Why a request is not a WebSocket handshake.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HandshakeError {
    /// `Sec-WebSocket-Version` is not 13.
    #[error("unable to upgrade: Sec-WebSocket-Version must be 13")]
    Version,
    /// `Sec-WebSocket-Key` is absent.
    #[error("unable to upgrade: Sec-WebSocket-Key is missing")]
    Key,
    /// None of the client's subprotocols is served.
    #[error("requested protocol(s) are not supported: {requested:?}; supports {supported:?}")]
    Protocol {
        /// What the client offers.
        requested: Vec<String>,
        /// What is served.
        supported: &'static [&'static str],
    },
}

/// The comma-separated values of a header.
pub fn tokens<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl Iterator<Item = &'a str> + use<'a> {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim).filter(|token| !token.is_empty())
}

/// Whether a request asks for another protocol.
#[must_use]
pub fn is_upgrade(headers: &HeaderMap) -> bool {
    headers.contains_key(UPGRADE)
        && tokens(headers, &CONNECTION).any(|token| token.eq_ignore_ascii_case("upgrade"))
}

/// Whether that protocol is WebSocket.
#[must_use]
pub fn is_websocket(headers: &HeaderMap) -> bool {
    is_upgrade(headers) && tokens(headers, &UPGRADE).any(|token| token.eq_ignore_ascii_case("websocket"))
}

/// The subprotocols that a client offers, without a bearer token.
pub fn protocols(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    tokens(headers, &SEC_WEBSOCKET_PROTOCOL).filter(|protocol| !protocol.starts_with(BEARER_PREFIX))
}

/// Whether a request is a WebSocket handshake that offers this subprotocol.
#[must_use]
pub fn offers(headers: &HeaderMap, protocol: &str) -> bool {
    is_websocket(headers) && protocols(headers).any(|offered| offered == protocol)
}

/// The 101 response to a handshake.
///
/// # Errors
/// The request is not one.
pub fn accept(headers: &HeaderMap, protocol: Option<&'static str>) -> Result<Response<()>, HandshakeError> {
    if !tokens(headers, &SEC_WEBSOCKET_VERSION).any(|version| version == "13") {
        return Err(HandshakeError::Version);
    }
    let key = headers.get(SEC_WEBSOCKET_KEY).ok_or(HandshakeError::Key)?;
    let accept = HeaderValue::try_from(derive_accept_key(key.as_bytes())).map_err(|_| HandshakeError::Key)?;
    let mut response = Response::new(());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(SEC_WEBSOCKET_ACCEPT, accept);
    headers.extend(protocol.map(|protocol| (SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(protocol))));
    Ok(response)
}

/// The messages to a client.
pub(crate) struct Sender<S>(SplitSink<WebSocketStream<S>, Message>);

/// The messages from a client.
pub(crate) struct Receiver<S>(SplitStream<WebSocketStream<S>>);

/// Both halves of a connection whose handshake is done.
pub(crate) async fn open<S: Io>(io: S) -> (Sender<S>, Receiver<S>) {
    let config = WebSocketConfig::default()
        .read_buffer_size(READ_BUFFER)
        .max_message_size(Some(MAX_MESSAGE))
        .max_frame_size(Some(MAX_MESSAGE));
    let (sink, stream) = WebSocketStream::from_raw_socket(io, Role::Server, Some(config)).await.split();
    (Sender(sink), Receiver(stream))
}

/// Sends messages until they end or the client leaves. `None` ends the connection with an error.
pub(crate) async fn send_all(client: impl Io, messages: impl Stream<Item = Option<Message>>) {
    let (mut sender, mut receiver) = open(client).await;
    let (leave, left) = tokio::sync::oneshot::channel::<()>();
    let upload = async {
        receiver.drain().await;
        drop(leave);
    };
    let download = async {
        let mut messages = pin!(messages.take_until(left));
        while let Some(message) = messages.next().await {
            let Some(message) = message else { return sender.close(false).await };
            if !sender.send(message).await {
                return;
            }
        }
        sender.close(true).await;
    };
    both_ways(upload, download).await;
}

impl<S: Io> Sender<S> {
    /// Sends and flushes; false where the client is gone.
    pub(crate) async fn send(&mut self, message: Message) -> bool {
        self.0.send(message).await.is_ok()
    }

    /// Sends the close frame. Clients take every code but 1000 for an error.
    pub(crate) async fn close(&mut self, is_complete: bool) {
        let code = if is_complete { CloseCode::Normal } else { CloseCode::Error };
        self.send(Message::Close(Some(CloseFrame { code, reason: "".into() }))).await;
    }
}

impl<S: Io> Receiver<S> {
    /// The next text or binary message; `None` at the end. Pings are answered meanwhile.
    pub(crate) async fn next(&mut self) -> Option<Bytes> {
        loop {
            match self.0.next().await? {
                Ok(message @ (Message::Binary(_) | Message::Text(_))) => return Some(message.into_data()),
                // After a close frame the next read sends the reply, and ends.
                Ok(_) => {}
                Err(error) => {
                    tracing::debug!(%error, "a WebSocket broke off");
                    return None;
                }
            }
        }
    }

    /// Discards messages to the end.
    pub(crate) async fn drain(&mut self) {
        while self.next().await.is_some() {}
    }
}
