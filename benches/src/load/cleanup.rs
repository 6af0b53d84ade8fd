//! Deletes the keys that workloads have written below a prefix, and no others.

use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use skiff_store::pb::etcdserverpb as pb;

use super::keys::Keys;
use super::transaction;
use crate::client::{Access, Failure, Link, Method};

const PAGE_SIZE: i64 = 500;
const CLIENTS: usize = 64;

/// What [`clean_up`] did.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct Cleanup {
    /// Keys that it deleted.
    pub deleted: u64,
    /// Keys below the prefix that no workload names so, or that changed meanwhile.
    pub left: u64,
}

/// Deletes the keys of this run and of earlier ones, each in the transaction that kine accepts too.
///
/// # Errors
/// What a server refused.
pub async fn clean_up(access: &Arc<Access>, prefix: &str) -> Result<Cleanup, Failure> {
    let link = &Link::open(access, 0).await?;
    let (key, range_end) = Keys::new(prefix, 0).all();
    let mut request =
        pb::RangeRequest { key, range_end, limit: PAGE_SIZE, keys_only: true, ..Default::default() };
    let mut cleanup = Cleanup::default();
    loop {
        let page: pb::RangeResponse = link.client().await.call(Method::Range, &request).await?;
        let next = page.kvs.last().filter(|_| page.more).map(|last| [&last.key[..], &[0_u8][..]].concat());
        let deletions = stream::iter(page.kvs).map(|kv| async move {
            if !kv.key.strip_prefix(prefix.as_bytes()).is_some_and(is_generated) {
                return Ok(false);
            }
            let (mut client, delete) = (link.client().await, transaction::delete(kv.key, kv.mod_revision));
            let response: pb::TxnResponse = client.call(Method::Txn, &delete).await?;
            Ok::<bool, Failure>(response.succeeded)
        });
        for is_deleted in deletions.buffer_unordered(CLIENTS).try_collect::<Vec<bool>>().await? {
            cleanup.deleted += u64::from(is_deleted);
            cleanup.left += u64::from(!is_deleted);
        }
        let Some(next) = next else { return Ok(cleanup) };
        request.key = Bytes::from(next);
    }
}

/// Whether a key, without the prefix, has one of the forms of `keys` and `nodes`.
fn is_generated(key: &[u8]) -> bool {
    let decimal =
        |text: &str, width: usize| text.len() == width && text.bytes().all(|byte| byte.is_ascii_digit());
    let hex = |text: &str, width: usize| {
        (width..=16).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
    };
    let parts: Vec<&str> = std::str::from_utf8(key).unwrap_or_default().split('/').collect();
    match parts[..] {
        ["keys", number] => decimal(number, 10),
        ["new", run, number] => hex(run, 1) && decimal(number, 10),
        ["own", client, number] => decimal(client, 6) && decimal(number, 4),
        ["objects", "leases" | "nodes" | "pods", number] => hex(number, 16),
        ["events", run, number] => hex(run, 1) && hex(number, 16),
        _ => false,
    }
}
