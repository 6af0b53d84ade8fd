//! The client over HTTPS. Upstream: `client-go/transport`.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use parking_lot::Mutex;
use reqwest::header::{ACCEPT, CONTENT_TYPE};
use reqwest::{RequestBuilder, Response, StatusCode};
use rustls::ClientConfig;
use skiff_tls::https::{self, BodyError};

use crate::{ByteStream, Client, Error, Request};

/// Asked for the TLS settings before each request, since CAs and certificates rotate.
pub type TlsSource = Arc<dyn Fn() -> Arc<ClientConfig> + Send + Sync>;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The deadline of a request, and of the headers of a watch.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// A connection that is silent for this long is pinged, and given up after as long again.
const PING_INTERVAL: Duration = Duration::from_secs(15);
/// Requests on one connection. Beyond the server's limit they would wait behind watches, which do not end.
const STREAMS: usize = 80;
/// The largest answer.
const MAX_BODY: usize = 256 << 20;

/// An API server over HTTP/2, authenticated by a client certificate.
pub struct HttpsClient {
    url: String,
    user_agent: String,
    tls: TlsSource,
    pool: Mutex<Pool>,
}

#[derive(Default)]
struct Pool {
    /// What the connections were made with.
    tls: Option<Arc<ClientConfig>>,
    /// One HTTP/2 connection each; every request under way holds a reference.
    connections: Vec<Arc<reqwest::Client>>,
}

impl HttpsClient {
    /// A client of the server at a URL such as `https://127.0.0.1:6444`.
    pub fn new(url: impl Into<String>, tls: TlsSource) -> HttpsClient {
        let url = url.into().trim_end_matches('/').to_owned();
        HttpsClient { url, user_agent: "skiff".to_owned(), tls, pool: Mutex::default() }
    }

    /// Names the component; what precedes the first `/` becomes the field manager of its writes.
    #[must_use]
    pub fn with_user_agent(self, user_agent: impl Into<String>) -> HttpsClient {
        HttpsClient { user_agent: user_agent.into(), ..self }
    }

    fn connection(&self) -> Result<Arc<reqwest::Client>, Error> {
        let current = (self.tls)();
        let mut pool = self.pool.lock();
        if !pool.tls.as_ref().is_some_and(|tls| Arc::ptr_eq(tls, &current)) {
            *pool = Pool { tls: Some(current.clone()), connections: Vec::new() };
        }
        if let Some(free) = pool.connections.iter().find(|used| Arc::strong_count(used) <= STREAMS) {
            return Ok(free.clone());
        }
        let mut tls = ClientConfig::clone(&current);
        tls.alpn_protocols = vec![b"h2".to_vec()];
        // A resumed session would stand for the certificate of the first one.
        tls.resumption = rustls::client::Resumption::disabled();
        let connection = https::direct(tls)
            .user_agent(&self.user_agent)
            .connect_timeout(CONNECT_TIMEOUT)
            .pool_idle_timeout(None)
            .http2_prior_knowledge()
            .http2_keep_alive_interval(PING_INTERVAL)
            .http2_keep_alive_timeout(PING_INTERVAL)
            .http2_keep_alive_while_idle(true)
            .build()
            .map_err(transport)?;
        let connection = Arc::new(connection);
        pool.connections.push(connection.clone());
        Ok(connection)
    }

    /// Sends a request; an answer that is no success is an error.
    async fn respond(&self, request: RequestBuilder) -> Result<Response, Error> {
        let response = request.header(ACCEPT, "application/json").send().await.map_err(transport)?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        if status == StatusCode::UNAUTHORIZED {
            // The connection has outlived its certificate; a new one shows the renewed one.
            *self.pool.lock() = Pool::default();
        }
        Err(Error::from_response(status.as_u16(), &read(response).await?))
    }
}

#[async_trait]
impl Client for HttpsClient {
    async fn send(&self, request: Request) -> Result<Bytes, Error> {
        let connection = self.connection()?;
        let mut builder = connection.request(request.method, format!("{}{}", self.url, request.path));
        if !request.body.is_empty() {
            builder = builder.header(CONTENT_TYPE, request.content_type).body(request.body);
        }
        in_time(async { read(self.respond(builder).await?).await }).await
    }

    async fn watch(&self, path: String) -> Result<ByteStream, Error> {
        let connection = self.connection()?;
        let response = in_time(self.respond(connection.get(format!("{}{path}", self.url)))).await?;
        let pieces = response.bytes_stream().map(move |piece| {
            let _counted = &connection;
            piece.map_err(transport)
        });
        Ok(pieces.boxed())
    }
}

async fn in_time<T>(request: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let late = |_| Error::Transport(format!("no answer within {REQUEST_TIMEOUT:?}"));
    tokio::time::timeout(REQUEST_TIMEOUT, request).await.map_err(late)?
}

async fn read(response: Response) -> Result<Bytes, Error> {
    https::read_body(response, MAX_BODY).await.map(Bytes::from).map_err(|error| match error {
        BodyError::TooLarge(limit) => Error::Decode(format!("it has more than {limit} bytes")),
        BodyError::Transport(error) => transport(error),
    })
}

fn transport(error: reqwest::Error) -> Error {
    Error::Transport(https::root_cause(&error).to_string())
}
