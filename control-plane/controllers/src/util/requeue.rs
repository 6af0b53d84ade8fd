//! Keeps the back-off after a failed reconcile from delaying what is due at a certain time.
//!
//! Upstream: a workqueue's `AddAfter` beside `AddRateLimited`.

use std::time::Duration;

use skiff_kube::controller::ReconcileResult;
use skiff_kube::{Error, ObjectKey};

/// The longest back-off of a controller's queue.
const MAX_BACKOFF: Duration = Duration::from_secs(300);
/// Replaces that back-off when something is due sooner.
const RETRY: Duration = Duration::from_secs(10);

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
            Ok(Some(due.min(RETRY)))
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
        assert_eq!(failed(Some(3)).unwrap(), Some(Duration::from_secs(3)));
        assert_eq!(failed(Some(299)).unwrap(), Some(RETRY));
        assert!(failed(Some(300)).is_err() && failed(None).is_err());
    }
}
