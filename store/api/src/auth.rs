//! The inputs of authentication and of permission checks.

pub use crate::pb::skiff::v1::Caller;

/// What a caller asks for. Ranges are a key and a range end, as in a Range
/// request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access<'a> {
    /// To read a range.
    Read(&'a [u8], &'a [u8]),
    /// To write a range.
    Write(&'a [u8], &'a [u8]),
    /// Anything that every authenticated user may do.
    Identified,
    /// What only a user with the role root may do.
    Admin,
}

/// What a password is checked against, and when it was looked up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Credentials {
    /// Hash of the password.
    pub password_hash: HiddenHash,
    /// Auth revision at which the hash was this one.
    pub auth_revision: u64,
}

/// A hash that is not printed.
#[derive(Clone, PartialEq, Eq)]
pub struct HiddenHash(pub bytes::Bytes);

impl std::fmt::Debug for HiddenHash {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("<hidden>")
    }
}
