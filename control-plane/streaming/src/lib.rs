//! The wire protocols between a client, the API server and a kubelet, over any byte stream.
//!
//! * [`websocket`]: the server's handshake.
//! * [`spdy`]: SPDY/3.1 frames.
//! * [`remotecommand`]: exec and attach, translated from `v5.channel.k8s.io` to SPDY.
//! * [`portforward`]: SPDY tunnelled in a WebSocket.
//! * [`logs`]: a byte stream as WebSocket messages.
//! * [`watch`]: watch events as WebSocket messages.
//! * [`rewrite`]: links and redirects in what a proxy returns.
//! * [`splice`]: an upgraded connection passed through as bytes.
//!
//! Upstream: k8s.io/streaming, k8s.io/apiserver/pkg/util/proxy. Routing, authorization and dialing are
//! `skiff-apiserver`'s.

pub mod logs;
pub mod portforward;
pub mod remotecommand;
pub mod rewrite;
pub mod spdy;
mod splice;
pub mod watch;
pub mod websocket;

pub use splice::splice;

/// A connection of any kind.
pub trait Io: tokio::io::AsyncRead + tokio::io::AsyncWrite + Send + Unpin {}

impl<T: tokio::io::AsyncRead + tokio::io::AsyncWrite + Send + Unpin> Io for T {}
