//! Proxies an external etcd, forwarding requests and responses byte for byte. Upstream: etcd's
//! `server/proxy/grpcproxy`.
//!
//! * [`Endpoint`]: an address, parsed from a list like `http://a:2379,b:2379`.
//! * [`Options`]: TLS and limits.
//! * [`router`]: the service, of the same shape as `skiff_kine_api::router`.
//! * `link`: one HTTP/2 connection per endpoint, maintained by its own task.
//! * `pool`: round-robin over the connected endpoints, which may change.
//! * `probe`: whether an endpoint responds, and whether its member can serve.
//! * `forward`: gRPC calls; `web`: plain HTTP and WebSockets, over HTTP/1.1,
//!   which is all etcd speaks there without TLS.
//! * `replay`, `relay`: request and response bodies. Frames are forwarded one by one, so a slow
//!   reader applies backpressure to the writer.
//!
//! A call fails over only if the first endpoint provably never processed it. Any other failure
//! returns Unavailable: only the client knows whether its request is safe to repeat.
//!
//! The client's certificate is not forwarded, as we lack its key. By default our own certificate's
//! common name is not used as a user either (see [`Options::certificate_names_user`]), so users log
//! in with passwords or tokens. WebSockets over HTTP/2 are not served.

mod connect;
mod endpoint;
mod forward;
mod headers;
mod link;
mod metrics;
mod options;
mod pool;
mod probe;
mod relay;
mod replay;
mod router;
mod web;

pub use endpoint::Endpoint;
pub use forward::is_unserved;
pub use options::{Options, TlsSource};
pub use router::router;
