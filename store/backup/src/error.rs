//! Why something could not be done with a snapshot.

/// What went wrong, in words for whoever asked.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// It was asked for what is not there or cannot be. Nothing was changed.
    #[error("{0}")]
    Refused(String),
    /// A snapshot is not what it was when it was made.
    #[error("{name} is corrupt: {what}")]
    Damaged {
        /// Which one.
        name: String,
        /// What does not fit.
        what: String,
    },
    /// A place cannot be read or written. It may pass.
    #[error("{place}: {what}")]
    Place {
        /// Which place.
        place: String,
        /// What it said.
        what: String,
    },
    /// The store that was to be saved.
    #[error("store error: {0}")]
    Store(#[from] skiff_store::Error),
}

/// What a step gives or why not.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// A fault of a place.
    pub(crate) fn place(place: impl std::fmt::Display, what: impl std::fmt::Display) -> Self {
        Error::Place { place: place.to_string(), what: what.to_string() }
    }

    /// A damaged snapshot.
    pub(crate) fn damaged(name: &str, what: impl std::fmt::Display) -> Self {
        Error::Damaged { name: name.to_owned(), what: what.to_string() }
    }
}
