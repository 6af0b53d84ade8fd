//! Requests of the Kubernetes API, over a few HTTP/2 connections.

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use h2::RecvStream;
use h2::client::SendRequest;
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{Method, Request};
use serde_json::Value;

use crate::client::{Access, Failure, dial, received};

/// Watches and calls on one connection; servers take no more than some hundreds.
const STREAMS: usize = 200;

/// The connections, which are used in turn.
pub(super) struct Api {
    connections: Vec<SendRequest<Bytes>>,
    base: String,
    next: AtomicUsize,
}

impl Api {
    /// Connects for so many calls at once.
    pub(super) async fn open(access: &Access, calls: usize) -> Result<Api, Failure> {
        let address = access.addresses.first();
        let address = address.ok_or_else(|| Failure::Lost("no endpoint specified".to_owned()))?;
        let mut connections = Vec::new();
        for _ in 0..calls.div_ceil(STREAMS).max(1) {
            connections.push(dial(access, address).await?);
        }
        Ok(Api { connections, base: address.to_string(), next: AtomicUsize::new(0) })
    }

    /// Sends a request; answers the body of the answer, which is still to be read.
    pub(super) async fn open_body(
        &self,
        method: Method,
        path: &str,
        kind: &str,
        body: &Value,
    ) -> Result<RecvStream, Failure> {
        let turn = self.next.fetch_add(1, Ordering::Relaxed);
        let mut sender = self.connections[turn % self.connections.len()].clone();
        let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
        let head = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.base))
            .header(CONTENT_TYPE, format!("application/{kind}"))
            .header(ACCEPT, "application/json")
            .body(());
        let head = head.map_err(|_| Failure::Odd("invalid request path"))?;
        std::future::poll_fn(|context| sender.poll_ready(context)).await?;
        let (answer, mut stream) = sender.send_request(head, body.is_empty())?;
        if !body.is_empty() {
            stream.send_data(body, true)?;
        }
        let (head, mut body) = answer.await?.into_parts();
        if head.status.is_success() {
            return Ok(body);
        }
        let mut text = Vec::new();
        while let Some(data) = received(&mut body).await? {
            text.extend_from_slice(&data);
        }
        let status: Value = serde_json::from_slice(&text).unwrap_or_default();
        let why = status["message"].as_str().unwrap_or("no reason given").to_owned();
        Err(Failure::Refused(head.status.as_u16().into(), why))
    }

    /// Sends a request and reads the whole answer; answers its length in bytes.
    pub(super) async fn call(
        &self,
        method: Method,
        path: &str,
        kind: &str,
        body: &Value,
    ) -> Result<usize, Failure> {
        let mut body = self.open_body(method, path, kind, body).await?;
        let mut length = 0;
        while let Some(data) = received(&mut body).await? {
            length += data.len();
        }
        Ok(length)
    }
}

/// The events of a watch, line by line.
pub(super) struct Events {
    body: RecvStream,
    read: Vec<u8>,
    /// What was taken of it.
    done: usize,
}

impl Events {
    pub(super) fn new(body: RecvStream) -> Events {
        Events { body, read: Vec::new(), done: 0 }
    }

    /// The next event, as it came.
    pub(super) async fn next(&mut self) -> Result<&[u8], Failure> {
        loop {
            let rest = &self.read[self.done..];
            if let Some(length) = rest.iter().position(|byte| *byte == b'\n') {
                let begin = self.done;
                self.done += length + 1;
                return Ok(&self.read[begin..begin + length]);
            }
            self.read.drain(..self.done);
            self.done = 0;
            let data = received(&mut self.body).await?;
            let data = data.ok_or_else(|| Failure::Lost("a watch closed unexpectedly".to_owned()))?;
            self.read.extend_from_slice(&data);
        }
    }
}
