//! Requests of the Kubernetes API, over a few HTTP/2 connections. Upstream: `client-go/rest`.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use h2::RecvStream;
use h2::client::SendRequest;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, RETRY_AFTER, USER_AGENT};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use skiff_schema::{Schemas, protobuf};
use tokio::time::{sleep, timeout};

use super::{Error, Target};
use crate::client::{Failure, dial, received};

/// Watches and calls on one connection; kube-apiserver may allow no more than 100.
pub(super) const STREAMS: usize = 80;
/// The largest response that is decoded, and the largest watch event.
const MAX_BODY: usize = 64 << 20;

const JSON: &str = "application/json";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
const PROTOBUF_MAGIC: &[u8] = b"k8s\0";

/// The connections, which are used in turn.
pub(super) struct Api {
    connections: Vec<SendRequest<Bytes>>,
    url: String,
    authorization: Option<HeaderValue>,
    timeout: Duration,
    next: AtomicUsize,
    protobuf: bool,
}

/// A `Status`, as far as errors need it.
#[derive(Default, Deserialize)]
pub(super) struct Status {
    pub(super) code: Option<u16>,
    pub(super) message: Option<String>,
}

impl Status {
    fn decode(body: &[u8]) -> Option<Status> {
        match body.starts_with(PROTOBUF_MAGIC) {
            true => serde_json::from_value(protobuf::decode(body, Schemas::builtin(), None).ok()?).ok(),
            false => serde_json::from_slice(body).ok(),
        }
    }
}

impl Api {
    /// Connects for so many calls at once, each of which may take `limit`.
    pub(super) async fn open(target: &Target, calls: usize, limit: Duration) -> Result<Api, Error> {
        let access = &target.access;
        let address = access.addresses.first();
        let address = address.ok_or_else(|| Failure::Lost("no endpoint specified".to_owned()))?;
        let mut connections = Vec::new();
        for _ in 0..calls.div_ceil(STREAMS).max(1) {
            let late = |_| Error::Timeout(format!("no connection to {address}"), access.connect_timeout);
            connections.push(timeout(access.connect_timeout, dial(access, address)).await.map_err(late)??);
        }
        let (url, authorization) = (format!("{address}{}", target.path_prefix), target.authorization.clone());
        Ok(Api {
            connections,
            url,
            authorization,
            timeout: limit,
            next: AtomicUsize::new(0),
            protobuf: false,
        })
    }

    /// Chooses protobuf for new pods, and for the responses that are not decoded.
    pub(super) fn with_protobuf(self, protobuf: bool) -> Api {
        Api { protobuf, ..self }
    }

    pub(super) fn url(&self) -> &str {
        &self.url
    }

    /// Creates an object. Like `patch` and `get`, it returns the length of the response, which it does not decode.
    pub(super) async fn create(&self, collection: &str, object: Value) -> Result<usize, Error> {
        self.call(Method::POST, collection, object.to_string().into()).await
    }

    pub(super) async fn create_pod(&self, collection: &str, pod: Value) -> Result<usize, Error> {
        if !self.protobuf {
            return self.create(collection, pod).await;
        }
        let body =
            Schemas::builtin().get("", "v1", "Pod").and_then(|schema| protobuf::encode(&pod, schema).ok());
        let body = body.ok_or(Failure::Odd("failed to encode a pod in protobuf"))?;
        self.call(Method::POST, collection, body.into()).await
    }

    /// Applies a JSON merge patch.
    pub(super) async fn patch(&self, path: &str, patch: Value) -> Result<usize, Error> {
        self.call(Method::PATCH, path, patch.to_string().into()).await
    }

    pub(super) async fn get(&self, path: &str) -> Result<usize, Error> {
        self.call(Method::GET, path, Bytes::new()).await
    }

    /// Deletes an object, unless it is gone.
    pub(super) async fn delete(&self, path: &str) -> Result<usize, Error> {
        match self.call(Method::DELETE, path, Bytes::new()).await {
            Err(Error::Status(404, _)) => Ok(0),
            done => done,
        }
    }

