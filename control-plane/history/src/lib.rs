//! Past versions of Kubernetes objects, for `skiff history` and `skiff etcd-snapshot get`. K3s has no counterpart.
//!
//! The past consists of *segments*, each with every revision of a range: the datastore's uncompacted history, and
//! each full snapshot with the increments that were archived on top of it. Between two segments only the net change
//! is known. Nothing is indexed or stored: a request replays the segments that it needs, newest first.
//!
//! * `wire`: requests and responses; `service`: serves them on a server.
//! * `cluster`: the segments of a cluster; `changes` and `state`: the two queries on them.
//! * `reader`: replays a segment, from `live` or `archive`, into a `spool`; `timeline`: the times of revisions.
//! * `kinds`: keys and kinds; `decode`: decryption and decoding; `task`: the thread of a request.
//! * [`snapshot`]: prints the objects of a snapshot, without a server.
//! * [`text`], [`redact`]: output that is safe for a terminal and has no secrets.

mod archive;
mod changes;
mod cluster;
mod decode;
mod error;
mod kinds;
mod live;
mod reader;
pub mod redact;
mod service;
pub mod snapshot;
mod spool;
mod state;
mod task;
#[cfg(test)]
mod tests;
pub mod text;
mod timeline;
mod wire;

pub use error::Error;
pub use service::History;
pub use wire::{Change, Coverage, Line, Listing, Object, Point, Query, Request, Selector, State, Verb};
