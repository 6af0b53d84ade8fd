//! A local replica of a running etcd: a snapshot, then a watch on all keys.
//!
//! Upstream: etcd's `client/v3/mirror`.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use skiff_store::mvcc::{Entry, Mvcc};
use skiff_store::pb::etcdserverpb as pb;
use skiff_store::pb::mvccpb::{Event, event::EventType};
use skiff_store::pb::skiff::v1::command::Op;
use skiff_store::pb::skiff::v1::{Adopt, Command, LeaseRevoke};
use tokio::sync::mpsc;
use tonic::Streaming;

use super::client::Client;
use super::source::open_unpacked;
use super::{Error, blocking};

/// Maximum number of commands applied at once.
const MAX_BATCH: usize = 500;
/// How long the watch may lag behind a read.
const WATCH_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait for events before requesting a progress notification.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// Concurrent LeaseTimeToLive requests.
const LEASE_CONCURRENCY: usize = 32;
/// TTL given to a lease that expired before its TTL could be read.
const EXPIRED_TTL: i64 = 600;

/// A replica that is kept up to date with an etcd.
pub(super) struct EtcdReplica {
    client: Client,
    mvcc: Arc<Mvcc>,
    cluster_id: u64,
    index: u64,
    auth_revision: Option<u64>,
    watch: Option<Watch>,
    /// Events of a fragmented response that is not complete yet.
    pending: Vec<Event>,
    /// Leases that expired before their TTL could be read.
    expired: BTreeSet<i64>,
}

/// A watch on all keys.
struct Watch {
    requests: mpsc::Sender<pb::WatchRequest>,
    responses: Streaming<pb::WatchResponse>,
}

impl EtcdReplica {
    /// Takes a snapshot and unpacks it into `dir`. The watch starts from its revision.
    pub(super) async fn start(client: Client, dir: PathBuf) -> Result<Self, Error> {
        let status = client.status().await?;
        let cluster_id = status.header.map_or(0, |header| header.cluster_id);
        let auth_revision = client.auth_revision().await?;
        let file = dir.with_extension("snapshot");
        client.snapshot(&file).await?;
        let mvcc = blocking(move || {
            let mvcc = open_unpacked(&file, &dir)?;
            // Its contents are in the replica now.
            let _ = std::fs::remove_file(&file);
            Ok(mvcc)
        })
        .await?;
        let index = mvcc.applied_index();
        let mut replica = Self {
            client,
            mvcc,
            cluster_id,
            index,
            auth_revision,
            watch: None,
            pending: Vec::new(),
            expired: BTreeSet::new(),
        };
        replica.check_auth().await?;
        Ok(replica)
    }

    pub(super) fn mvcc(&self) -> &Arc<Mvcc> {
        &self.mvcc
    }

    pub(super) fn cluster_id(&self) -> u64 {
        self.cluster_id
    }

    /// Applies everything that was written before this call.
    pub(super) async fn advance(&mut self) -> Result<(), Error> {
        let (revision, _) = self.client.revision().await?;
        let started = Instant::now();
        while self.mvcc.revision() < revision {
            if started.elapsed() > WATCH_TIMEOUT {
                return Err(Error::WatchTimeout(self.mvcc.revision(), revision));
            }
            self.poll_watch().await?;
        }
        Ok(())
    }

    /// Waits briefly for one watch response, and applies it.
    async fn poll_watch(&mut self) -> Result<(), Error> {
        if self.watch.is_none() {
            self.watch = Some(self.start_watch().await?);
        }
        let Some(watch) = &mut self.watch else { return Ok(()) };
        let response = match tokio::time::timeout(PROGRESS_INTERVAL, watch.responses.message()).await {
            Err(_) => {
                // The last revisions may have no events.
                let request = pb::watch_request::RequestUnion::ProgressRequest(Default::default());
                let request = pb::WatchRequest { request_union: Some(request) };
                if watch.requests.try_send(request).is_err() {
                    self.drop_watch();
                }
                return Ok(());
            }
            Ok(Ok(Some(response))) => response,
            Ok(Ok(None)) => {
                self.drop_watch();
                return Ok(());
            }
            Ok(Err(status)) => {
                self.drop_watch();
                if !self.client.should_retry(&status).await {
                    return Err(Error::Etcd(status));
                }
                tracing::warn!(%status, "watch on the source failed; restarting it");
                tokio::time::sleep(PROGRESS_INTERVAL).await;
                return Ok(());
            }
        };
        self.handle(response).await
    }

