//! Keeps the leases at a target etcd from expiring during a migration.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::stream;
use skiff_store::pb::etcdserverpb as pb;
use tokio::sync::mpsc;

use super::client::Client;

/// How often to check which leases are due for renewal.
const CHECK_INTERVAL: Duration = Duration::from_millis(300);
/// Delay before a broken stream is reopened.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Renews each lease in `leases` (ID to TTL) every third of its TTL, until the task is aborted.
pub(super) async fn keep_alive(client: Client, leases: Arc<parking_lot::Mutex<BTreeMap<i64, i64>>>) {
    let mut due: BTreeMap<i64, tokio::time::Instant> = BTreeMap::new();
    loop {
        let (requests, outgoing) = mpsc::channel::<pb::LeaseKeepAliveRequest>(64);
        let outgoing = stream::unfold(outgoing, async |mut outgoing| {
            outgoing.recv().await.map(|request| (request, outgoing))
        });
        let mut service = client.leases();
        let responses = service.lease_keep_alive(Box::pin(outgoing));
        let sending = async {
            loop {
                let now = tokio::time::Instant::now();
                let all: Vec<(i64, i64)> = leases.lock().iter().map(|(id, ttl)| (*id, *ttl)).collect();
                for (id, ttl) in all {
                    if due.get(&id).is_some_and(|due| *due > now) {
                        continue;
                    }
                    if requests.send(pb::LeaseKeepAliveRequest { id }).await.is_err() {
                        return;
                    }
                    let third = Duration::from_millis((ttl.max(1) as u64).saturating_mul(333));
                    due.insert(id, now + third.min(Duration::from_secs(3600)));
                }
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        };
        let receiving = async {
            let Ok(responses) = responses.await else { return };
            let mut responses = responses.into_inner();
            while let Ok(Some(_)) = responses.message().await {}
        };
        tokio::select! {
            () = sending => {}
            () = receiving => {}
        }
        due.clear();
        tokio::time::sleep(RETRY_DELAY).await;
    }
}
