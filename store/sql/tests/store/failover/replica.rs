//! The replica on disk, from one start to the next.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use skiff_sql::db::DbError;
use skiff_store::Store;
use skiff_store::conformance::support::*;

use super::{contents, losses, on_disk};
use crate::base::{Base, Kind};
use crate::mended::hooks::{self, Hook};
use crate::mended::run;

crate::on_each! { @kind sqlite Sqlite a_replica_is_resumed_only_if_it_is_whole_and_the_log_goes_on_from_it }

#[derive(Default)]
struct Loads(AtomicBool);

#[async_trait]
impl Hook for Loads {
    async fn after(&self, sql: &str, _rows: usize) -> Result<(), DbError> {
        self.0.fetch_or(sql.contains("name, value FROM skiff_row"), Ordering::SeqCst);
        Ok(())
    }
}

/// Runs a server beside `other`, and compares the two. Returns whether it read the tables.
async fn loads(base: &Base, dir: &Path, other: &skiff_sql::SqlStore) -> bool {
    let hook = Arc::new(Loads::default());
    let revision = put(other, &format!("after {}", other.status().revision), "").await;
    let server = hooks::server(base, &hook, on_disk(dir)).await;
    assert_eq!(server.status().revision, revision);
    assert_eq!((contents(&server).await, losses(&server)), (contents(other).await, vec![]));
    server.stop().await;
    hook.0.load(Ordering::SeqCst)
}

async fn a_replica_is_resumed_only_if_it_is_whole_and_the_log_goes_on_from_it(base: Base) {
    let (dir, other) = (tempfile::tempdir().unwrap(), base.server().await);
    let (dir, replica) = (dir.path(), dir.path().join("replica"));
    assert!(loads(&base, dir, &other).await);
    assert!(!loads(&base, dir, &other).await);
    compact(&*other, delete(&*other, "after 1").await, true).await;
    assert!(!loads(&base, dir, &other).await);

    for file in std::fs::read_dir(replica.join("1")).unwrap().map(|entry| entry.unwrap().path()) {
        if file.extension().is_some_and(|extension| extension == "sst") {
            let mut bytes = std::fs::read(&file).unwrap();
            bytes[5] ^= 1;
            std::fs::write(file, bytes).unwrap();
        }
    }
    assert!(loads(&base, dir, &other).await, "damaged tables");
    std::fs::write(replica.join("position"), "").unwrap();
    assert!(loads(&base, dir, &other).await, "a damaged position");
    put(&*other, "a", "").await;
    run(base.database().await.as_ref(), "DELETE FROM skiff_log WHERE idx < (SELECT MAX(idx) FROM skiff_log)")
        .await;
    assert!(loads(&base, dir, &other).await, "a pruned log");

    let restored = Base::new(Kind::Sqlite).await;
    let new = restored.server().await;
    assert!(loads(&restored, dir, &new).await, "another cluster");
    assert_eq!(std::fs::read_dir(replica).unwrap().count(), 2, "one engine and the position");
    tokio::join!(other.stop(), new.stop());
}
