//! Writes into a running etcd, which assigns its own revisions.
//!
//! A lease without keys marks the etcd as the target of a migration, and its ID identifies the source.
//! Granting and revoking it consumes no revision. The etcd's own revision records the progress.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, StreamExt};
use skiff_store::ApiError;
use skiff_store::mvcc::ExportView;
use skiff_store::pb::etcdserverpb as pb;
use skiff_store_client::services::kv_client::KvClient;
use skiff_store_client::services::lease_client::LeaseClient;
use tokio::sync::mpsc;
use tonic::{Code, Status};

use super::client::{Client, is_error};
use super::keepalive::keep_alive;
use super::replay::{Change, FILLER, Step, steps};
use super::replica::EtcdReplica;
use super::{Error, auth, blocking};

/// Steps that are prepared ahead of the writer.
const READ_AHEAD: usize = 256;
/// Concurrent writes of the filler key.
const FILLER_CONCURRENCY: usize = 64;
/// Writes of the filler key between two checks of the revision.
const FILLER_BATCH: i64 = 4096;
/// etcd's default `--max-txn-ops`. More operations are nested.
const MAX_TXN_OPS: usize = 128;
/// TTL of the marker lease: etcd's maximum.
const MARKER_TTL: i64 = 9_000_000_000;
/// TTL given to a lease that has expired at the source.
const EXPIRED_TTL: i64 = 600;
/// Attempts of one write whose outcome is unknown.
const MAX_ATTEMPTS: u32 = 30;
/// Delay between attempts.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A running etcd as the target.
pub(super) struct EtcdTarget {
    client: Client,
    marker: i64,
    revision: i64,
    /// Whether the filler key currently exists.
    filler: bool,
    /// The leases that are kept alive, and their TTLs.
    leases: Arc<parking_lot::Mutex<BTreeMap<i64, i64>>>,
    /// The TTLs that this attempt requested.
    requested: BTreeMap<i64, i64>,
    keepalive: Option<tokio::task::JoinHandle<()>>,
    /// Leases whose TTL the etcd raised to its minimum.
    pub(super) raised: Vec<i64>,
    /// The replica that verification reads; may be started before the switchover.
    replica: Option<EtcdReplica>,
    compacted: i64,
}

impl Drop for EtcdTarget {
    fn drop(&mut self) {
        if let Some(keepalive) = &self.keepalive {
            keepalive.abort();
        }
    }
}

impl EtcdTarget {
    /// Checks that the etcd is empty or holds an unfinished run of this migration, and marks it.
    pub(super) async fn open(client: Client, identity: u64, compacted: i64) -> Result<Self, Error> {
        // The synthetic history depends on the compacted revision, so the marker does too.
        let marker =
            ((identity ^ (compacted.max(0) as u64).rotate_left(20)) & (i64::MAX as u64)).max(1) as i64;
        let (revision, keys) = client.revision().await?;
        let leases = client.lease_ids().await?;
        let marked = leases.contains(&marker);
        if !marked && (revision > 1 || keys > 0 || !leases.is_empty()) {
            return Err(Error::TargetNotEmpty { revision, keys, leases: leases.len() });
        }
        let target = Self {
            filler: exists(&client, FILLER).await?,
            client,
            marker,
            revision,
            leases: Arc::default(),
            requested: BTreeMap::new(),
            keepalive: None,
            raised: Vec::new(),
            replica: None,
            compacted: 0,
        };
        if !marked {
            target.grant(marker, MARKER_TTL).await?;
        }
        Ok(target)
    }

    pub(super) fn revision(&self) -> i64 {
        self.revision
    }

    /// Grants a lease. Returns its TTL, and whether it already existed.
    async fn grant(&self, id: i64, ttl: i64) -> Result<(i64, bool), Error> {
        let call = |service| async move {
            LeaseClient::new(service).lease_grant(pb::LeaseGrantRequest { ttl, id }).await
        };
        match self.client.retry(call).await {
            Ok(granted) => Ok((granted.ttl, false)),
            // Granted by an earlier attempt.
            Err(status) if is_error(&status, ApiError::LeaseExists) => {
                Ok((self.client.lease_ttl(id).await?.unwrap_or(ttl), true))
            }
            Err(status) => Err(Error::Etcd(status)),
        }
    }

