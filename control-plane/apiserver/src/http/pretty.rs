//! Indents JSON responses for people, as the client reads them.
//!
//! Upstream: `isPrettyPrint` in `k8s.io/apiserver/pkg/endpoints/handlers/negotiation`.

use axum::body::Body;
use axum::http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, USER_AGENT};
use axum::http::request::Parts;
use axum::response::Response;
use bytes::Bytes;
use http_body_util::BodyExt;

use super::negotiate::JSON;
use super::path::Parameters;

/// The clients that get it without `?pretty=true`.
const USER_AGENTS: [&[u8]; 3] = [b"curl", b"Wget", b"Mozilla/5.0"];
/// The input of one chunk, and the deepest level that is indented further: together they limit the chunk's size.
const STEP_BYTES: usize = 4 << 10;
const MAX_DEPTH: usize = 32;

/// Whether a request is for the API or its version, and asks for indentation.
pub(super) fn is_wanted(parts: &Parts) -> bool {
    let query = parts.uri.query().filter(|query| query.contains("pretty"));
    let parameters = query.and_then(|_| Parameters::of(&parts.uri).ok());
    let is_asked = match parameters.as_ref().map_or("", |parameters| parameters.get("pretty")) {
        "" => parts
            .headers
            .get(USER_AGENT)
            .is_some_and(|agent| USER_AGENTS.iter().any(|name| agent.as_bytes().starts_with(name))),
        value => matches!(value, "1" | "t" | "T" | "true" | "True" | "TRUE"),
    };
    is_asked && matches!(parts.uri.path().split('/').nth(1), Some("api" | "apis" | "version"))
}

/// Anything but plain JSON stays as it is.
pub(super) fn indent(mut response: Response) -> Response {
    let headers = response.headers_mut();
    let is_json =
        headers.get(CONTENT_TYPE).is_some_and(|media| media.as_bytes().starts_with(JSON.as_bytes()));
    if !is_json || headers.contains_key(CONTENT_ENCODING) {
        return response;
    }
    headers.remove(CONTENT_LENGTH);
    response.map(|body| {
        Body::from_stream(futures::stream::try_unfold(
            Indenter { body, ..Indenter::default() },
            Indenter::step,
        ))
    })
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Position {
    #[default]
    Outside,
    /// Right after `{` or `[`.
    Opened,
    InString,
    /// Right after a backslash.
    InEscape,
}

#[derive(Default)]
struct Indenter {
    body: Body,
    unread: Bytes,
    position: Position,
    depth: usize,
}

impl Indenter {
    async fn step(mut self) -> Result<Option<(Vec<u8>, Self)>, axum::Error> {
        while self.unread.is_empty() {
            let Some(frame) = self.body.frame().await else { return Ok(None) };
            self.unread = frame?.into_data().unwrap_or_default();
        }
        let mut out = Vec::new();
        for byte in self.unread.split_to(self.unread.len().min(STEP_BYTES)) {
            self.push(byte, &mut out);
        }
        tokio::task::yield_now().await;
        Ok(Some((out, self)))
    }

    fn push(&mut self, byte: u8, out: &mut Vec<u8>) {
        self.position = match (self.position, byte) {
            (Position::InString, b'\\') => Position::InEscape,
            (Position::InString, b'"') => Position::Outside,
            (Position::InString | Position::InEscape, _) => Position::InString,
            _ if byte.is_ascii_whitespace() && self.depth > 0 => return,
            _ => return self.push_outside_string(byte, out),
        };
        out.push(byte);
    }

    fn push_outside_string(&mut self, byte: u8, out: &mut Vec<u8>) {
        let closes = matches!(byte, b'}' | b']');
        self.depth = self.depth.saturating_sub(closes.into());
        // An empty object or list stays on its line.
        if closes != (std::mem::take(&mut self.position) == Position::Opened) {
            self.break_line(out);
        }
        out.push(byte);
        match byte {
            b'{' | b'[' => (self.position, self.depth) = (Position::Opened, self.depth + 1),
            b'"' => self.position = Position::InString,
            b':' => out.push(b' '),
            b',' => self.break_line(out),
            _ => {}
        }
    }

    fn break_line(&self, out: &mut Vec<u8>) {
        out.push(b'\n');
        out.resize(out.len() + 2 * self.depth.min(MAX_DEPTH), b' ');
    }
}
