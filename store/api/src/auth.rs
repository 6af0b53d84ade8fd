//! Inputs of authentication and authorization. Upstream: etcd's `server/auth`.

pub use crate::pb::skiff::v1::Caller;

/// The access a caller requests. Ranges are a key and a range end, as in a Range request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access<'a> {
    /// Read a range.
    Read(&'a [u8], &'a [u8]),
    /// Write a range.
    Write(&'a [u8], &'a [u8]),
    /// Requires any authenticated user.
    Identified,
    /// Requires the root role.
    Admin,
}

/// A user's password hash, and the auth revision it was read at.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Credentials {
    /// Hash of the password.
    pub password_hash: HiddenHash,
    /// Auth revision at which the hash was read.
    pub auth_revision: u64,
}

/// A hash that is redacted when printed.
#[derive(Clone, PartialEq, Eq)]
pub struct HiddenHash(pub bytes::Bytes);

impl std::fmt::Debug for HiddenHash {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("<hidden>")
    }
}
