//! Moves a watch to a WebSocket, where its client asks for one.
//!
//! Upstream: `k8s.io/apiserver/pkg/endpoints/handlers/watch.go`.

use axum::body::Body;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::response::Response;
use futures::{StreamExt, TryStreamExt, future};
use hyper::upgrade::OnUpgrade;
use skiff_streaming::{watch, websocket};

use super::Session;
use super::streams::client_upgrade;
use crate::error::{Error, Result};
use crate::http::negotiate::JSON;
use crate::server::ApiServer;

/// The length before a protobuf event, which a message does not need.
const FRAME_HEADER_BYTES: usize = 4;

/// A handshake whose response is not sent yet.
pub(in crate::http) struct WatchSocket {
    accepted: Response<()>,
    client: OnUpgrade,
}

impl WatchSocket {
    /// `None` if the request asks for no WebSocket; 400 if its handshake is invalid.
    pub(in crate::http) fn accept(parts: &mut Parts) -> Result<Option<WatchSocket>> {
        if !websocket::is_websocket(&parts.headers) {
            return Ok(None);
        }
        let accepted =
            watch::accept(&parts.headers).map_err(|error| Error::bad_request(error.to_string()))?;
        Ok(Some(WatchSocket { accepted, client: client_upgrade(parts)? }))
    }

    /// Takes over the response of a watch, whose body has one event in each frame. A refusal stays as it is.
    pub(in crate::http) fn serve(self, server: &ApiServer, response: Response) -> Response {
        if response.status() != StatusCode::OK {
            return response;
        }
        let is_text = response.headers().get(CONTENT_TYPE).is_some_and(|media| media == JSON);
        let start = if is_text { 0 } else { FRAME_HEADER_BYTES };
        let frames = response.into_body().into_data_stream();
        let events = frames
            .try_filter_map(move |frame| future::ok((frame.len() > start).then(|| frame.slice(start..))))
            .boxed();
        let session = Session::new(server.stop.clone());
        session.upgrade(self.client, move |client| watch::serve(client, is_text, events));
        session.attach(self.accepted.map(Body::from))
    }
}
