//! Keeps the back-off after a failed reconcile from delaying what is due at a certain time.
//!
//! Upstream: a workqueue's `AddAfter` beside `AddRateLimited`.

use std::time::Duration;

use skiff_kube::controller::ReconcileResult;
use skiff_kube::{Error, ObjectKey};

/// The longest back-off of a controller's queue.
const MAX_BACKOFF: Duration = Duration::from_secs(300);
/// The bounds of the delay that replaces that back-off when something is due sooner.
const MIN_RETRY: Duration = Duration::from_secs(1);
const MAX_RETRY: Duration = Duration::from_secs(10);

/// The result of a reconcile that must run again within so many seconds, even if it has failed.
pub(crate) fn requeue_within(
    key: &ObjectKey,
    result: Result<(), Error>,
    seconds: Option<i64>,
) -> ReconcileResult {
    let due = seconds.map(|seconds| Duration::from_secs(seconds.max(1).unsigned_abs()));
    match (result, due) {
        (Err(error), Some(due)) if due < MAX_BACKOFF => {
            tracing::warn!(%key, %error, "reconcile failed; requeued");
            // Only a part of the time, or one refused pod would make a Job miss a short deadline.
            Ok(Some((due / 4).clamp(MIN_RETRY, MAX_RETRY)))
        }
        (result, _) => result.map(|()| due),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_does_not_delay_what_is_due() {
        let failed = |due| requeue_within(&ObjectKey::new("a", "b"), Err(Error::bad_request("refused")), due);
        assert_eq!(failed(Some(1)).unwrap(), Some(MIN_RETRY));
        assert_eq!(failed(Some(8)).unwrap(), Some(Duration::from_secs(2)), "a retry comes before it");
        assert_eq!(failed(Some(299)).unwrap(), Some(MAX_RETRY));
        assert!(failed(Some(300)).is_err() && failed(None).is_err());
    }
}
