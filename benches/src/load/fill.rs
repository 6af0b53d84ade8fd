//! Keys that are there before a run.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use skiff_store::pb::etcdserverpb as pb;
use skiff_store::pb::etcdserverpb::request_op::Request;

use super::keys::Keys;
use super::values::Values;
use super::{Plan, transaction};
use crate::client::{Access, Client, Failure, Link, Method};

/// Clients that write them.
const CLIENTS: usize = 32;
/// Keys in a transaction: etcd takes no more than 128.
const BATCH: u64 = 100;
/// Bytes in a transaction; etcd takes 1.5 MiB.
const MAX_BATCH_BYTES: u64 = 1 << 20;
/// gRPC's code of a server that would take the request at another time.
const UNAVAILABLE: i32 = 14;

/// Writes the keys that a plan reads, unless as many are there; answers how many it wrote.
///
/// # Errors
/// What a server refused.
pub async fn fill(access: &Arc<Access>, plan: &Plan) -> Result<u64, Failure> {
    let keys = Keys::new(&plan.prefix, 0);
    let link = Link::open(access, 0).await?;
    if count(&mut link.client().await, &keys).await? == plan.keys {
        return Ok(0);
    }
    let values = Values::new(plan.value_bytes, Instant::now());
    let batch = BATCH.min(MAX_BATCH_BYTES / (plan.value_bytes as u64 + 100)).max(1);
    let filler = Arc::new(Filler { keys, values, count: plan.keys, batch, next: AtomicU64::new(0) });
    let mut tasks = tokio::task::JoinSet::new();
    for _ in 0..CLIENTS {
        tasks.spawn(filler.clone().work(link.client().await));
    }
    while let Some(ended) = tasks.join_next().await {
        ended.map_err(|_| Failure::Odd("a client task failed"))??;
    }
    match count(&mut link.client().await, &filler.keys).await? {
        found if found == plan.keys => Ok(found),
        _ => Err(Failure::Odd("the prefix already contains other keys: choose another prefix")),
    }
}

async fn count(client: &mut Client, keys: &Keys) -> Result<u64, Failure> {
    let (key, range_end) = keys.all_old();
    let request = pb::RangeRequest { key, range_end, count_only: true, ..Default::default() };
    client.call::<pb::RangeResponse>(Method::Range, &request).await.map(|answer| answer.count as u64)
}

struct Filler {
    keys: Keys,
    values: Values,
    count: u64,
    batch: u64,
    next: AtomicU64,
}

impl Filler {
    async fn work(self: Arc<Self>, mut client: Client) -> Result<(), Failure> {
        let mut takes_batches = true;
        loop {
            let from = self.next.fetch_add(self.batch, Ordering::Relaxed);
            let numbers = from..(from + self.batch).min(self.count);
            if numbers.is_empty() {
                return Ok(());
            }
            if takes_batches {
                let puts = numbers.clone().map(|number| pb::RequestOp {
                    request: Some(Request::RequestPut(pb::PutRequest {
                        key: self.keys.old(number),
                        value: self.values.make(number, Instant::now()),
                        ..Default::default()
                    })),
                });
                let request = pb::TxnRequest { success: puts.collect(), ..Default::default() };
                match client.call::<pb::TxnResponse>(Method::Txn, &request).await {
                    Ok(_) => continue,
                    // kine takes no such transaction.
                    Err(Failure::Refused(code, _)) if code != UNAVAILABLE => takes_batches = false,
                    Err(failure) => return Err(failure),
                }
            }
            for number in numbers {
                let value = self.values.make(number, Instant::now());
                let request = transaction::create(self.keys.old(number), value, 0);
                // One that is there stays.
                client.call::<pb::TxnResponse>(Method::Txn, &request).await?;
            }
        }
    }
}
