//! Snapshot metrics, under K3s's names where it has them.

use std::sync::LazyLock;
use std::time::Duration;

use prometheus::{Gauge, HistogramOpts, HistogramVec, Opts};
use skiff_store::metrics::register;

/// K3s's buckets, in seconds.
const FIRST: f64 = 0.008;
const BUCKETS: i32 = 15;

fn seconds(name: &str, help: &str) -> HistogramVec {
    let buckets = (0..BUCKETS).map(|power| FIRST * 2_f64.powi(power)).collect();
    let options = HistogramOpts::new(name, help).buckets(buckets);
    register(HistogramVec::new(options, &["status"]))
}

fn gauge(name: &str, help: &str) -> Gauge {
    register(Gauge::with_opts(Opts::new(name, help)))
}

static SAVED: LazyLock<HistogramVec> = LazyLock::new(|| {
    seconds(
        "k3s_etcd_snapshot_save_duration_seconds",
        "Time to take and verify a snapshot, in seconds, by status.",
    )
});
static RECONCILED: LazyLock<HistogramVec> = LazyLock::new(|| {
    seconds(
        "k3s_etcd_snapshot_reconcile_duration_seconds",
        "Time to reconcile the snapshot list, in seconds, by status.",
    )
});
static NEWEST: LazyLock<Gauge> = LazyLock::new(|| {
    gauge(
        "skiff_etcd_snapshot_newest_timestamp_seconds",
        "Unix time of this server's latest successful snapshot; 0 if none.",
    )
});
static SIZE: LazyLock<Gauge> = LazyLock::new(|| {
    gauge(
        "skiff_etcd_snapshot_newest_size_bytes",
        "Size of this server's latest successful snapshot, in bytes.",
    )
});
static LAG: LazyLock<Gauge> = LazyLock::new(|| {
    gauge(
        "skiff_etcd_snapshot_archive_lag_seconds",
        "Age of the oldest change not yet in a snapshot or archive; 0 if archiving is disabled.",
    )
});
static PENDING_UPLOADS: LazyLock<Gauge> = LazyLock::new(|| {
    gauge("skiff_etcd_snapshot_pending_uploads", "Number of snapshots waiting to be uploaded to S3.")
});

fn status(good: bool) -> [&'static str; 1] {
    [if good { "success" } else { "failure" }]
}

/// Registers all metrics with zero values.
pub(super) fn begin() {
    for good in [true, false] {
        SAVED.with_label_values(&status(good));
        RECONCILED.with_label_values(&status(good));
    }
    for gauge in [&NEWEST, &SIZE, &LAG, &PENDING_UPLOADS] {
        LazyLock::force(gauge);
    }
}

/// Records an attempt to take a snapshot.
pub(super) fn saved(took: Duration, good: bool) {
    SAVED.with_label_values(&status(good)).observe(took.as_secs_f64());
}

/// Records an attempt to reconcile the index.
pub(super) fn reconciled(took: Duration, good: bool) {
    RECONCILED.with_label_values(&status(good)).observe(took.as_secs_f64());
}

/// The newest good snapshot: when, in Unix milliseconds, and its bytes.
pub(super) fn newest(created: i64, size: u64) {
    NEWEST.set(created as f64 / 1000.0);
    SIZE.set(size as f64);
}

/// Sets the age of the oldest unarchived change.
pub(super) fn lag(waited: Duration) {
    LAG.set(waited.as_secs_f64());
}

/// Sets the number of pending uploads.
pub(super) fn pending_uploads(count: usize) {
    PENDING_UPLOADS.set(count as f64);
}
