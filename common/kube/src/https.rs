//! The client over HTTPS. Upstream: `client-go/transport`.

use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use parking_lot::Mutex;
use prometheus::{HistogramVec, IntCounterVec};
use reqwest::header::{ACCEPT, CONTENT_TYPE};
use reqwest::{Method, RequestBuilder, Response, StatusCode};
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

static REQUESTS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    let help = "Requests to an API server, by status code.";
    skiff_metrics::counters("rest_client_requests_total", help, &["code", "host", "method"])
});
static DURATION: LazyLock<HistogramVec> = LazyLock::new(|| {
    let help = "Seconds until an API server sent the headers of its response.";
    let buckets = [0.005, 0.025, 0.1, 0.25, 0.5, 1.0, 2.0, 4.0, 8.0, 15.0, 30.0];
    skiff_metrics::histograms("rest_client_request_duration_seconds", help, &buckets, &["host", "verb"])
});

/// Records a request when it is dropped, so that one that timed out counts too.
struct Observation<'a> {
    host: &'a str,
    method: Method,
    began: Instant,
    status: Option<StatusCode>,
}

impl Observation<'_> {
    fn finish(mut self, status: StatusCode) {
        self.status.replace(status);
    }
}

impl Drop for Observation<'_> {
    fn drop(&mut self) {
        let (code, method) =
            (self.status.as_ref().map_or("<error>", StatusCode::as_str), self.method.as_str());
        REQUESTS.with_label_values(&[code, self.host, method]).inc();
        DURATION.with_label_values(&[self.host, method]).observe(self.began.elapsed().as_secs_f64());
    }
}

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
    async fn respond(&self, method: Method, request: RequestBuilder) -> Result<Response, Error> {
        let host = self.url.trim_start_matches("https://");
        let observation = Observation { host, method, began: Instant::now(), status: None };
        let response = request.header(ACCEPT, "application/json").send().await.map_err(transport)?;
        let status = response.status();
        observation.finish(status);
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
        let method = request.method.clone();
        let mut builder = connection.request(request.method, format!("{}{}", self.url, request.path));
        if !request.body.is_empty() {
            builder = builder.header(CONTENT_TYPE, request.content_type).body(request.body);
        }
        in_time(async { read(self.respond(method, builder).await?).await }).await
    }

    async fn watch(&self, path: String) -> Result<ByteStream, Error> {
        let connection = self.connection()?;
        let response =
            in_time(self.respond(Method::GET, connection.get(format!("{}{path}", self.url)))).await?;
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
