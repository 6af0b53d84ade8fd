//! One HTTP/2 connection, and calls on it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::header::{CONTENT_TYPE, HeaderName, TE};
use http::{HeaderMap, HeaderValue, Request, StatusCode, Version};
use prost::Message;
use rustls::pki_types::ServerName;
use skiff_store::pb::etcdserverpb as pb;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::frame::{Incoming, frame};
use super::method::Uris;
use super::{Access, Address, Failure, Method, Stream};

/// Windows of flow control: wide enough that long answers never wait for us.
const STREAM_WINDOW: u32 = 16 << 20;
const CONNECTION_WINDOW: u32 = 1 << 30;

/// A connection; its clones are the same one.
#[derive(Clone)]
pub(crate) struct Connection {
    sender: SendRequest<Bytes>,
    uris: Arc<Uris>,
    headers: HeaderMap,
    patience: Duration,
}

impl Connection {
    /// Connects, and logs in where there is a user.
    pub(crate) async fn open(access: &Access, address: &Address) -> Result<Self, Failure> {
        let opened = timeout(access.connect_timeout, Self::dial(access, address)).await;
        let mut connection =
            opened.unwrap_or_else(|_| Err(Failure::Lost(format!("{address}: connection timed out"))))?;
        if let Some(login) = &access.login {
            let request =
                pb::AuthenticateRequest { name: login.name.clone(), password: login.password.clone() };
            let answer: pb::AuthenticateResponse = connection.call(Method::Authenticate, &request).await?;
            let mut token = HeaderValue::from_str(&answer.token)
                .map_err(|_| Failure::Odd("the server's auth token is not a valid header value"))?;
            token.set_sensitive(true);
            connection.headers.insert(HeaderName::from_static("token"), token);
        }
        Ok(connection)
    }

    async fn dial(access: &Access, address: &Address) -> Result<Self, Failure> {
        let sender = dial(access, address).await?;
        let uris = Uris::new(address).map_err(|e| Failure::Lost(format!("{address}: {e}")))?;
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        headers.insert(TE, HeaderValue::from_static("trailers"));
        Ok(Self { sender, uris: Arc::new(uris), headers, patience: access.call_timeout })
    }

    /// Asks once, and takes the answer.
    pub(crate) async fn call<R>(&mut self, method: Method, request: &impl Message) -> Result<R, Failure>
    where
        R: Message + Default,
    {
        let bytes = frame(request);
        timeout(self.patience, self.exchange(method, bytes)).await.unwrap_or(Err(Failure::Late))
    }

    async fn exchange<R: Message + Default>(&mut self, method: Method, bytes: Bytes) -> Result<R, Failure> {
        let (answer, _) = self.send(method, bytes, true).await?;
        let mut body = opened(answer).await?;
        let mut incoming = Incoming::default();
        while let Some(data) = received(&mut body).await? {
            incoming.push(data);
        }
        let trailers = body.trailers().await?;
        trailers
            .as_ref()
            .and_then(Failure::status)
            .ok_or(Failure::Odd("the response has no gRPC status"))??;
        let message = incoming.next()?.ok_or(Failure::Odd("the response is incomplete"))?;
        R::decode(message).map_err(|_| Failure::Odd("failed to decode the response"))
    }

    /// Begins a call of many messages.
    pub(crate) async fn stream(&mut self, method: Method, first: &impl Message) -> Result<Stream, Failure> {
        let (answer, sender) = self.send(method, frame(first), !method.goes_on()).await?;
        Ok(Stream::new(answer, sender))
    }

    async fn send(
        &mut self,
        method: Method,
        bytes: Bytes,
        last: bool,
    ) -> Result<(ResponseFuture, SendStream<Bytes>), Failure> {
        let mut head = Request::new(());
        *head.method_mut() = http::Method::POST;
        *head.version_mut() = Version::HTTP_2;
        *head.uri_mut() = self.uris.of(method);
        head.headers_mut().clone_from(&self.headers);
        std::future::poll_fn(|context| self.sender.poll_ready(context)).await?;
        let (answer, mut sender) = self.sender.send_request(head, false)?;
        sender.send_data(bytes, last)?;
        Ok((answer, sender))
    }
}

/// An HTTP/2 connection to a server.
pub(crate) async fn dial(access: &Access, address: &Address) -> Result<SendRequest<Bytes>, Failure> {
    let lost = |error: &dyn std::fmt::Display| Failure::Lost(format!("{address}: {error}"));
    let socket = TcpStream::connect(address.socket()).await.map_err(|e| lost(&e))?;
    socket.set_nodelay(true).map_err(|e| lost(&e))?;
    if !address.tls {
        return handshake(socket).await;
    }
    let config = access.tls.as_ref().ok_or_else(|| lost(&"https:// requires a trusted CA certificate"))?;
    let mut config = rustls::ClientConfig::clone(config);
    config.alpn_protocols = vec![b"h2".to_vec()];
    let name = ServerName::try_from(address.host().to_owned()).map_err(|e| lost(&e))?;
    let socket = TlsConnector::from(Arc::new(config)).connect(name, socket).await;
    handshake(socket.map_err(|e| lost(&e))?).await
}

async fn handshake<S>(socket: S) -> Result<SendRequest<Bytes>, Failure>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let (sender, connection) = h2::client::Builder::new()
        .initial_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .enable_push(false)
        .handshake(socket)
        .await?;
    // Calls are told of its end by themselves.
    tokio::spawn(async move { drop(connection.await) });
    Ok(sender)
}

/// The body of an answer that was not refused at once.
pub(super) async fn opened(answer: ResponseFuture) -> Result<RecvStream, Failure> {
    let (head, body) = answer.await?.into_parts();
    if head.status != StatusCode::OK {
        return Err(Failure::Odd("the server responded with HTTP, not gRPC"));
    }
    match Failure::status(&head.headers) {
        Some(Err(failure)) => Err(failure),
        _ => Ok(body),
    }
}

/// The next piece of a body.
pub(crate) async fn received(body: &mut RecvStream) -> Result<Option<Bytes>, Failure> {
    let Some(data) = body.data().await else { return Ok(None) };
    let data = data?;
    body.flow_control().release_capacity(data.len())?;
    Ok(Some(data))
}
