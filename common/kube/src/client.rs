//! The seam between typed requests and how they reach an API server. Upstream: `client-go/rest`.

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
pub use reqwest::Method;

use crate::Error;

/// A request. Bodies and answers are JSON.
#[derive(Clone, Debug)]
pub struct Request {
    /// Its method.
    pub method: Method,
    /// Its path with the query, escaped.
    pub path: String,
    /// The media type of the body.
    pub content_type: &'static str,
    /// Empty where there is none.
    pub body: Vec<u8>,
}

impl Request {
    /// A GET of an escaped path with its query.
    pub fn get(path: String) -> Request {
        Request { method: Method::GET, path, content_type: crate::typed::JSON, body: Vec::new() }
    }
}

/// The body of a watch, in pieces of any size.
pub type ByteStream = BoxStream<'static, Result<Bytes, Error>>;

/// An API server, as one user sees it.
#[async_trait]
pub trait Client: Send + Sync {
    /// Sends a request and reads the whole answer, within a deadline.
    async fn send(&self, request: Request) -> Result<Bytes, Error>;

    /// Starts a watch at a path with its query.
    async fn watch(&self, path: String) -> Result<ByteStream, Error>;
}
