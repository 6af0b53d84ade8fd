//! Passes an upgrade on to the runtime's streaming server, and its answer back. What is spoken after it,
//! SPDY or WebSocket, is between the client and the runtime.
//!
//! Upstream: `UpgradeAwareHandler` of `k8s.io/apimachinery/pkg/util/proxy`.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONNECTION, CONTENT_LENGTH, HOST, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderName, StatusCode, Uri};
use http_body_util::{BodyExt, Empty, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use skiff_kube::Task;
use tokio::net::TcpStream;

use super::relay::relay;
use crate::listener::Connection;
use crate::request::Request;
use crate::response::{Body, HttpError, Response, Result};

/// The deadline of the runtime's answer.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest refusal that is passed back.
const MAX_REFUSAL: usize = 64 << 10;

pub(super) fn require_upgrade(request: &Request) -> Result<()> {
    let mut connection = request.headers().get_all(CONNECTION).iter().filter_map(|value| value.to_str().ok());
    let asked =
        connection.any(|value| value.split(',').any(|token| token.trim().eq_ignore_ascii_case("upgrade")));
    match asked && request.headers().contains_key(UPGRADE) {
        true => Ok(()),
        false => Err(HttpError::bad_request("Upgrade request required")),
    }
}

/// The headers that the runtime gets. Credentials are not among them.
pub(crate) fn is_negotiation(name: &HeaderName) -> bool {
    let name = name.as_str();
    matches!(name, "connection" | "upgrade" | "origin" | "x-stream-protocol-version")
        || name.starts_with("sec-websocket-")
}

/// After a 101, `connection` is left with the relay to run.
pub(super) async fn upgrade(url: &str, mut request: Request, connection: &Connection) -> Result {
    let client = hyper::upgrade::on(&mut request);
    let handshake = async {
        let (mut answer, _driver) = send(url, request).await?;
        if answer.status() != StatusCode::SWITCHING_PROTOCOLS {
            return refusal(answer).await;
        }
        let runtime = hyper::upgrade::on(&mut answer).await.map_err(io::Error::other)?;
        let idle_timeout = connection.idle_timeout;
        *connection.upgraded.lock() = Some(Box::pin(async move {
            if let Ok(client) = client.await {
                relay(TokioIo::new(client), TokioIo::new(runtime), idle_timeout).await;
            }
        }));
        Ok(answer.map(|_| Body::default()))
    };
    let answer = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake)
        .await
        .unwrap_or_else(|elapsed| Err(elapsed.into()));
    // The URL is a credential, and so stays out of the message.
    answer.map_err(|error| {
        HttpError::internal(format!("error dialing the runtime's streaming server: {error}"))
    })
}

async fn send(url: &str, request: Request) -> io::Result<(http::Response<Incoming>, Task)> {
    let url: Uri = url.parse().map_err(io::Error::other)?;
    let (Some("http"), Some(authority), Some(path)) =
        (url.scheme_str(), url.authority(), url.path_and_query())
    else {
        return Err(io::Error::other("only http:// URLs are supported; turn off enable_tls_streaming"));
    };
    let mut passed =
        http::Request::builder().method(request.method()).uri(path.as_str()).header(HOST, authority.as_str());
    for (name, value) in request.headers().iter().filter(|(name, _)| is_negotiation(name)) {
        passed = passed.header(name, value);
    }
    let passed = passed.body(Empty::<Bytes>::new()).map_err(io::Error::other)?;

    let host = authority.host().trim_matches(['[', ']']);
    let socket = TcpStream::connect((host, authority.port_u16().unwrap_or(80))).await?;
    socket.set_nodelay(true)?;
    let (mut sender, driver) = http1::handshake(TokioIo::new(socket)).await.map_err(io::Error::other)?;
    // What the driver fails with reaches the sender too.
    let driver = Task::spawn(async move { drop(driver.with_upgrades().await) });
    Ok((sender.send_request(passed).await.map_err(io::Error::other)?, driver))
}

/// With its headers, which say what protocols the runtime would accept.
async fn refusal(answer: http::Response<Incoming>) -> io::Result<Response> {
    let (mut head, body) = answer.into_parts();
    let body = Limited::new(body, MAX_REFUSAL).collect().await.map_err(io::Error::other)?;
    for name in [CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING] {
        head.headers.remove(name);
    }
    Ok(Response::from_parts(head, body.map_err(|never| match never {}).boxed_unsync()))
}
