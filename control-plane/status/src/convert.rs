//! Maps datastore and decoder errors to API statuses.
//!
//! Upstream: `apiserver/pkg/storage/errors` and `responsewriters.ErrorToAPIStatus`.

use skiff_apimachinery::selector::SelectorError;
use skiff_kube::recovery::Panicked;
use skiff_schema::apply::ApplyError;
use skiff_store_api::{ApiError, Code};

use crate::{Cause, Error};

impl From<skiff_store_api::Error> for Error {
    /// After a timeout the outcome of a write is unknown, and the status says so.
    fn from(error: skiff_store_api::Error) -> Error {
        match &error {
            skiff_store_api::Error::Api(ApiError::Compacted) => {
                Error::expired("The resourceVersion for the provided list is too old.")
            }
            skiff_store_api::Error::Api(ApiError::RequestTooLarge) => {
                Error::new(413, "RequestEntityTooLarge", error.to_string())
            }
            _ => match error.code() {
                Code::ResourceExhausted => Error::too_many_requests(&error.to_string()),
                Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled => {
                    Error::new(504, "Timeout", format!("the datastore did not answer: {error}"))
                }
                _ => Error::internal(error),
            },
        }
    }
}

impl From<ApplyError> for Error {
    fn from(error: ApplyError) -> Error {
        let message = error.to_string();
        match error {
            ApplyError::Conflicts(conflicts) => {
                let causes: Vec<_> = conflicts
                    .into_iter()
                    .map(|conflict| Cause {
                        reason: "FieldManagerConflict",
                        message: format!("conflict with {}", conflict.manager),
                        field: conflict.field,
                    })
                    .collect();
                Error::new(409, "Conflict", message).with_causes(&causes)
            }
            _ => Error::bad_request(message),
        }
    }
}

impl From<SelectorError> for Error {
    fn from(error: SelectorError) -> Error {
        Error::bad_request(error.to_string())
    }
}

impl From<Panicked> for Error {
    fn from(panicked: Panicked) -> Error {
        Error::internal(panicked)
    }
}

impl From<Error> for skiff_kube::Error {
    fn from(error: Error) -> Self {
        Self::Status { code: error.code(), reason: error.reason().to_owned(), message: error.to_string() }
    }
}

impl From<skiff_kube::Error> for Error {
    fn from(error: skiff_kube::Error) -> Error {
        match error.code() {
            Some(code) => Error::from_code(code, &error.to_string()),
            None => Error::internal(error),
        }
    }
}
