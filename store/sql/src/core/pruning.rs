//! Keeping the log short.
//!
//! Its entries are for servers that are behind. They go when every server has had
//! the time to read them, and earlier where there are more than are worth keeping:
//! the larger the log is beside the data, the sooner a server that is that far
//! behind fills its replica again.

use std::collections::VecDeque;

use super::{Core, head, hold, space};
use crate::db::{DbError, Session, Value};

/// What the log may always hold, in bytes of entries, and for how many bytes of
/// data one more of the log is allowed.
const ALWAYS: i64 = 8 << 20;
const DATA: i64 = 4;
/// By how much longer the log may be while a server needs it that fills its
/// replica.
const HELD: i64 = 8;
/// Entries whose sizes are read at once.
const PAGE: usize = 1000;
/// Bytes of entries that are counted as one, and of those removed together.
const PIECE: i64 = 64 << 10;
const TOGETHER: i64 = 1 << 20;

/// Entries in a row.
#[derive(Debug, Clone, Copy)]
struct Piece {
    /// Index of the last one.
    last: i64,
    bytes: i64,
    /// When the last one was written, by the database's clock.
    written_at: i64,
}

/// What is in the log, as far as it was looked at.
#[derive(Default)]
pub(crate) struct Pruner {
    pieces: VecDeque<Piece>,
    /// Everything up to this entry is removed, and everything up to that one counted.
    removed: i64,
    counted: i64,
    /// Bytes removed whose space was not given back yet.
    freed: i64,
}

impl Pruner {
    /// Whether there are entries that were not counted yet.
    pub(crate) fn has_news(&self, core: &Core) -> bool {
        core.mvcc.applied_index() as i64 > self.counted
    }

    /// Removes entries that are not needed, or too many. The last one stays:
    /// servers see by it that they have all.
    ///
    /// # Errors
    /// The database failed: to be tried again.
    pub(crate) async fn prune(&mut self, core: &Core) -> Result<(), DbError> {
        let mut session = core.db.session().await?;
        let applied = core.mvcc.applied_index() as i64;
        let Some(last) = head::last_served_index(core, session.as_mut()).await? else { return Ok(()) };
        self.count(session.as_mut()).await?;
        self.counted = self.counted.max(applied);
        let dialect = core.db.dialect();
        let now = session.query(&format!("SELECT {}", dialect.now_millis()), &[]).await?;
        let now = now.first().map_or(Ok(0), |row| row.int(0))?;
        let old = self.older_than(now.saturating_sub(core.config.log_retention.as_millis() as i64));
        let most = core.config.max_log_bytes;
        let limit = (core.mvcc.bytes_in_use() / DATA).clamp(ALWAYS.min(most), most);
        let mut through = old.max(self.beyond(limit));
        if let Some(held) = hold::held_after(session.as_mut(), dialect).await? {
            through = through.min(held).max(self.beyond(limit.saturating_mul(HELD)));
        }
        self.remove(session.as_mut(), through.min(self.counted.min(last) - 1)).await?;
        if self.freed >= limit / 4 {
            self.freed = 0;
            space::give_back(core, session.as_mut(), &["skiff_log"]).await;
        }
        Ok(())
    }

    /// Counts what was written since the last time.
    async fn count(&mut self, session: &mut dyn Session) -> Result<(), DbError> {
        loop {
            let sql = format!(
                "SELECT idx, LENGTH(entry), written_at FROM skiff_log WHERE idx > ? ORDER BY idx LIMIT {PAGE}"
            );
            let rows = session.query(&sql, &[Value::Int(self.counted)]).await?;
            for row in &rows {
                self.add(Piece { last: row.int(0)?, bytes: row.int(1)?, written_at: row.int(2)? });
            }
            if rows.len() < PAGE {
                return Ok(());
            }
        }
    }

    fn add(&mut self, entry: Piece) {
        self.counted = entry.last;
        match self.pieces.back_mut() {
            Some(piece) if piece.bytes < PIECE => {
                *piece = Piece { bytes: piece.bytes.saturating_add(entry.bytes), ..entry };
            }
            _ => self.pieces.push_back(entry),
        }
    }

    /// The last entry of those that were written before a time.
    fn older_than(&self, time: i64) -> i64 {
        self.pieces.iter().take_while(|piece| piece.written_at < time).last().map_or(0, |piece| piece.last)
    }

    /// The last entry of those that have to go for the others to be within a limit.
    fn beyond(&self, limit: i64) -> i64 {
        let mut sum = 0_i64;
        let mut too_much = self.pieces.iter().rev().skip_while(|piece| {
            sum = sum.saturating_add(piece.bytes);
            sum <= limit
        });
        too_much.next().map_or(0, |piece| piece.last)
    }

    async fn remove(&mut self, session: &mut dyn Session, through: i64) -> Result<(), DbError> {
        while self.removed < through {
            let (mut pieces, mut bytes, mut end) = (0, 0, through);
            for piece in self.pieces.iter().take_while(|piece| piece.last <= through) {
                (pieces, bytes, end) = (pieces + 1, bytes + piece.bytes, piece.last);
                if bytes >= TOGETHER {
                    break;
                }
            }
            let gone = session.execute("DELETE FROM skiff_log WHERE idx <= ?", &[Value::Int(end)]).await?;
            self.pieces.drain(..pieces);
            self.removed = end;
            // Otherwise another server did it, and gives the space back.
            self.freed += if gone > 0 { bytes } else { 0 };
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pruner(sizes: &[i64]) -> Pruner {
        let mut pruner = Pruner::default();
        for (bytes, index) in sizes.iter().zip(1..) {
            pruner.add(Piece { last: index, bytes: *bytes, written_at: index * 10 });
        }
        pruner
    }

    #[test]
    fn small_entries_are_counted_together() {
        let pruner = pruner(&[100; 10_000]);
        assert!(pruner.pieces.len() < 20, "{}", pruner.pieces.len());
        assert_eq!(pruner.pieces.iter().map(|piece| piece.bytes).sum::<i64>(), 1_000_000);
        assert_eq!(pruner.counted, 10_000);
    }

    #[test]
    fn the_newest_entries_are_kept_within_the_limit() {
        let pruner = pruner(&[PIECE, 5 * PIECE, PIECE, 2 * PIECE]);
        assert_eq!(pruner.beyond(100 * PIECE), 0);
        assert_eq!(pruner.beyond(9 * PIECE), 0);
        assert_eq!(pruner.beyond(8 * PIECE), 1);
        assert_eq!(pruner.beyond(3 * PIECE), 2);
        assert_eq!(pruner.beyond(PIECE), 4);
    }

    #[test]
    fn old_entries_are_told_by_their_time() {
        let pruner = pruner(&[PIECE; 4]);
        assert_eq!([5, 11, 25, 100].map(|time| pruner.older_than(time)), [0, 1, 2, 4]);
    }
}
