//! Size limits and auto-compaction flags.

use std::time::Duration;

use skiff_kine_api::compactor::AutoCompaction;

use crate::cli::Settings;

/// Limits.
#[derive(Debug, Clone)]
pub(crate) struct Limits {
    /// Quota of the state, in bytes; 0 for 2 GiB, negative for none.
    pub(crate) quota_bytes: i64,
    /// Largest request, in bytes.
    pub(crate) max_request_bytes: usize,
    /// Most operations in a transaction.
    pub(crate) max_txn_ops: usize,
    /// Most learners.
    pub(crate) max_learners: usize,
    /// Revisions per compaction batch.
    pub(crate) compaction_batch: usize,
    /// Delay between compaction steps.
    pub(crate) compaction_sleep: Duration,
}

/// A number above zero.
pub(super) fn positive(settings: &Settings, flag: &str) -> Result<u64, String> {
    u64::try_from(settings.int(flag))
        .ok()
        .filter(|n| *n > 0)
        .ok_or_else(|| format!("--{flag} must be positive"))
}

fn positive_size(settings: &Settings, flag: &str) -> Result<usize, String> {
    positive(settings, flag).and_then(|n| usize::try_from(n).map_err(|_| format!("--{flag} is too large")))
}

/// Upper bound of the request size limit: a log entry holds at least one request and is at most 16
/// MiB.
const MAX_REQUEST_BYTES: usize = 12 << 20;

/// Reads the limit flags.
pub(super) fn limits(settings: &Settings) -> Result<Limits, String> {
    let max_request_bytes = positive_size(settings, "max-request-bytes")?;
    if max_request_bytes > MAX_REQUEST_BYTES {
        return Err(format!(
            "--max-request-bytes is {max_request_bytes}, above the limit of {MAX_REQUEST_BYTES} for one \
                 Raft log entry"
        ));
    }
    Ok(Limits {
        quota_bytes: settings.int("quota-backend-bytes"),
        max_request_bytes,
        max_txn_ops: positive_size(settings, "max-txn-ops")?,
        max_learners: positive_size(settings, "max-learners")?,
        compaction_batch: positive_size(settings, "compaction-batch-limit")?,
        compaction_sleep: settings.duration("compaction-sleep-interval"),
    })
}

/// Reads the auto-compaction flags.
pub(super) fn auto_compaction(settings: &Settings) -> Result<AutoCompaction, String> {
    let text = settings.text("auto-compaction-retention");
    let wrong = |problem: String| format!("--auto-compaction-retention={text}: {problem}");
    let number = crate::cli::value::int(text);
    if number == Ok(0) || text.is_empty() {
        return Ok(AutoCompaction::Off);
    }
    match settings.text("auto-compaction-mode") {
        "revision" => match number {
            Ok(n) if n > 0 => Ok(AutoCompaction::Revision(n)),
            _ => Err(wrong("not a number of revisions".to_owned())),
        },
        _ => match number {
            Ok(hours) if hours > 0 => {
                Ok(AutoCompaction::Periodic(Duration::from_secs(hours.unsigned_abs().saturating_mul(3600))))
            }
            Ok(_) => Err(wrong("must not be negative".to_owned())),
            Err(_) => match crate::cli::value::duration(text).map_err(wrong)? {
                Duration::ZERO => Ok(AutoCompaction::Off),
                time => Ok(AutoCompaction::Periodic(time)),
            },
        },
    }
}