    /// Gets an object or a list, and decodes it.
    pub(super) async fn read<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        self.decoded(Method::GET, path, Bytes::new()).await
    }

    pub(super) async fn decoded<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<T, Error> {
        let text = async { whole(self.request(&method, path, body, JSON).await?).await };
        Ok(serde_json::from_slice(&self.in_time(&method, path, text).await?)?)
    }

    /// Starts a watch; `path` has the whole query.
    pub(super) async fn watch(&self, path: &str) -> Result<Events, Error> {
        let body =
            self.in_time(&Method::GET, path, self.request(&Method::GET, path, Bytes::new(), JSON)).await?;
        Ok(Events { body, read: Vec::new(), done: 0 })
    }

    async fn call(&self, method: Method, path: &str, body: Bytes) -> Result<usize, Error> {
        let length = async {
            let accept = if self.protobuf { PROTOBUF } else { JSON };
            let mut body = self.request(&method, path, body, accept).await?;
            let mut length = 0;
            while let Some(data) = received(&mut body).await? {
                length += data.len();
            }
            Ok(length)
        };
        self.in_time(&method, path, length).await
    }

    async fn in_time<T>(
        &self,
        method: &Method,
        path: &str,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let late = |_| Error::Timeout(format!("no response to {method} {path}"), self.timeout);
        timeout(self.timeout, request).await.map_err(late)?
    }

    /// The body of a successful response. A request that API Priority and Fairness rejects is retried after its
    /// `Retry-After`, until the caller's timeout.
    async fn request(
        &self,
        method: &Method,
        path: &str,
        body: Bytes,
        accept: &'static str,
    ) -> Result<RecvStream, Error> {
        loop {
            let (head, response) = self.send(method, path, body.clone(), accept).await?.into_parts();
            if head.status.is_success() {
                return Ok(response);
            }
            let status = Status::decode(&whole(response).await?).unwrap_or_default();
            let retry_after =
                head.headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse::<u16>().ok());
            match retry_after.filter(|_| head.status == StatusCode::TOO_MANY_REQUESTS) {
                Some(seconds) => sleep(Duration::from_secs(seconds.max(1).into())).await,
                None => {
                    let message = status.message.unwrap_or_else(|| "no reason given".to_owned());
                    return Err(Error::Status(head.status.as_u16(), message));
                }
            }
        }
    }

    async fn send(
        &self,
        method: &Method,
        path: &str,
        body: Bytes,
        accept: &'static str,
    ) -> Result<Response<RecvStream>, Error> {
        let turn = self.next.fetch_add(1, Ordering::Relaxed);
        let mut sender = self.connections[turn % self.connections.len()].clone();
        let kind = if method == Method::PATCH {
            "application/merge-patch+json"
        } else if body.starts_with(PROTOBUF_MAGIC) {
            PROTOBUF
        } else {
            JSON
        };
        let mut head = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.url))
            .header(CONTENT_TYPE, HeaderValue::from_static(kind))
            .header(ACCEPT, HeaderValue::from_static(accept))
            .header(USER_AGENT, HeaderValue::from_static("skiff-bench"));
        if let Some(authorization) = &self.authorization {
            head = head.header(AUTHORIZATION, authorization);
        }
        let head = head.body(()).map_err(|_| Failure::Odd("invalid request path"))?;
        std::future::poll_fn(|context| sender.poll_ready(context)).await?;
        let (response, mut stream) = sender.send_request(head, body.is_empty())?;
        // A server may refuse a request before its body. The response then has the reason.
        if !body.is_empty() {
            let _ = stream.send_data(body, true);
        }
        Ok(response.await?)
    }
}

async fn whole(mut body: RecvStream) -> Result<Vec<u8>, Error> {
    let mut text = Vec::new();
    while let Some(data) = received(&mut body).await? {
        append(&mut text, &data)?;
    }
    Ok(text)
}

fn append(text: &mut Vec<u8>, data: &[u8]) -> Result<(), Failure> {
    if text.len() + data.len() > MAX_BODY {
        return Err(Failure::Odd("the response is larger than 64 MiB"));
    }
    text.extend_from_slice(data);
    Ok(())
}

/// The events of a watch, line by line.
pub(super) struct Events {
    body: RecvStream,
    read: Vec<u8>,
    /// What was taken of it.
    done: usize,
}

impl Events {
    /// The next event, as it came; `None` once the server has ended the watch.
    pub(super) async fn next(&mut self) -> Result<Option<&[u8]>, Error> {
        loop {
            let rest = &self.read[self.done..];
            if let Some(length) = rest.iter().position(|byte| *byte == b'\n') {
                let begin = self.done;
                self.done += length + 1;
                return Ok(Some(&self.read[begin..begin + length]));
            }
            self.read.drain(..self.done);
            self.done = 0;
            let Some(data) = received(&mut self.body).await? else { return Ok(None) };
            append(&mut self.read, &data)?;
        }
    }
}
