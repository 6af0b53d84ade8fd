//! The storage interface that all higher layers use.
//!
//! [`Store`] is implemented by the Raft-replicated store and by every SQL store; [`Cluster`] is its
//! membership API. Both are object safe and use etcd's public messages ([`crate::pb`]), so neither
//! the API above nor the stores below convert between two sets of types.
//!
//! # Contract
//!
//! *Durability.* When [`Store::write`] returns `Ok`, the change survives the
//! crash of any minority of members and of the process at once. When it
//! returns a [`crate::NodeError`], the outcome is unknown: the change may
//! still happen. When it returns an [`crate::ApiError`], nothing happened.
//!
//! *Determinism.* A change is a [`Command`](crate::pb::skiff::v1::Command)
//! that carries every input of its evaluation. The evaluation reads no clock,
//! no random source and no local setting.
//!
//! *Revisions.* Every write that changes something takes exactly one revision,
//! one above the last; sub-revisions order the changes within. A reader that
//! saw revision N never sees a state before N on the same member.
//!
//! *Reads.* Linearizable unless the request says `serializable`. A read at
//! revision R sees exactly the writes up to R, or fails as compacted or future.
//!
//! *Watches.* A watcher gets every event of its range from its start revision
//! on, once, in revision order, and all events of one revision together. It
//! lags, or it is cancelled with a reason; it never skips.
//!
//! *Authorization.* Reads and writes carry the caller. Without a [`Caller`] a request is internal
//! and always allowed. With one, the store checks users and roles against the same state that it
//! reads or changes.

mod encoded;
mod pieces;
mod reading;

use async_trait::async_trait;
use bytes::Bytes;

use crate::auth::{Access, Caller, Credentials};
use crate::error::{Error, Result};
use crate::pb::etcdserverpb as pb;
use crate::pb::skiff::v1::{AuthChange, Authenticate};
use crate::watch::{WatchSpec, Watcher};

pub use encoded::EncodedRange;
pub use pieces::{Pieces, pieces};

/// A read-only request.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum Read {
    /// A range of keys.
    Range(pb::RangeRequest),
    /// A read-only transaction.
    Txn(pb::TxnRequest),
    /// A lease's remaining TTL.
    LeaseTimeToLive(pb::LeaseTimeToLiveRequest),
    /// All leases.
    LeaseLeases(pb::LeaseLeasesRequest),
    /// A hash of this member's whole state.
    Hash(pb::HashRequest),
    /// A hash of the key space at a revision.
    HashKv(pb::HashKvRequest),
    /// The alarms.
    Alarms,
    /// Whether auth is enabled.
    AuthStatus,
    /// The roles of a user.
    UserGet(pb::AuthUserGetRequest),
    /// The names of all users.
    UserList,
    /// The permissions of a role.
    RoleGet(pb::AuthRoleGetRequest),
    /// The names of all roles.
    RoleList,
    /// A user's password hash. Never sent to a client.
    Credentials(String),
}

/// The response to a [`Read`], in the matching variant.
///
/// Headers hold the revision only; the server above fills in the ids.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum ReadReply {
    /// Of [`Read::Range`].
    Range(pb::RangeResponse),
    /// Of [`Read::Txn`].
    Txn(pb::TxnResponse),
    /// Of [`Read::LeaseTimeToLive`].
    LeaseTimeToLive(pb::LeaseTimeToLiveResponse),
    /// Of [`Read::LeaseLeases`].
    LeaseLeases(pb::LeaseLeasesResponse),
    /// Of [`Read::Hash`].
    Hash(pb::HashResponse),
    /// Of [`Read::HashKv`].
    HashKv(pb::HashKvResponse),
    /// Of [`Read::Alarms`].
    Alarms(pb::AlarmResponse),
    /// Of [`Read::AuthStatus`].
    AuthStatus(pb::AuthStatusResponse),
    /// Of [`Read::UserGet`].
    UserGet(pb::AuthUserGetResponse),
    /// Of [`Read::UserList`].
    UserList(pb::AuthUserListResponse),
    /// Of [`Read::RoleGet`].
    RoleGet(pb::AuthRoleGetResponse),
    /// Of [`Read::RoleList`].
    RoleList(pb::AuthRoleListResponse),
    /// Of [`Read::Credentials`].
    Credentials(Credentials),
}

