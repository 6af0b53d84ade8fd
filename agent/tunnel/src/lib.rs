//! Multiplexes streams over one WebSocket, so that a server can reach ports on a node that accepts no inbound
//! connections. Upstream: rancher/remotedialer, as K3s's agent tunnel uses it.
//!
//! Either end opens a stream to a [`Target`]; the peer's [`Acceptor`] responds with a stream or a [`Refusal`].
//! A [`TunnelStream`] behaves like a TCP connection: bidirectional, with half-close and reset.
//!
//! ```text
//! driver.rs     owns the websocket: frames in, frames out, keepalive
//! session/      the protocol's state machine: no I/O, never blocks
//! frame.rs      the bytes of a frame; one binary message holds one
//! stream.rs     what users read and write
//! forward.rs    an acceptor that dials TCP where a Policy allows it
//! upgrade.rs    the websocket's handshake, of both ends
//! ```
//!
//! Flow control: a sender may have only as many bytes in flight as the receiver granted, and a receiver grants
//! only what it can buffer. [`Options::memory_bound`] is the most that one tunnel can hold. A peer that exceeds
//! its window loses the tunnel.
//!
//! Elsewhere: TLS (the caller's stream), authentication (the server's router), reconnecting (`skiff-agent`).

mod accept;
mod announcement;
mod driver;
mod error;
mod forward;
mod frame;
mod hello;
mod options;
mod refusal;
mod session;
mod shared;
mod stream;
mod target;
mod tunnel;
pub mod upgrade;

pub use accept::{Acceptor, Incoming, RefuseAll};
pub use announcement::Announcement;
pub use error::{OpenError, TunnelError};
pub use forward::{Forwarder, Policy};
pub use options::Options;
pub use refusal::{Refusal, RefusalCode};
pub use session::Status;
pub use stream::TunnelStream;
pub use target::{Target, TargetError};
pub use tunnel::{End, Tunnel};
