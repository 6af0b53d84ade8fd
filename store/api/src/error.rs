//! Store errors, with etcd's messages and codes. Upstream: etcd's `api/v3rpc/rpctypes`.
//!
//! Two families, never mixed:
//!
//! * [`ApiError`] is *deterministic*: the same state and request produce it on every member. It may
//!   be replicated, compared and cached.
//! * The other variants of [`Error`] are *local* to a node or a moment (no
//!   leader, a time-out, a full disk): a retry elsewhere or later may succeed.

use std::fmt;

/// A gRPC status code, independent of any gRPC crate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Code {
    /// The request was cancelled.
    Cancelled = 1,
    /// No other code applies.
    Unknown = 2,
    /// The request is invalid.
    InvalidArgument = 3,
    /// The request timed out.
    DeadlineExceeded = 4,
    /// The entity was not found.
    NotFound = 5,
    /// The caller is not authorized.
    PermissionDenied = 7,
    /// A quota or limit is exhausted.
    ResourceExhausted = 8,
    /// The current state forbids it.
    FailedPrecondition = 9,
    /// A revision is out of range.
    OutOfRange = 11,
    /// Not implemented.
    Unimplemented = 12,
    /// An internal server error.
    Internal = 13,
    /// Try again.
    Unavailable = 14,
    /// Stored data is corrupt.
    DataLoss = 15,
    /// Authentication failed.
    Unauthenticated = 16,
}