    /// Writes all revisions after the etcd's current one.
    pub(super) async fn append(
        &mut self,
        chronicle: Arc<ExportView>,
        report: impl Fn(i64),
    ) -> Result<(), Error> {
        self.grant_leases(&chronicle).await?;
        let (sender, mut ready) = mpsc::channel(READ_AHEAD);
        let after = self.revision;
        let reading = tokio::spawn(blocking(move || {
            let mut send = |step| -> skiff_store::Result<()> {
                sender
                    .blocking_send(step)
                    .map_err(|_| skiff_store::Error::Other("migration stopped".to_owned()))
            };
            Ok(steps(&chronicle, after, &mut send)?)
        }));
        let mut written = Ok(());
        while let Some(step) = ready.recv().await {
            written = match step {
                Step::Idle(through) => self.fill_to(through, &report).await,
                Step::Change(revision, changes) => self.write_revision(revision, &changes).await,
            };
            if written.is_err() {
                break;
            }
            report(self.revision);
        }
        drop(ready);
        written?;
        reading.await?
    }

    /// Grants the missing leases, and keeps them alive.
    async fn grant_leases(&mut self, chronicle: &ExportView) -> Result<(), Error> {
        for lease in chronicle.leases() {
            if self.leases.lock().contains_key(&lease.id) {
                continue;
            }
            let (ttl, existed) = self.grant(lease.id, lease.ttl).await?;
            // An earlier attempt may have granted this ID in place of an expired lease.
            let other = existed && ttl == EXPIRED_TTL;
            if ttl > lease.ttl && !other {
                self.raised.push(lease.id);
            }
            self.requested.insert(lease.id, if other { EXPIRED_TTL } else { lease.ttl });
            self.leases.lock().insert(lease.id, ttl);
        }
        if self.keepalive.is_none() {
            self.keepalive = Some(tokio::spawn(keep_alive(self.client.clone(), self.leases.clone())));
        }
        Ok(())
    }

