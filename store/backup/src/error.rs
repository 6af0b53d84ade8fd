//! Snapshot errors.

/// An error with a user-facing message.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The request is invalid, or its target is missing. Nothing was changed.
    #[error("{0}")]
    Refused(String),
    /// A snapshot is corrupt.
    #[error("{name} is corrupt: {what}")]
    Damaged {
        /// Which one.
        name: String,
        /// The cause.
        what: String,
    },
    /// A backend I/O error, possibly transient.
    #[error("{place}: {what}")]
    Place {
        /// The backend.
        place: String,
        /// Its error.
        what: String,
    },
    /// An error of the source store.
    #[error("store error: {0}")]
    Store(#[from] skiff_store::Error),
}

/// A snapshot operation's result.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// Whether a bucket refused the request with HTTP status 403, as it does for a key without the permission.
    #[must_use]
    pub fn is_denied(&self) -> bool {
        matches!(self, Error::Place { what, .. } if what.contains("403 Forbidden"))
    }

    /// A backend error.
    pub(crate) fn place(place: impl std::fmt::Display, what: impl std::fmt::Display) -> Self {
        Error::Place { place: place.to_string(), what: what.to_string() }
    }

    /// A corrupt snapshot.
    pub(crate) fn damaged(name: &str, what: impl std::fmt::Display) -> Self {
        Error::Damaged { name: name.to_owned(), what: what.to_string() }
    }
}