    fn drop_watch(&mut self) {
        self.watch = None;
        self.pending.clear();
    }

    async fn start_watch(&self) -> Result<Watch, Error> {
        let (requests, outgoing) = mpsc::channel(4);
        let create = pb::WatchCreateRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            start_revision: self.mvcc.revision() + 1,
            progress_notify: true,
            fragment: true,
            ..Default::default()
        };
        let create = pb::watch_request::RequestUnion::CreateRequest(create);
        let _ = requests.send(pb::WatchRequest { request_union: Some(create) }).await;
        let outgoing = stream::unfold(outgoing, async |mut outgoing| {
            outgoing.recv().await.map(|request| (request, outgoing))
        });
        let response = self.client.watches().watch(Box::pin(outgoing)).await;
        let responses = response?.into_inner();
        Ok(Watch { requests, responses })
    }

    async fn handle(&mut self, response: pb::WatchResponse) -> Result<(), Error> {
        if response.canceled {
            return Err(match response.compact_revision {
                0 => Error::WatchCancelled(response.cancel_reason),
                at => Error::Compacted(at),
            });
        }
        let progress = response.events.is_empty() && !response.created;
        self.pending.extend(response.events);
        if response.fragment {
            return Ok(());
        }
        let events = std::mem::take(&mut self.pending);
        let mut commands = self.commands(events).await?;
        let through = response.header.map_or(0, |header| header.revision);
        if progress && through > self.mvcc.revision() {
            commands.push(skip_to(through));
        }
        while !commands.is_empty() {
            let rest = commands.split_off(commands.len().min(MAX_BATCH));
            self.apply(std::mem::replace(&mut commands, rest)).await?;
        }
        Ok(())
    }

    /// Converts watch events to commands.
    async fn commands(&mut self, events: Vec<Event>) -> Result<Vec<Command>, Error> {
        let mut commands = Vec::new();
        let mut granted = BTreeSet::new();
        let mut at = self.mvcc.revision();
        let mut events = events.into_iter().peekable();
        while let Some(first) = events.next() {
            let revision = revision_of(&first);
            let mut ops = vec![first];
            while let Some(next) = events.next_if(|next| revision_of(next) == revision) {
                ops.push(next);
            }
            // A restarted watch may repeat events.
            if revision <= at {
                continue;
            }
            if revision > at + 1 {
                commands.push(skip_to(revision - 1));
            }
            at = revision;
            let leases: BTreeSet<i64> =
                ops.iter().filter_map(|event| event.kv.as_ref()).map(|kv| kv.lease).collect();
            for lease in leases.into_iter().filter(|lease| *lease != 0) {
                self.grant_for(lease, &mut granted, &mut commands).await?;
            }
            let success = ops.into_iter().filter_map(op).collect();
            let txn = pb::TxnRequest { success, ..Default::default() };
            commands.push(Command::from(Op::Txn(txn)));
        }
        Ok(commands)
    }

    /// Adds the commands that grant a lease which a key is attached to.
    async fn grant_for(
        &mut self,
        lease: i64,
        granted: &mut BTreeSet<i64>,
        commands: &mut Vec<Command>,
    ) -> Result<(), Error> {
        let exists = self.mvcc.lease(lease).is_some() || granted.contains(&lease);
        if exists && !self.expired.contains(&lease) {
            return Ok(());
        }
        let ttl = self.client.lease_ttl(lease).await?;
        match (ttl, exists) {
            // The expired lease has no keys left, so this is a new lease with the same ID.
            (Some(ttl), true) => {
                self.expired.remove(&lease);
                commands.extend([revoke(lease), grant(lease, ttl)]);
            }
            (Some(ttl), false) => commands.push(grant(lease, ttl)),
            (None, true) => {}
            (None, false) => {
                self.expired.insert(lease);
                commands.push(grant(lease, EXPIRED_TTL));
            }
        }
        granted.insert(lease);
        Ok(())
    }

    async fn apply(&mut self, commands: Vec<Command>) -> Result<(), Error> {
        self.index += 1;
        let position: Bytes = self.mvcc.position();
        let entry = Entry { term: 1, index: self.index, position, commands };
        let mvcc = self.mvcc.clone();
        blocking(move || {
            let outcomes = mvcc.apply(&[entry])?;
            let mut replies = outcomes.into_iter().flat_map(|outcome| outcome.replies);
            replies.find_map(Result::err).map_or(Ok(()), |error| Err(Error::Store(error)))
        })
        .await
    }

    /// Applies a compaction of the etcd, which no watch reports.
    pub(super) async fn compact(&mut self, revision: i64) -> Result<(), Error> {
        if self.mvcc.export_view().stored().compact_revision >= revision {
            return Ok(());
        }
        let request = pb::CompactionRequest { revision, ..Default::default() };
        self.apply(vec![Command::from(Op::Compact(request))]).await
    }

    /// Makes the leases equal to those of the etcd.
    pub(super) async fn sync_leases(&mut self) -> Result<(), Error> {
        self.check_auth().await?;
        let remote = self.client.lease_ids().await?;
        // Afterwards the deletions caused by expired leases have been applied.
        self.advance().await?;
        let client = &self.client;
        let read_ttl = |lease: i64| async move { client.lease_ttl(lease).await.map(|ttl| (lease, ttl)) };
        let ttls: Vec<(i64, Option<i64>)> = stream::iter(remote.iter().copied())
            .map(read_ttl)
            .buffered(LEASE_CONCURRENCY)
            .try_collect()
            .await?;
        let mut commands = Vec::new();
        for (lease, ttl) in ttls {
            match (ttl, self.mvcc.lease(lease).map(|lease| lease.ttl)) {
                (Some(ttl), None) => commands.push(grant(lease, ttl)),
                // A new lease with the same ID; the keys of the old one are gone.
                (Some(ttl), Some(found)) if ttl != found => {
                    commands.extend([revoke(lease), grant(lease, ttl)]);
                }
                _ => {}
            }
        }
        let gone = self.mvcc.leases().into_iter().filter(|lease| !remote.contains(&lease.id));
        commands.extend(gone.map(|lease| revoke(lease.id)));
        let revision = self.mvcc.revision();
        if !commands.is_empty() {
            self.apply(commands).await?;
        }
        if self.mvcc.revision() != revision {
            return Err(Error::OrphanedKeys);
        }
        Ok(())
    }

    /// Users and roles cannot be watched.
    async fn check_auth(&mut self) -> Result<(), Error> {
        let now = self.client.auth_revision().await?;
        if now == self.auth_revision {
            return Ok(());
        }
        Err(Error::AuthChanged)
    }
}

fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

fn grant(id: i64, ttl: i64) -> Command {
    Command::from(Op::LeaseGrant(pb::LeaseGrantRequest { ttl, id }))
}

fn revoke(id: i64) -> Command {
    Command::from(Op::LeaseRevoke(LeaseRevoke { id, ..Default::default() }))
}

/// Advances to a revision without changing any key.
fn skip_to(through: i64) -> Command {
    Command::from(Op::Adopt(Adopt { changes: Vec::new(), through }))
}

fn op(event: Event) -> Option<pb::RequestOp> {
    use pb::request_op::Request;
    let kv = event.kv?;
    let request = if event.r#type == EventType::Delete as i32 {
        Request::RequestDeleteRange(pb::DeleteRangeRequest { key: kv.key, ..Default::default() })
    } else {
        let put = pb::PutRequest { key: kv.key, value: kv.value, lease: kv.lease, ..Default::default() };
        Request::RequestPut(put)
    };
    Some(pb::RequestOp { request: Some(request) })
}
