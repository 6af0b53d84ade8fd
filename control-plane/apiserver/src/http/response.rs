//! Builds responses: errors, warnings and ETags.
//!
//! Upstream: `k8s.io/apiserver/pkg/endpoints/handlers/responsewriters`.

use std::sync::Arc;

use axum::body::{Body, HttpBody};
use axum::http::header::{
    CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE, ETAG, IF_NONE_MATCH, RETRY_AFTER, VARY, WARNING,
};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::Response;
use http_body_util::BodyExt;
use sha2::{Digest, Sha256};

use super::encode;
use super::negotiate::{self, Media, ResponseFormat};
use super::pacing::paced;
use crate::budget::Share;
use crate::error::Error;

/// Encodes an error as a Status in the negotiated format.
pub(super) fn error_response(error: &Error, wanted: ResponseFormat) -> Response {
    // Every start tells its first clients of custom resources to retry.
    let is_starting = error.code() == 503 && error.retry_seconds().is_some();
    if error.code() >= 500 && !is_starting {
        tracing::warn!(%error, code = error.code(), "API request failed");
    }
    let status = error.status();
    let (content_type, text) = match wanted.media {
        Media::Protobuf => match encode::binary(&status) {
            Ok(text) => (negotiate::PROTOBUF, text),
            Err(_) => (negotiate::JSON, status.to_string().into_bytes()),
        },
        // A clause that asks for a Table or for metadata does not apply to a Status.
        Media::Yaml if wanted.form == negotiate::Representation::Whole => {
            (negotiate::YAML, skiff_schema::yaml::encode(&status).into_bytes())
        }
        Media::Json | Media::Yaml => (negotiate::JSON, status.to_string().into_bytes()),
    };
    let code = StatusCode::from_u16(error.code()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = plain(code, content_type, text);
    if let Some(seconds) = error.retry_seconds() {
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
    }
    response
}

/// A response in the negotiated format.
pub(super) fn respond(code: u16, answer: ResponseFormat, text: impl Into<Body>) -> Response {
    plain(StatusCode::from_u16(code).unwrap_or(StatusCode::OK), answer.content_type(false), text)
}

/// Paces a response that has a share, and keeps that until the last byte is sent.
pub(super) fn with_share(mut response: Response, share: Option<Share>) -> Response {
    let Some(share) = share.map(Arc::new) else { return response };
    if let Some(length) = response.body().size_hint().exact() {
        response.headers_mut().insert(CONTENT_LENGTH, length.into());
    }
    response.map(|body| {
        Body::new(paced(body).map_frame(move |frame| frame.map_data(|data| share.clone().attach(data))))
    })
}

pub(super) fn add_warnings(response: &mut Response, warnings: &[String]) {
    for warning in warnings {
        let quoted: String = warning.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
        let quoted = quoted.replace('\\', "\\\\").replace('"', "\\\"");
        if let Ok(value) = HeaderValue::from_bytes(format!("299 - \"{quoted}\"").as_bytes()) {
            response.headers_mut().append(WARNING, value);
        }
    }
}

pub(super) fn plain(code: StatusCode, content_type: &str, text: impl Into<Body>) -> Response {
    let mut response = Response::new(text.into());
    *response.status_mut() = code;
    let headers = response.headers_mut();
    if let Ok(value) = HeaderValue::from_str(content_type) {
        headers.insert(CONTENT_TYPE, value);
    }
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache, private"));
    response
}

/// A response with an ETag; 304 if it matches `If-None-Match`.
pub(super) fn with_etag(headers: &HeaderMap, content_type: &str, text: Vec<u8>) -> Response {
    let hash: String = Sha256::digest(&text).iter().map(|byte| format!("{byte:02X}")).collect();
    with_hash(headers, content_type, &hash, text.into())
}

/// The same where the hash is known.
pub(super) fn with_hash(headers: &HeaderMap, content_type: &str, hash: &str, text: Body) -> Response {
    let tag = format!("\"{hash}\"");
    let known = headers.get(IF_NONE_MATCH).is_some_and(|known| known.as_bytes() == tag.as_bytes());
    let mut response = match known {
        true => plain(StatusCode::NOT_MODIFIED, content_type, Vec::new()),
        false => plain(StatusCode::OK, content_type, text),
    };
    if let Ok(tag) = HeaderValue::from_str(&tag) {
        response.headers_mut().insert(ETAG, tag);
    }
    response.headers_mut().insert(VARY, HeaderValue::from_static("Accept"));
    response
}
