//! Why work on the database did not succeed, by what is to be done about it.

use skiff_store::Error;

use super::doubt::InDoubt;
use super::failover::Refusal;
use crate::db::{DbError, DbErrorKind};

/// Why an attempt failed.
pub(crate) enum Failure {
    /// Nothing happened.
    Database(DbError),
    /// Nothing happened; the replica or the contract is at fault.
    Store(Error),
    /// Nothing happened but that an obstacle was removed.
    Again,
    /// Nothing happened; the replica is being filled, or far behind.
    Busy,
    /// The log does not reach back to the replica's position, or the database has failed over.
    Behind,
    /// The store must not go on with this database.
    Refused(Refusal),
    /// The commit may have happened.
    Unknown(Box<InDoubt>),
}

impl Failure {
    /// Whether another program was faster.
    pub(crate) fn is_for_others(&self) -> bool {
        match self {
            Failure::Again => true,
            Failure::Database(error) => error.kind() == DbErrorKind::UniqueViolation,
            _ => false,
        }
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Database(error) => super::store_error(&error),
            Failure::Store(error) => error,
            Failure::Refused(refusal) => refusal.into(),
            Failure::Unknown(doubt) => super::store_error(&doubt.error),
            Failure::Again | Failure::Busy | Failure::Behind => {
                Error::Unavailable("the replica is behind the datastore".to_owned())
            }
        }
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        Failure::Refused(refusal)
    }
}

impl From<DbError> for Failure {
    fn from(error: DbError) -> Self {
        Failure::Database(error)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Failure::Store(error)
    }
}
