//! The deadline of the current request, which the calls that it makes pass on.
//!
//! Upstream: the deadline of the request's `context.Context`.

use std::time::Duration;

use tokio::time::Instant;

use crate::error::{Error, Result};

tokio::task_local! {
    static DEADLINE: Instant;
}

/// Runs a request until its deadline.
///
/// # Errors
/// The request's; 504 at the deadline. A write may have happened then.
pub(crate) async fn until<T>(deadline: Instant, request: impl Future<Output = Result<T>>) -> Result<T> {
    let answer = tokio::time::timeout_at(deadline, DEADLINE.scope(deadline, request)).await;
    answer.map_err(|_| {
        super::tracker::terminate();
        Error::new(504, "Timeout", "Timeout: request did not complete within the allotted timeout")
    })?
}

/// The time that the current request has left; `None` if it has no deadline.
pub(crate) fn remaining() -> Option<Duration> {
    DEADLINE.try_with(|deadline| deadline.saturating_duration_since(Instant::now())).ok()
}
