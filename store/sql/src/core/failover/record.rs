//! The failovers after which the revision was raised: the rows `failover/...` of `skiff_progress`.

use std::fmt;
use std::time::{Duration, SystemTime};

use crate::core::progress;
use crate::db::{DbError, Dialect, Session};

const PREFIX: &str = "failover/";
/// Older records are removed.
const MAX_RECORDS: usize = 16;

/// Commits that a server had served and the database then lost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostCommits {
    /// The last revision that the database kept.
    pub kept_revision: i64,
    /// The highest revision that a server is known to have served.
    pub served_revision: i64,
    /// The revision at which the store went on.
    pub resumed_revision: i64,
    /// When it did, by the database's clock.
    pub time: SystemTime,
}

impl fmt::Display for LostCommits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kept_revision: kept, served_revision: served, resumed_revision: resumed, .. } = self;
        f.write_str("the datastore was rolled back, as by a failover to a lagging replica, and lost ")?;
        match served.saturating_sub(*kept) {
            ..=0 => write!(f, "changes of leases, users or compaction after revision {kept}")?,
            1 => write!(f, "the write of revision {served}")?,
            _ => write!(f, "the writes of revisions {} to {served}", kept + 1)?,
        }
        write!(f, "; the store continued at revision {resumed}")
    }
}

/// One failover. The row's name has all but `served`, which is its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Record {
    /// The last entry that the database kept, and its revision.
    pub(super) index: u64,
    pub(super) kept: i64,
    pub(super) resumed: i64,
    /// Seconds since 1970.
    pub(super) time: u32,
    /// The highest revision of a server that lost entries; 0 while none is known to have.
    pub(super) served: i64,
}

impl Record {
    fn name(&self) -> String {
        format!("{PREFIX}{:x}/{:x}/{:x}/{:x}", self.index, self.kept, self.resumed, self.time)
    }

    fn parse(name: &str, served: i64) -> Option<Self> {
        let mut numbers = name.split('/').skip(1).map(|part| i64::from_str_radix(part, 16).ok());
        let mut next = || numbers.next().flatten();
        let (index, kept, resumed, time) = (next()?.try_into().ok()?, next()?, next()?, next()?);
        Some(Self { index, kept, resumed, time: time.try_into().ok()?, served })
    }

    /// All records, oldest first.
    pub(super) async fn list(session: &mut dyn Session) -> Result<Vec<Self>, DbError> {
        let rows = progress::list(session, PREFIX).await?;
        let mut records: Vec<_> = rows.iter().filter_map(|(name, value)| Self::parse(name, *value)).collect();
        records.sort_by_key(|record| record.resumed);
        Ok(records)
    }

    /// Adds or updates it, under the lock of the head.
    pub(super) async fn save(&self, session: &mut dyn Session, dialect: &dyn Dialect) -> Result<(), DbError> {
        progress::set(session, dialect, &self.name(), self.served).await?;
        for old in Self::list(session).await?.iter().rev().skip(MAX_RECORDS) {
            progress::remove(session, &old.name()).await?;
        }
        Ok(())
    }

    pub(super) fn lost_commits(&self) -> Option<LostCommits> {
        (self.served > 0).then(|| LostCommits {
            kept_revision: self.kept,
            served_revision: self.served,
            resumed_revision: self.resumed,
            time: SystemTime::UNIX_EPOCH + Duration::from_secs(self.time.into()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_read_back_and_fits_its_column() {
        let record = Record { index: 1 << 44, kept: 1 << 61, resumed: 1 << 62, time: u32::MAX, served: 7 };
        assert!(record.name().len() <= 64, "{}", record.name());
        assert_eq!(Record::parse(&record.name(), 7), Some(record));
        let stored = Record { index: 10, kept: 11, resumed: 256, time: 1, served: 0 };
        assert_eq!(Record::parse("failover/a/b/100/1", 0), Some(stored));
        assert_eq!(Record::parse("failover/a/b", 0), None);
    }
}
