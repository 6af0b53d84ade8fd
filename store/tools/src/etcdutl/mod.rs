//! Offline tools for snapshots and for the data directory of a stopped member.
//!
//! Upstream: etcd's `etcdutl/etcdutl`, `etcdutl/snapshot` and `tools/etcd-dump-logs`.
//!
//! Read-only tools work on a temporary copy, so the member's files stay unchanged. Only [`defrag`]
//! writes to them, only [`restore`] creates a data directory, and only [`export`] creates a snapshot.
//! Every tool refuses a data directory that another process has locked. All of them block.

mod defrag;
mod dump_keys;
mod dump_log;
mod error;
mod export;
mod hashkv;
mod json;
mod restore;
mod scratch;
mod source;
mod status;
mod verify;

pub use defrag::{DefragProgress, Defragmented, defrag};
pub use dump_keys::{DumpKeysOptions, dump_keys};
pub use dump_log::{DumpLogOptions, LogFormat, dump_log};
pub use error::Error;
pub use export::{Exported, export};
pub(crate) use export::{partial_path, write_snapshot};
pub use hashkv::{HashKv, hashkv};
pub(crate) use restore::check_empty;
pub use restore::{CreateError, RestoreOptions, RestoredMember, create_data_dir, restore};
pub use scratch::ScratchDir;
pub use source::{Input, ReadOptions, lock_stopped_member};
pub(crate) use source::{Source, open_snapshot, unpack_snapshot};
pub use status::{Alarm, Member, RaftStatus, SnapshotStatus, Status, snapshot_status, status};
pub use verify::{Check, Verification, verify};

/// Formats a member or cluster ID as etcd does.
fn hex(id: u64) -> String {
    format!("{id:x}")
}
