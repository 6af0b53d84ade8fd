//! Deleted keys whose tombstone was compacted away while an older version stayed.
//!
//! Binaries that compacted the replica ahead of the database left such rows, and so does a
//! kine, which does not know `skiff_row`. Most cannot be told from live keys. One whose lease
//! is gone can, because revoking a lease deletes its keys; and no replica opens with it.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use skiff_store::Result;
use skiff_store::mvcc::{Unreadable, Version};

use super::head::read_head;
use super::{compaction, foreign, load, store_error};
use crate::db::{Database, DbError, Session};

/// A version: its revision, its place in that revision, and its lease.
type Stored = (i64, u32, i64);

/// Removes the compacted keys whose lease is gone; true where there were any. Reads all rows.
///
/// # Errors
/// The database failed; a row is damaged.
pub(super) async fn remove(db: &dyn Database) -> Result<bool> {
    let mut session = db.session().await.map_err(failed)?;
    session.begin_snapshot().await.map_err(failed)?;
    let versions = find(db, session.as_mut()).await?;
    session.rollback().await.map_err(failed)?;
    if versions.is_empty() {
        return Ok(false);
    }
    session.begin().await.map_err(failed)?;
    compaction::remove(session.as_mut(), db.dialect(), Vec::new(), versions).await.map_err(failed)?;
    session.commit().await.map_err(failed)?;
    Ok(true)
}

/// All versions of those keys.
async fn find(db: &dyn Database, session: &mut dyn Session) -> Result<Vec<Unreadable>> {
    let head = read_head(session, db.dialect()).await.map_err(failed)?;
    let compacted = foreign::compacted(session).await.map_err(failed)?;
    let leases = session.query("SELECT id FROM skiff_lease", &[]).await.map_err(failed)?;
    let leases: HashSet<i64> =
        leases.iter().map(|row| row.int(0)).collect::<Result<_, _>>().map_err(failed)?;
    let mut keys: HashMap<Bytes, Vec<Stored>> = HashMap::new();
    let mut note = |Version { kv, sub, .. }: &Version| {
        // A copy: a slice would keep the whole row in memory.
        keys.entry(Bytes::copy_from_slice(&kv.key)).or_default().push((kv.mod_revision, *sub, kv.lease));
        Ok(())
    };
    load::each_version(session, head.revision, &mut note).await?;
    let mut found = Vec::new();
    for (key, versions) in keys {
        let Some(&(revision, _, lease)) = versions.iter().max() else { continue };
        if lease != 0 && revision < compacted && !leases.contains(&lease) {
            let name = String::from_utf8_lossy(&key);
            tracing::warn!(key = %name, revision, lease, "removing a key that was deleted with its lease");
            let rows = versions.into_iter();
            found.extend(rows.map(|(revision, sub, _)| Unreadable { key: key.clone(), revision, sub }));
        }
    }
    Ok(found)
}

fn failed(error: DbError) -> skiff_store::Error {
    store_error(&error)
}