/// A mutating request.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum Write {
    /// Write a key.
    Put(pb::PutRequest),
    /// Delete a range.
    DeleteRange(pb::DeleteRangeRequest),
    /// Run a transaction.
    Txn(pb::TxnRequest),
    /// Compact history.
    Compact(pb::CompactionRequest),
    /// Create a lease.
    LeaseGrant(pb::LeaseGrantRequest),
    /// Revoke a lease.
    LeaseRevoke(pb::LeaseRevokeRequest),
    /// Renew a lease. Uses no revision and is not replicated.
    LeaseKeepAlive(pb::LeaseKeepAliveRequest),
    /// Raise or clear an alarm.
    Alarm(pb::AlarmRequest),
    /// Change users or roles, or toggle auth.
    Auth(AuthChange),
    /// Issue a token to a user whose password was verified.
    Authenticate(Authenticate),
}

/// The response to a [`Write`], in the matching variant.
///
/// Headers hold the revision only; the server above fills in the ids.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum WriteReply {
    /// Of [`Write::Put`].
    Put(pb::PutResponse),
    /// Of [`Write::DeleteRange`].
    DeleteRange(pb::DeleteRangeResponse),
    /// Of [`Write::Txn`].
    Txn(pb::TxnResponse),
    /// Of [`Write::Compact`].
    Compact(pb::CompactionResponse),
    /// Of [`Write::LeaseGrant`].
    LeaseGrant(pb::LeaseGrantResponse),
    /// Of [`Write::LeaseRevoke`].
    LeaseRevoke(pb::LeaseRevokeResponse),
    /// Of [`Write::LeaseKeepAlive`]; TTL 0 if the lease is not found.
    LeaseKeepAlive(pb::LeaseKeepAliveResponse),
    /// Of [`Write::Alarm`].
    Alarm(pb::AlarmResponse),
    /// Of [`Write::Authenticate`].
    Authenticate(pb::AuthenticateResponse),
    /// Of [`Write::Auth`], and of commands without their own response (member attributes, cluster
    /// version, lease checkpoint); holds the revision.
    Done(i64),
}

/// A member's status, available without blocking.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Status {
    /// Cluster id.
    pub cluster_id: u64,
    /// This member's id.
    pub member_id: u64,
    /// The current leader's id; 0 for none.
    pub leader: u64,
    /// Raft term.
    pub raft_term: u64,
    /// Committed log index.
    pub raft_index: u64,
    /// Applied log index.
    pub raft_applied_index: u64,
    /// Current revision.
    pub revision: i64,
    /// Revision compacted at; 0 or less before the first compaction.
    pub compact_revision: i64,
    /// Bytes the store occupies on disk.
    pub db_size: i64,
    /// Bytes used by keys, values and retained history.
    pub db_size_in_use: i64,
    /// Quota, in bytes.
    pub db_size_quota: i64,
    /// This member is a learner.
    pub is_learner: bool,
    /// Active alarms of all members.
    pub alarms: Vec<pb::AlarmMember>,
    /// Errors other than alarms and a missing leader, with etcd's messages.
    pub errors: Vec<String>,
    /// Cluster version ("3.6.0"); empty until it is known.
    pub cluster_version: String,
    /// Version of the stored format ("3.6.0").
    pub storage_version: String,
    /// A downgrade in progress.
    pub downgrade: Option<pb::DowngradeInfo>,
}

/// The part of a [`Status`] that every request needs: cheap to copy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Vitals {
    /// Cluster id.
    pub cluster_id: u64,
    /// This member's id.
    pub member_id: u64,
    /// The current leader's id; 0 for none.
    pub leader: u64,
    /// Raft term.
    pub raft_term: u64,
    /// Current revision.
    pub revision: i64,
    /// This member is a learner.
    pub is_learner: bool,
    /// Auth is enabled.
    pub auth_enabled: bool,
    /// Incremented by user and role changes.
    pub auth_revision: u64,
}

/// A stream of range chunks, which merge into the full response.
pub type RangeStream = Pieces<pb::RangeResponse>;

/// The file format of a snapshot.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SnapshotFormat {
    /// The `skiff_store::etcd_snapshot` format, which etcd's tools also read. All stores support it.
    #[default]
    Etcd,
    /// The `skiff_store::native_snapshot` format: always full, without notes, and only for a file-backed store.
    Native,
}

/// Options for a snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SnapshotSpec {
    /// Include only keys changed after this revision, for an incremental snapshot on top of one at
    /// that revision. A full snapshot if unset.
    pub since: Option<i64>,
    /// Stored verbatim in the snapshot, for readers that use `skiff_store::etcd_snapshot`. etcd
    /// ignores it; a store with an external backend omits it.
    pub notes: Bytes,
    /// Format.
    pub format: SnapshotFormat,
}

