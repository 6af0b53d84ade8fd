//! The multi-version store of Skiff: etcd's data model and semantics.
//!
//! * [`api`]: the traits [`Store`] and [`Cluster`], re-exported from `skiff-store-api` as [`pb`] and [`error`] are.
//! * [`pb`]: etcd's public messages and our persisted formats.
//! * [`mvcc`]: the state machine: evaluates commands, answers reads.
//! * [`engine`]: ordered byte maps that hold the state: RocksDB, or memory for
//!   tests and simulation.
//! * [`index`]: the copy-on-write B+tree behind the index and the memory engine.
//! * [`auth`]: users, roles, permissions and tokens.
//! * [`watch`]: reports changes to watchers, with bounded memory.
//! * [`clock`]: the seam to time.
//! * [`bbolt`]: the file format that etcd keeps its state in.
//! * [`etcd_snapshot`]: snapshots of any store, in etcd's own form, read and written.
//! * [`native_snapshot`]: snapshots as the engine's own files, which is faster.
//! * [`failpoint`]: where a debug build can be made to fail.
//! * [`scratch`]: files and directories for a while.
//! * [`local`]: a store without consensus, for tests and as a model.
//! * `conformance` (with the feature of that name): what every store must do.
//!
//! What is not here: consensus and time (the `raft` crate), gRPC (`kine-api`).

mod aside;
pub mod auth;
pub mod bbolt;
pub mod clock;
#[cfg(any(test, feature = "conformance"))]
pub mod conformance;
pub mod engine;
pub mod etcd_snapshot;
pub mod failpoint;
pub mod index;
pub mod local;
pub mod metrics;
pub mod mvcc;
pub mod native_snapshot;
pub mod scratch;
pub mod watch;

// By this name the tests of interleavings put other threads in its place.
use std::thread;

pub use skiff_store_api::{SingleMemberCluster, error, pb, store as api};

#[doc(hidden)]
pub mod sole {
    pub use skiff_store_api::SingleMemberCluster as Sole;
}

pub use api::{
    By, Cluster, EncodedRange, Pieces, RangeStream, Read, ReadReply, SnapshotFormat, SnapshotSpec,
    SnapshotStream, Status, Store, StoreExt, Vitals, Write, WriteReply,
};
pub use aside::aside;
pub use auth::{Access, Caller};
pub use error::{ApiError, Code, Error, NodeError, Result};
