//! Maps etcd's statuses to errors.

use skiff_store::{ApiError, Error, NodeError};
use skiff_store_client::pass_through::is_unserved;
use tonic::{Code, Status};

/// The store error for a status; etcd's messages map to the same error. An unknown outcome becomes
/// a [`NodeError`].
pub(crate) fn error_of(status: &Status) -> Error {
    let text = status.message();
    if is_unserved(status) {
        return Error::Unavailable(text.to_owned());
    }
    if let Some(error) = known(text) {
        return error;
    }
    match status.code() {
        Code::DataLoss => Error::Corruption(text.to_owned()),
        Code::DeadlineExceeded => NodeError::Timeout.into(),
        Code::Unavailable | Code::Cancelled | Code::Aborted | Code::Internal => {
            tracing::debug!(%status, "the outcome of an etcd request is unknown");
            NodeError::TimeoutConnectionLost.into()
        }
        _ => Error::Other(format!("etcd returned an error: {text} ({:?})", status.code())),
    }
}

/// The error that has this text.
pub(crate) fn known(text: &str) -> Option<Error> {
    let api = ApiError::ALL.iter().find(|error| error.text() == text);
    let node = NodeError::ALL.iter().find(|error| error.text() == text);
    api.map(|error| Error::Api(*error)).or(node.map(|error| Error::Node(*error)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_error_comes_back_as_itself() {
        let api = ApiError::ALL.iter().map(|error| Error::Api(*error));
        for error in api.chain(NodeError::ALL.iter().map(|error| Error::Node(*error))) {
            let status = skiff_store_client::to_status(error.clone());
            assert_eq!(format!("{:?}", error_of(&status)), format!("{error:?}"));
        }
    }

    #[test]
    fn what_is_not_known_stays_unknown() {
        for code in [Code::Unavailable, Code::DeadlineExceeded, Code::Cancelled, Code::Internal] {
            let error = error_of(&Status::new(code, "broken pipe"));
            assert!(matches!(error, Error::Node(_)), "{code:?}: {error:?}");
        }
        let error = error_of(&Status::new(Code::InvalidArgument, "odd"));
        assert!(error.to_string().contains("odd"), "{error}");
    }
}