/// A consistent copy of a store, as a stream of bytes: a file of the [`SnapshotFormat`] asked for.
pub struct SnapshotStream {
    /// Total length in bytes, trailing checksum included.
    pub size: u64,
    /// The snapshot's revision. A native one may also hold later revisions, written as it started.
    pub revision: i64,
    /// The bytes.
    pub chunks: Pieces<Bytes>,
}

/// A store with etcd's semantics, on any backend. See the module's contract.
#[async_trait]
pub trait Store: Send + Sync + 'static {
    /// Serves a read-only request.
    async fn read(&self, caller: Option<&Caller>, read: Read) -> Result<ReadReply>;

    /// Streams a range in chunks, in key order, from one state, with bounded memory.
    ///
    /// # Errors
    /// As for a range, before the first chunk.
    async fn read_stream(&self, caller: Option<&Caller>, request: pb::RangeRequest) -> Result<RangeStream>;

    /// Serves a range that [`EncodedRange::serves`] in its stored encoding, so it is forwarded
    /// without decoding. `None` if unsupported; [`Store::read`] then serves it.
    ///
    /// # Errors
    /// As for a range.
    async fn read_encoded(
        &self,
        _caller: Option<&Caller>,
        _request: &pb::RangeRequest,
    ) -> Result<Option<EncodedRange>> {
        Ok(None)
    }

    /// Commits a write durably and responds.
    async fn write(&self, caller: Option<&Caller>, write: Write) -> Result<WriteReply>;

    /// Authorizes a request that is neither a read nor a write (a watch, a snapshot, a membership
    /// change) against the current state. Never blocks.
    ///
    /// # Errors
    /// As the request itself would fail.
    fn authorize(&self, caller: &Caller, access: Access<'_>) -> Result<()>;

    /// Resolves a token issued by [`Write::Authenticate`] to its user. A lagging member waits for
    /// the entry that issued it.
    ///
    /// # Errors
    /// [`InvalidAuthToken`](crate::ApiError::InvalidAuthToken) if it is invalid or has expired.
    async fn resolve_token(&self, token: &str) -> Result<Caller>;

    /// Starts a watch. Never blocks; the watcher itself reports a compacted start revision. Does
    /// not authorize: see [`Store::authorize`].
    fn watch(&self, spec: WatchSpec) -> Watcher;

    /// This member's state, without waiting.
    fn status(&self) -> Status;

    /// Why this member cannot persist writes: its disk is failing, or it stopped on an error. For
    /// health checks; as in etcd, a full disk does not count. Never blocks.
    fn storage_fault(&self) -> Option<String> {
        None
    }

    /// Why an external database refuses this member's writes. For readiness checks, not liveness: a restart would
    /// not help. Never blocks.
    fn write_fault(&self) -> Option<String> {
        None
    }

    /// The status fields every request needs. Called once or twice a request: must be cheap.
    fn vitals(&self) -> Vitals;

    /// A receiver of the current leader's id; 0 for none.
    fn leader(&self) -> tokio::sync::watch::Receiver<u64>;

    /// A consistent copy of the store at one revision, made without stopping writers.
    ///
    /// # Errors
    /// [`Compacted`](crate::ApiError::Compacted) if the changes after [`SnapshotSpec::since`] were
    /// compacted, [`FutureRevision`](crate::ApiError::FutureRevision) if that revision does not
    /// exist yet.
    async fn snapshot(&self, spec: SnapshotSpec) -> Result<SnapshotStream>;

    /// Reclaims unused space without blocking reads or writes.
    async fn defragment(&self) -> Result<()>;
}

/// Cluster membership. An unreplicated store reports a single member.
#[async_trait]
pub trait Cluster: Send + Sync + 'static {
    /// All members, ordered by id.
    async fn members(&self, linearizable: bool) -> Result<Vec<pb::Member>>;

    /// Adds a member; returns it and all members.
    async fn add(&self, peer_urls: Vec<String>, is_learner: bool) -> Result<(pb::Member, Vec<pb::Member>)>;

    /// Removes a member; returns the rest.
    async fn remove(&self, id: u64) -> Result<Vec<pb::Member>>;

    /// Updates a member's peer URLs; returns all members.
    async fn update(&self, id: u64, peer_urls: Vec<String>) -> Result<Vec<pb::Member>>;

    /// Promotes an in-sync learner to voter; returns all members.
    async fn promote(&self, id: u64) -> Result<Vec<pb::Member>>;

    /// Transfers leadership to a voter. Only on the leader.
    async fn move_leader(&self, target: u64) -> Result<()>;

    /// Validates, enables or cancels a downgrade; returns the cluster version.
    async fn downgrade(&self, request: pb::DowngradeRequest) -> Result<String>;
}

