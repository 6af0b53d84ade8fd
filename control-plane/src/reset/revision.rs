//! The revision at which a cluster continues after a reset. Clients that kept running have seen revisions that the
//! data lacks. All of those must count as compacted, so that the clients get 410 Gone and list again.
//!
//! Upstream: `etcdutl snapshot restore --bump-revision --mark-compacted`, which K3s does not use.

use std::path::Path;

use skiff_store::Error;
use skiff_store::mvcc::{Mvcc, MvccConfig, Rebase, rebase};

use super::source::open;

/// The increase for a host whose clock is behind: more than a week of 1,000 writes a second.
const FIXED_BUMP: i64 = 1_000_000_000;
/// A clock that is less far ahead of the revision counts as behind.
const MIN_LEAD_MICROS: i64 = 1_000_000;

/// Raises the revision of the database in `dir` above any that its cluster has reached, and marks it as compacted.
/// Blocks.
///
/// # Errors
/// The database is corrupt, or a write failed.
pub fn bump_revision(dir: &Path) -> Result<(), Error> {
    let engine = open(dir)?;
    let stored = Mvcc::open(engine.clone(), MvccConfig::default())?.export_view().stored().clone();
    let bump = Some(increase(stored.revision, chrono::Utc::now().timestamp_micros()));
    let (term, index, position) = (stored.applied_term, stored.applied_index, stored.position);
    rebase(engine.as_ref(), &Rebase { term, index, position, bump }).map(drop)
}

/// A fixed amount would reuse revisions when a snapshot is restored twice. The time in microseconds grows faster than
/// any cluster's revision, and stays exact in a JSON number.
fn increase(revision: i64, now_micros: i64) -> i64 {
    Some(now_micros.saturating_sub(revision)).filter(|lead| *lead >= MIN_LEAD_MICROS).unwrap_or(FIXED_BUMP)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_restore_of_an_older_snapshot_continues_at_a_higher_revision() {
        let now = 1_800_000_000_000_000;
        let first = 5000 + increase(5000, now);
        assert_eq!(10 + increase(10, now + 1_000_000), first + 1_000_000);
        assert!(
            increase(first, now + 60_000_000) < increase(first, now + 61_000_000),
            "a snapshot since a restore"
        );
        assert_eq!(increase(first, 0), FIXED_BUMP, "a clock that is not set");
    }
}
