//! Responses, and errors as plain text with a status.

use std::fmt::Display;
use std::io;

use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use http::header::{CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderValue, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;

pub(crate) const TEXT: &str = "text/plain; charset=utf-8";
pub(crate) const JSON: &str = "application/json";

pub(crate) type Body = UnsyncBoxBody<Bytes, io::Error>;
pub(crate) type Response = http::Response<Body>;
pub(crate) type Result<T = Response> = std::result::Result<T, HttpError>;

/// Why a request is not served. The API server shows the message to its user.
#[derive(Debug)]
pub(crate) struct HttpError {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
}

impl HttpError {
    pub(crate) fn new(status: StatusCode, message: impl Display) -> HttpError {
        HttpError { status, message: message.to_string() }
    }

    pub(crate) fn bad_request(message: impl Display) -> HttpError {
        HttpError::new(StatusCode::BAD_REQUEST, message)
    }

    pub(crate) fn not_found(message: impl Display) -> HttpError {
        HttpError::new(StatusCode::NOT_FOUND, message)
    }

    pub(crate) fn no_route() -> HttpError {
        HttpError::not_found("404 page not found\n")
    }

    pub(crate) fn internal(message: impl Display) -> HttpError {
        HttpError::new(StatusCode::INTERNAL_SERVER_ERROR, message)
    }

    pub(crate) fn into_response(self) -> Response {
        let mut response = whole(TEXT, self.message);
        *response.status_mut() = self.status;
        response
    }
}

fn with_type(content_type: &'static str, body: Body) -> Response {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

pub(crate) fn whole(content_type: &'static str, body: impl Into<Bytes>) -> Response {
    with_type(content_type, Full::new(body.into()).map_err(|never| match never {}).boxed_unsync())
}

/// The stream is polled as fast as the client reads, and dropped when the client goes.
pub(crate) fn streamed(
    content_type: &'static str,
    body: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
) -> Response {
    with_type(content_type, StreamBody::new(body.map_ok(Frame::data)).boxed_unsync())
}