    /// Writes the filler key until the etcd reaches a revision. The last of several writes deletes it.
    async fn fill_to(&mut self, through: i64, report: &impl Fn(i64)) -> Result<(), Error> {
        let mut failures = 0;
        while self.revision < through {
            let left = through - self.revision;
            let written = match left {
                1 if self.filler => self.delete_filler().await,
                1 => self.put_fillers(1).await,
                _ => self.put_fillers((left - 1).min(FILLER_BATCH)).await,
            };
            let (revision, _) = self.client.revision().await?;
            if revision > through {
                return Err(Error::TargetModified { expected: through, found: revision });
            }
            match written {
                Ok(()) => failures = 0,
                Err(status) if failures < MAX_ATTEMPTS && self.client.should_retry(&status).await => {
                    failures += 1;
                    tracing::warn!(%status, "write to the target failed; resuming from its current revision");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                Err(status) => return Err(Error::Etcd(status)),
            }
            self.filler = exists(&self.client, FILLER).await?;
            self.revision = revision;
            report(revision);
        }
        Ok(())
    }

    async fn put_fillers(&self, count: i64) -> Result<(), Status> {
        let kv = self.client.kv();
        let mut writes = stream::iter(0..count)
            .map(|_| {
                let mut kv = kv.clone();
                async move {
                    Client::call_once(kv.put(pb::PutRequest { key: FILLER.into(), ..Default::default() }))
                        .await
                }
            })
            .buffer_unordered(FILLER_CONCURRENCY);
        while let Some(written) = writes.next().await {
            written?;
        }
        Ok(())
    }

    async fn delete_filler(&self) -> Result<(), Status> {
        let request = pb::DeleteRangeRequest { key: FILLER.into(), ..Default::default() };
        Client::call_once(self.client.kv().delete_range(request)).await.map(drop)
    }

    /// Writes the changes of one revision.
    async fn write_revision(&mut self, revision: i64, changes: &[Change]) -> Result<(), Error> {
        if self.revision != revision - 1 {
            return Err(Error::TargetModified { expected: revision - 1, found: self.revision });
        }
        self.grant_expired_leases(changes).await?;
        let mut operations: Vec<pb::RequestOp> = changes.iter().map(operation).collect();
        if self.filler {
            // Deleted in the same transaction, so that it consumes no revision.
            operations.push(operation(&Change::Delete(FILLER.into())));
        }
        let txn = pb::TxnRequest { success: nested(operations), ..Default::default() };
        let mut attempt = 0;
        loop {
            attempt += 1;
            let mut kv = self.client.kv();
            let status = match Client::call_once(kv.txn(txn.clone())).await {
                Ok(response) => {
                    let at = response.header.map_or(0, |header| header.revision);
                    return self.confirm_revision(revision, at);
                }
                Err(status) => status,
            };
            if attempt >= MAX_ATTEMPTS || !self.client.should_retry(&status).await {
                return Err(Error::Write { revision, changes: changes.len(), status });
            }
            tracing::warn!(%status, attempt, revision, "write outcome unknown; checking the target's revision");
            tokio::time::sleep(RETRY_DELAY).await;
            let (at, _) = self.client.revision().await?;
            if at >= revision {
                return self.confirm_revision(revision, at);
            }
        }
    }

    /// An old version of a key may refer to a lease that has since expired. Such a lease is granted for
    /// the replay, and revoked at the end.
    async fn grant_expired_leases(&mut self, changes: &[Change]) -> Result<(), Error> {
        for change in changes {
            if let Change::Put(_, _, lease) = change
                && *lease != 0
                && !self.leases.lock().contains_key(lease)
            {
                let (ttl, _) = self.grant(*lease, EXPIRED_TTL).await?;
                self.requested.insert(*lease, EXPIRED_TTL);
                self.leases.lock().insert(*lease, ttl);
            }
        }
        Ok(())
    }

    fn confirm_revision(&mut self, expected: i64, at: i64) -> Result<(), Error> {
        if at != expected {
            return Err(Error::TargetModified { expected, found: at });
        }
        (self.revision, self.filler) = (at, false);
        Ok(())
    }

    /// The steps after the last revision: compaction, expired leases and, if `with_auth`, users and roles.
    pub(super) async fn finish(&mut self, chronicle: &ExportView, with_auth: bool) -> Result<(), Error> {
        let compacted = chronicle.stored().compact_revision;
        if compacted >= 1 {
            let call = |service| async move {
                let request = pb::CompactionRequest { revision: compacted, physical: true };
                KvClient::new(service).compact(request).await
            };
            match self.client.retry(call).await {
                Err(status) if !is_error(&status, ApiError::Compacted) => {
                    return Err(Error::Etcd(status));
                }
                _ => self.compacted = compacted,
            }
        }
        self.sync_leases(chronicle).await?;
        if !with_auth {
            return Ok(());
        }
        auth::import(&self.client, chronicle).await
    }

    /// Makes the leases equal to those of the source. A lease that has expired there has no keys by now,
    /// nor has one whose ID was granted again.
    async fn sync_leases(&mut self, chronicle: &ExportView) -> Result<(), Error> {
        let wanted: BTreeMap<i64, i64> =
            chronicle.leases().into_iter().map(|lease| (lease.id, lease.ttl)).collect();
        for id in self.client.lease_ids().await?.into_iter().filter(|id| *id != self.marker) {
            let requested = self.requested.get(&id).copied();
            match wanted.get(&id) {
                Some(ttl) if requested.is_none_or(|requested| requested == *ttl) => {}
                _ => {
                    if self.client.lease_has_keys(id).await? {
                        return Err(Error::LeaseConflict(id));
                    }
                    self.leases.lock().remove(&id);
                    self.revoke(id).await?;
                    self.requested.remove(&id);
                }
            }
        }
        self.grant_leases(chronicle).await?;
        match self.client.revision().await? {
            (at, _) if at == self.revision => Ok(()),
            (at, _) => Err(Error::TargetModified { expected: self.revision, found: at }),
        }
    }

    /// Revokes the marker, and enables authentication if the source had it enabled.
    pub(super) async fn release(&mut self, chronicle: &ExportView, with_auth: bool) -> Result<(), Error> {
        self.revoke(self.marker).await?;
        if !with_auth || !chronicle.stored().auth_enabled {
            return Ok(());
        }
        auth::ignore_exists(self.client.auth().auth_enable(pb::AuthEnableRequest {}).await)
    }

    async fn revoke(&self, id: i64) -> Result<(), Error> {
        let call = |service| async move {
            LeaseClient::new(service).lease_revoke(pb::LeaseRevokeRequest { id }).await
        };
        match self.client.retry(call).await {
            Err(status) if status.code() != Code::NotFound => Err(Error::Etcd(status)),
            _ => Ok(()),
        }
    }

    /// Reads the etcd back: fully the first time and incrementally afterwards, so that the switchover pause
    /// does not grow with the data. Returns true after a full read.
    pub(super) async fn read_ahead(&mut self, scratch: &Path) -> Result<bool, Error> {
        let is_first = self.replica.is_none();
        self.update_replica(scratch).await?;
        Ok(is_first)
    }

    async fn update_replica(&mut self, scratch: &Path) -> Result<&mut EtcdReplica, Error> {
        let replica = match self.replica.take() {
            Some(mut replica) => {
                replica.advance().await?;
                replica
            }
            None => EtcdReplica::start(self.client.clone(), scratch.join("target")).await?,
        };
        Ok(self.replica.insert(replica))
    }

    /// The current contents of the etcd, as read through its API.
    pub(super) async fn read_back(&mut self, scratch: &Path) -> Result<ExportView, Error> {
        let compacted = self.compacted;
        let replica = self.update_replica(scratch).await?;
        replica.sync_leases().await?;
        replica.compact(compacted).await?;
        Ok(replica.mvcc().export_view())
    }

    /// The ID of the marker lease, which is not part of the migrated state.
    pub(super) fn marker(&self) -> i64 {
        self.marker
    }
}

async fn exists(client: &Client, key: &'static [u8]) -> Result<bool, Error> {
    let call = |service| async move {
        let request = pb::RangeRequest { key: key.into(), count_only: true, ..Default::default() };
        KvClient::new(service).range(request).await
    };
    client.retry(call).await.map(|response| response.count > 0).map_err(Error::Etcd)
}

pub(super) fn operation(change: &Change) -> pb::RequestOp {
    use pb::request_op::Request;
    let request = match change {
        Change::Put(key, value, lease) => Request::RequestPut(pb::PutRequest {
            key: key.clone(),
            value: value.clone(),
            lease: *lease,
            ..Default::default()
        }),
        Change::Delete(key) => {
            Request::RequestDeleteRange(pb::DeleteRangeRequest { key: key.clone(), ..Default::default() })
        }
    };
    pb::RequestOp { request: Some(request) }
}

/// Nests operations until one level of a transaction can hold them.
fn nested(mut operations: Vec<pb::RequestOp>) -> Vec<pb::RequestOp> {
    while operations.len() > MAX_TXN_OPS {
        let inner = |chunk: &[pb::RequestOp]| {
            let txn = pb::TxnRequest { success: chunk.to_vec(), ..Default::default() };
            pb::RequestOp { request: Some(pb::request_op::Request::RequestTxn(txn)) }
        };
        operations = operations.chunks(MAX_TXN_OPS).map(inner).collect();
    }
    operations
}
