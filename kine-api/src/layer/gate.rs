//! The gate every call passes.

use std::convert::Infallible;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::Body;
use axum::extract::ConnectInfo;
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use skiff_store::{ApiError, NodeError};
use tonic::Status;
use tonic::metadata::MetadataMap;
use tower::Service;

use super::body::{RequestBody, ResponseBody, code_of};
use super::call::Call;
use super::cut::{Cut, StreamCanceller};
use super::exchange;
use super::message::Message;
use super::method::{self, Kind, Method};
use super::patience;
use crate::api::Api;
use crate::{metrics, to_status};

/// The type of every answer.
const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");
/// Looked for in every call: a text would be parsed each time.
static CLIENT_VERSION: HeaderName = HeaderName::from_static("client-api-version");
static HAS_LEADER: HeaderName = HeaderName::from_static("hasleader");

/// Wraps a gRPC service.
#[derive(Clone)]
pub(crate) struct Gate<S> {
    inner: S,
    api: Api,
    canceller: StreamCanceller,
}

impl<S> Gate<S> {
    pub(crate) fn new(inner: S, api: Api, canceller: StreamCanceller) -> Self {
        Self { inner, api, canceller }
    }

    /// Checks role and metadata, in etcd's order; tells whether the call
    /// requires a leader.
    fn admit(&self, method: &Method, headers: &HeaderMap) -> Result<bool, Status> {
        let vitals = self.api.store.vitals();
        if vitals.is_learner && !method.on_learner {
            return Err(to_status(NodeError::NotSupportedForLearner));
        }
        let version = match headers.get(&CLIENT_VERSION) {
            Some(value) => std::str::from_utf8(value.as_bytes())
                .map_err(|_| to_status(ApiError::InvalidClientApiVersion))?,
            None => metrics::NO_VERSION,
        };
        metrics::count_client(method.kind == Kind::Unary, version);
        let requires_leader = headers.get(&HAS_LEADER).is_some_and(|value| value.as_bytes() == b"true");
        if requires_leader && vitals.leader == 0 {
            return Err(to_status(NodeError::NoLeader));
        }
        Ok(requires_leader)
    }

    /// Counts a call as started, and looks whether it may be made.
    fn enter(
        &self,
        method: &'static Method,
        headers: &HeaderMap,
        remote: Option<SocketAddr>,
    ) -> (Call, Result<bool, Status>) {
        let mut call = Call::start(method, &self.api.config, remote);
        if let Some(tracing) = &self.api.config.tracing {
            call.trace(tracing, headers);
        }
        (call, self.admit(method, headers))
    }

    /// Answers a call of one message each way that waits for no others, as [`Gate::answer`] does, but with a
    /// handler of its own.
    pub(crate) fn exchange<T, R, F, H>(
        &self,
        method: &'static Method,
        request: Request<Body>,
        remote: Option<SocketAddr>,
        handle: H,
    ) -> impl Future<Output = Response<Body>> + Send + 'static + use<T, R, F, H, S>
    where
        H: FnOnce(tonic::Request<T>) -> F + Send + 'static,
        T: prost::Message + Default + 'static,
        R: prost::Message + 'static,
        F: Future<Output = Result<tonic::Response<R>, Status>> + Send + 'static,
    {
        let (call, admitted) = self.enter(method, request.headers(), remote);
        let max_message = self.api.config.max_message_bytes();
        let (Parts { headers, extensions, .. }, body) = request.into_parts();
        async move {
            let answered = async {
                admitted?;
                let message = exchange::received(RequestBody::new(body, max_message, call.metrics)).await?;
                let request =
                    tonic::Request::from_parts(MetadataMap::from_headers(headers), extensions, message);
                let (metadata, message, mut extensions) = handle(request).await?.into_parts();
                let instead = Message::left_in(&mut extensions);
                let data = if instead.is_none() { exchange::encoded(&message)? } else { Bytes::new() };
                Ok((metadata.into_headers(), data, instead))
            };
            match answered.await {
                Err(status) => refuse(status, call).map(Body::new),
                Ok((headers, data, instead)) => {
                    let body = match instead {
                        Some(message) => {
                            Body::new(ResponseBody::new(tonic::body::Body::new(message), call, None))
                        }
                        None => Body::new(exchange::Answered::new(data, call)),
                    };
                    let mut response = Response::new(body);
                    *response.headers_mut() = headers;
                    response.headers_mut().insert(CONTENT_TYPE, GRPC);
                    response
                }
            }
        }
    }

    fn cut(&self, method: &Method, requires_leader: bool) -> Option<Cut> {
        (method.kind != Kind::Unary).then(|| self.canceller.cut(requires_leader))
    }

    /// The end of a call that waits for others.
    fn end(&self, method: &Method, headers: &HeaderMap) -> Option<Cut> {
        method.waits.then(|| patience::end(self.canceller.cut(false), headers))
    }
}

pub(crate) type Answer = Result<Response<ResponseBody>, Infallible>;

/// Awaits an answer, but not beyond `end`.
async fn until<F: Future>(answer: F, end: Option<Cut>) -> Result<F::Output, Status> {
    let Some(end) = end else { return Ok(answer.await) };
    tokio::select! {
        biased;
        answer = answer => Ok(answer),
        status = end => Err(status),
    }
}

fn refuse(status: Status, mut call: Call) -> Response<ResponseBody> {
    call.finish(status.code());
    status.into_http::<tonic::body::Body>().map(|body| ResponseBody::new(body, call, None))
}

impl<S> Gate<S>
where
    S: Service<Request<RequestBody>, Response = Response<tonic::body::Body>, Error = Infallible>,
    S: Clone + Send + 'static,
    S::Future: Send + 'static,
{
    /// Answers a call that comes from this address.
    pub(crate) fn answer(
        &self,
        request: Request<Body>,
        remote: Option<SocketAddr>,
    ) -> Pin<Box<dyn Future<Output = Answer> + Send>> {
        let Some(method) = method::find(request.uri().path()) else {
            let status = method::unknown(request.uri().path());
            return Box::pin(async move { Ok(status.into_http::<()>().map(|_| ResponseBody::empty())) });
        };
        let (mut call, admitted) = self.enter(method, request.headers(), remote);
        let requires_leader = match admitted {
            Ok(requires_leader) => requires_leader,
            Err(status) => {
                let response = refuse(status, call);
                return Box::pin(async move { Ok(response) });
            }
        };
        let cut = self.cut(method, requires_leader);
        let end = self.end(method, request.headers());
        let max_message = self.api.config.max_message_bytes();
        let request = request.map(|body| RequestBody::new(body, max_message, call.metrics));
        // Ready at any time, as everything tonic makes.
        let handled = self.inner.clone().call(request);
        Box::pin(async move {
            let mut response = match until(handled, end).await {
                Ok(response) => response?,
                Err(status) => return Ok(refuse(status, call)),
            };
            if let Some(code) = code_of(response.headers()) {
                call.finish(code);
            }
            let message = Message::left_in(response.extensions_mut());
            Ok(response.map(|body| {
                let body = message.map_or(body, tonic::body::Body::new);
                ResponseBody::new(body, call, cut)
            }))
        })
    }
}

impl<S> Service<Request<Body>> for Gate<S>
where
    S: Service<Request<RequestBody>, Response = Response<tonic::body::Body>, Error = Infallible>,
    S: Clone + Send + 'static,
    S::Future: Send + 'static,
{
    type Response = Response<ResponseBody>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Answer> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let remote = request.extensions().get::<ConnectInfo<SocketAddr>>().map(|info| info.0);
        self.answer(request, remote)
    }
}