/// A store bound to a caller: the typed methods of [`StoreExt`], each authorized for that caller.
pub struct By<'a, S: ?Sized> {
    store: &'a S,
    caller: &'a Caller,
}

macro_rules! typed {
    ($($(#[$meta:meta])* $name:ident($request:ty) -> $reply:ty = $call:ident $enum:ident::$variant:ident / $replies:ident;)*) => {
        /// One typed method per request: the only place that unwraps reply variants. These methods
        /// bypass authorization; [`StoreExt::by`] enforces it.
        #[async_trait]
        pub trait StoreExt: Store {
            /// Binds to a caller.
            fn by<'a>(&'a self, caller: &'a Caller) -> By<'a, Self> {
                By { store: self, caller }
            }

            $(
                $(#[$meta])*
                async fn $name(&self, request: $request) -> Result<$reply> {
                    typed!(@take $name, self.$call(None, $enum::$variant(request)), $replies::$variant)
                }
            )*
        }

        impl<S: Store + ?Sized> By<'_, S> {
            $(
                $(#[$meta])*
                pub async fn $name(&self, request: $request) -> Result<$reply> {
                    let call = self.store.$call(Some(self.caller), $enum::$variant(request));
                    typed!(@take $name, call, $replies::$variant)
                }
            )*
        }
    };
    (@take $name:ident, $call:expr, $replies:ident::$variant:ident) => {
        match $call.await? {
            $replies::$variant(reply) => Ok(reply),
            other => Err(Error::Other(format!("unexpected store response to {}: {other:?}", stringify!($name)))),
        }
    };
}

typed! {
    /// Reads a range.
    range(pb::RangeRequest) -> pb::RangeResponse = read Read::Range / ReadReply;
    /// Runs a read-only transaction.
    read_txn(pb::TxnRequest) -> pb::TxnResponse = read Read::Txn / ReadReply;
    /// Returns a lease's remaining TTL.
    lease_time_to_live(pb::LeaseTimeToLiveRequest) -> pb::LeaseTimeToLiveResponse = read Read::LeaseTimeToLive / ReadReply;
    /// Lists the leases.
    lease_leases(pb::LeaseLeasesRequest) -> pb::LeaseLeasesResponse = read Read::LeaseLeases / ReadReply;
    /// Hashes the member's state.
    hash(pb::HashRequest) -> pb::HashResponse = read Read::Hash / ReadReply;
    /// Hashes the key space.
    hash_kv(pb::HashKvRequest) -> pb::HashKvResponse = read Read::HashKv / ReadReply;
    /// Writes a key.
    put(pb::PutRequest) -> pb::PutResponse = write Write::Put / WriteReply;
    /// Deletes a range.
    delete_range(pb::DeleteRangeRequest) -> pb::DeleteRangeResponse = write Write::DeleteRange / WriteReply;
    /// Runs a transaction.
    txn(pb::TxnRequest) -> pb::TxnResponse = write Write::Txn / WriteReply;
    /// Compacts history.
    compact(pb::CompactionRequest) -> pb::CompactionResponse = write Write::Compact / WriteReply;
    /// Creates a lease.
    lease_grant(pb::LeaseGrantRequest) -> pb::LeaseGrantResponse = write Write::LeaseGrant / WriteReply;
    /// Revokes a lease.
    lease_revoke(pb::LeaseRevokeRequest) -> pb::LeaseRevokeResponse = write Write::LeaseRevoke / WriteReply;
    /// Renews a lease.
    lease_keep_alive(pb::LeaseKeepAliveRequest) -> pb::LeaseKeepAliveResponse = write Write::LeaseKeepAlive / WriteReply;
    /// Raises or clears an alarm.
    alarm(pb::AlarmRequest) -> pb::AlarmResponse = write Write::Alarm / WriteReply;
    /// Returns a user's roles.
    user_get(pb::AuthUserGetRequest) -> pb::AuthUserGetResponse = read Read::UserGet / ReadReply;
    /// Returns a role's permissions.
    role_get(pb::AuthRoleGetRequest) -> pb::AuthRoleGetResponse = read Read::RoleGet / ReadReply;
    /// Returns a user's password hash.
    credentials(String) -> Credentials = read Read::Credentials / ReadReply;
    /// Issues a token to a user whose password was verified.
    authenticate(Authenticate) -> pb::AuthenticateResponse = write Write::Authenticate / WriteReply;
}

impl<T: Store + ?Sized> StoreExt for T {}
