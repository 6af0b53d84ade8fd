//! Whether the cluster's CronJobs follow the host's time zone, as in K3s. Earlier releases ran them in UTC, and their
//! clusters go on doing so. The mark is stored with the first bootstrap data, so every server and snapshot has the
//! same answer.

use bytes::Bytes;
use skiff_store::Error;

use crate::records::{Change, Records};
use crate::startup::wait_for_datastore;

/// Only its presence counts.
const KEY: &str = "/skiff/cluster/cronjob-host-zone";
/// Any server leaves records here.
const RECORDS_PREFIX: &str = "/skiff/";

pub(super) fn record() -> (String, Bytes) {
    (KEY.to_owned(), Bytes::from_static(b"1"))
}

/// Marks a datastore that is being bootstrapped, unless it has only lost its bootstrap data.
pub(super) async fn mark_if_new(records: &Records) -> Result<Option<Change>, Error> {
    let ((key, value), mut is_new) = (record(), true);
    records.for_each(RECORDS_PREFIX, |_| is_new = false).await?;
    Ok(is_new.then_some(Change::Put(key, value)))
}

/// Whether a CronJob without a `timeZone` follows the host's. Logs `advice` while the datastore is unavailable.
///
/// # Errors
/// The datastore denies access.
#[doc(hidden)]
pub async fn cron_jobs_follow_host_zone(records: &Records, advice: &str) -> Result<bool, String> {
    wait_for_datastore(advice, || async { Ok(records.get(KEY).await?.is_some()) }).await
}
