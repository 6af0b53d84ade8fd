//! A client that costs little, so that what is measured is the server: unary calls and
//! streams of gRPC straight on an HTTP/2 connection, without layers, retries or balancing.
//!
//! * [`Address`], [`Access`]: where to, and as whom.
//! * `connection`: one connection; calls on it.
//! * `link`: a connection that many clients share, and that is made again once it breaks.
//! * `stream`: a call with many messages.
//! * `frame`: messages as bytes.

mod access;
mod address;
mod connection;
mod failure;
mod frame;
mod link;
mod method;
mod stream;

pub use access::{Access, Login};
pub use address::Address;
pub(crate) use connection::{Connection, dial, received};
pub use failure::Failure;
pub(crate) use link::{Client, Link};
pub(crate) use method::Method;
pub(crate) use stream::Stream;
