//! Databases that fail over, or otherwise lose their last commits.

mod mariadb;
mod postgres;
mod replica;
mod rollback;

use std::path::Path;

use skiff_sql::{SqlConfig, SqlStore};
use skiff_store::StoreExt;
use skiff_store::conformance::support::*;
use skiff_store::watch::{WatchItem, Watcher};

use crate::hosts::eventually;

fn on_disk(dir: &Path) -> SqlConfig {
    SqlConfig { replica_dir: Some(dir.to_owned()), ..SqlConfig::default() }
}

/// All keys with their values, once the server reads again.
async fn contents(server: &SqlStore) -> Vec<String> {
    let all = eventually("a read succeeds", async || server.range(everything()).await).await;
    all.kvs.iter().map(|kv| format!("{}={}", text(&kv.key), text(&kv.value))).collect()
}

async fn put_eventually(server: &SqlStore, key: &str, value: &str) -> i64 {
    revision(&eventually("a write succeeds", async || server.put(put_request(key, value)).await).await.header)
}

/// The kept and the served revision of each loss.
fn losses(server: &SqlStore) -> Vec<(i64, i64)> {
    server.lost_commits().borrow().iter().map(|loss| (loss.kept_revision, loss.served_revision)).collect()
}

async fn assert_compacted(mut watcher: Watcher) {
    let item = next_item(&mut watcher).await;
    assert!(matches!(item, WatchItem::Compacted { .. }), "{item:?}");
}