macro_rules! errors {
    ($(#[$meta:meta])* $name:ident { $($(#[$vmeta:meta])* $variant:ident => $code:ident, $text:literal;)* }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        #[non_exhaustive]
        pub enum $name {
            $($(#[$vmeta])* $variant,)*
        }

        impl $name {
            /// Every variant, for tables and tests.
            pub const ALL: &'static [$name] = &[$($name::$variant,)*];

            /// The gRPC status code.
            pub fn code(self) -> Code {
                match self { $($name::$variant => Code::$code,)* }
            }

            /// etcd's text, which clients match literally.
            pub fn text(self) -> &'static str {
                match self { $($name::$variant => $text,)* }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.text())
            }
        }

        impl std::error::Error for $name {}
    };
}

errors! {
    /// Deterministic errors, with the texts of etcd's `rpctypes`.
    ApiError {
        /// A request without a key.
        EmptyKey => InvalidArgument, "etcdserver: key is not provided";
        /// `ignore_value` or `ignore_lease` on a missing key.
        KeyNotFound => InvalidArgument, "etcdserver: key not found";
        /// `ignore_value` together with a value.
        ValueProvided => InvalidArgument, "etcdserver: value is provided";
        /// `ignore_lease` together with a lease.
        LeaseProvided => InvalidArgument, "etcdserver: lease is provided";
        /// More operations than `--max-txn-ops`.
        TooManyOps => InvalidArgument, "etcdserver: too many operations in txn request";
        /// One transaction writes a key twice.
        DuplicateKey => InvalidArgument, "etcdserver: duplicate key given in txn request";
        /// Invalid `client-api-version` metadata.
        InvalidClientApiVersion => InvalidArgument, "etcdserver: invalid client api version";
        /// An unknown sort order or target.
        InvalidSortOption => InvalidArgument, "etcdserver: invalid sort option";
        /// The revision has been compacted.
        Compacted => OutOfRange, "etcdserver: mvcc: required revision has been compacted";
        /// The revision has not been written yet.
        FutureRevision => OutOfRange, "etcdserver: mvcc: required revision is a future revision";
        /// The quota is exceeded.
        NoSpace => ResourceExhausted, "etcdserver: mvcc: database space exceeded";
        /// The lease was not found.
        LeaseNotFound => NotFound, "etcdserver: requested lease not found";
        /// The lease already exists.
        LeaseExists => FailedPrecondition, "etcdserver: lease already exists";
        /// A TTL above 9,000,000,000 s.
        LeaseTtlTooLarge => OutOfRange, "etcdserver: too large lease TTL";
        /// The member id is taken.
        MemberExists => FailedPrecondition, "etcdserver: member ID already exist";
        /// A peer URL is taken.
        PeerUrlExists => FailedPrecondition, "etcdserver: Peer URLs already exists";
        /// A membership change would endanger the quorum.
        NotEnoughStartedMembers => FailedPrecondition, "etcdserver: re-configuration failed due to not enough started members";
        /// Invalid peer URLs.
        BadMemberUrls => InvalidArgument, "etcdserver: given member URLs are invalid";
        /// No such member.
        MemberNotFound => NotFound, "etcdserver: member not found";
        /// Promotion of a voting member.
        MemberNotLearner => FailedPrecondition, "etcdserver: can only promote a learner member";
        /// Promotion of a learner that is behind.
        LearnerNotReady => FailedPrecondition, "etcdserver: can only promote a learner member which is in sync with leader";
        /// More learners than `--max-learners`.
        TooManyLearners => FailedPrecondition, "etcdserver: too many learner members in cluster";
        /// A request from another cluster.
        ClusterIdMismatch => FailedPrecondition, "etcdserver: cluster ID mismatch";
        /// The request is larger than `--max-request-bytes`.
        RequestTooLarge => InvalidArgument, "etcdserver: request is too large";
        /// Members' states have diverged.
        Corrupt => DataLoss, "etcdserver: corrupt cluster";
        /// The cluster version is not known during a downgrade.
        ClusterVersionUnavailable => FailedPrecondition, "etcdserver: cluster version not found during downgrade";
        /// A downgrade target that is not a version.
        WrongDowngradeVersionFormat => InvalidArgument, "etcdserver: wrong downgrade target version format";
        /// A downgrade target that is not one minor version lower.
        InvalidDowngradeTargetVersion => InvalidArgument, "etcdserver: invalid downgrade target version";
        /// A downgrade is in progress.
        DowngradeInProcess => FailedPrecondition, "etcdserver: cluster has a downgrade job in progress";
        /// No downgrade is in progress.
        NoInflightDowngrade => FailedPrecondition, "etcdserver: no inflight downgrade job";
        /// The feature is not supported.
        NotCapable => FailedPrecondition, "etcdserver: not capable";
        /// Auth is disabled.
        AuthNotEnabled => FailedPrecondition, "etcdserver: authentication is not enabled";
        /// Enabling auth requires the root user.
        RootUserNotExist => FailedPrecondition, "etcdserver: root user does not exist";
        /// Enabling auth requires the root user to have the root role.
        RootRoleNotExist => FailedPrecondition, "etcdserver: root user does not have root role";
        /// The user name is taken.
        UserExists => FailedPrecondition, "etcdserver: user name already exists";
        /// A request without a user.
        UserEmpty => InvalidArgument, "etcdserver: user name is empty";
        /// No such user.
        UserNotFound => FailedPrecondition, "etcdserver: user name not found";
        /// The role name is taken.
        RoleExists => FailedPrecondition, "etcdserver: role name already exists";
        /// No such role.
        RoleNotFound => FailedPrecondition, "etcdserver: role name not found";
        /// A role without a name.
        RoleEmpty => InvalidArgument, "etcdserver: role name is empty";
        /// Wrong password or unknown user.
        AuthFailed => InvalidArgument, "etcdserver: authentication failed, invalid user ID or password";
        /// A password was given for a user without one. etcd's own text, which it does not map to a code.
        NoPasswordUser => Unknown, "auth: authentication failed, password was given for no password user";
        /// A grant without a permission.
        PermissionNotGiven => InvalidArgument, "etcdserver: permission not given";
        /// The user is not authorized.
        PermissionDenied => PermissionDenied, "etcdserver: permission denied";
        /// The user does not have the role.
        RoleNotGranted => FailedPrecondition, "etcdserver: role is not granted to the user";
        /// The role does not have the permission.
        PermissionNotGranted => FailedPrecondition, "etcdserver: permission is not granted to the role";
        /// The token is forged or expired, or its user was deleted.
        InvalidAuthToken => Unauthenticated, "etcdserver: invalid auth token";
        /// The change would lock out all users, or the permission is invalid.
        InvalidAuthManagement => InvalidArgument, "etcdserver: invalid auth management";
        /// Users or roles changed since the caller authenticated.
        AuthOldRevision => InvalidArgument, "etcdserver: revision of auth store is old";
    }
}

errors! {
    /// Member-local or transient errors, with etcd's messages.
    NodeError {
        /// No leader is known.
        NoLeader => Unavailable, "etcdserver: no leader";
        /// The leader changed while the request was in flight; its outcome is unknown.
        LeaderChanged => Unavailable, "etcdserver: leader changed";
        /// This member is not the leader.
        NotLeader => FailedPrecondition, "etcdserver: not leader";
        /// The target cannot take leadership.
        BadLeaderTransferee => FailedPrecondition, "etcdserver: bad leader transferee";
        /// The member is stopping.
        Stopped => Unavailable, "etcdserver: server stopped";
        /// The request timed out; its outcome is unknown.
        Timeout => Unavailable, "etcdserver: request timed out";
        /// The request timed out, possibly because the leader failed.
        TimeoutLeaderFail => Unavailable, "etcdserver: request timed out, possibly due to previous leader failure";
        /// The request timed out, possibly because a connection failed.
        TimeoutConnectionLost => Unavailable, "etcdserver: request timed out, possibly due to connection lost";
        /// The member did not reach the index it waited for.
        TimeoutWaitAppliedIndex => Unavailable, "etcdserver: request timed out, waiting for the applied index took too long";
        /// Too few members are connected for a membership change.
        UnhealthyCluster => Unavailable, "etcdserver: unhealthy cluster";
        /// The request queue is full.
        TooManyRequests => ResourceExhausted, "etcdserver: too many requests";
        /// A learner does not serve this request.
        NotSupportedForLearner => FailedPrecondition, "etcdserver: rpc not supported for learner";
        /// The request was cancelled by the caller.
        RequestCanceled => Cancelled, "etcdserver: request canceled";
    }
}

/// An error of the store.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The request is invalid, or the state forbids it; the same on all members.
    #[error(transparent)]
    Api(#[from] ApiError),
    /// This member cannot serve the request now.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// Stored data is corrupt; the message gives the location. Never ignored.
    #[error("corrupt data: {0}")]
    Corruption(String),
    /// The backend is temporarily unavailable; a retry may succeed.
    #[error("etcdserver: {0}")]
    Unavailable(String),
    /// The disk or the database failed.
    #[error("storage: {0}")]
    Storage(String),
    /// The engine stopped after an I/O error and retries will not help: unsynced data cannot be
    /// trusted. Reopening it recovers what was durable.
    #[error("storage has failed: {0}")]
    EngineFailed(String),
    /// Anything else.
    #[error("{0}")]
    Other(String),
}

impl Error {
    /// Whether every member would return this error for this request.
    pub fn is_deterministic(&self) -> bool {
        matches!(self, Error::Api(_))
    }

    /// True for ENOSPC and EDQUOT, which clear once space is freed. RocksDB exposes only their message.
    pub fn is_disk_full(&self) -> bool {
        let Error::Storage(text) = self else { return false };
        let text = text.to_ascii_lowercase();
        text.contains("no space left on device") || text.contains("quota exceeded")
    }

    /// The gRPC status code.
    pub fn code(&self) -> Code {
        match self {
            Error::Api(e) => e.code(),
            Error::Node(e) => e.code(),
            Error::Corruption(_) => Code::DataLoss,
            Error::Unavailable(_) | Error::EngineFailed(_) => Code::Unavailable,
            Error::Storage(_) | Error::Other(_) => Code::Unknown,
        }
    }
}

/// The result of a store call.
pub type Result<T, E = Error> = std::result::Result<T, E>;
