//! The store.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use skiff_store::pb::etcdserverpb as pb;
use skiff_store::watch::{Feed, WatchSpec, Watcher};
use skiff_store::{
    Access, ApiError, Caller, Error, RangeStream, Read, ReadReply, Result, SnapshotSpec, SnapshotStream,
    Status, Store, Vitals, Write, WriteReply,
};
use skiff_store_client::pass_through::{self, Endpoint};
use skiff_store_client::services::maintenance_client::MaintenanceClient;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::answer::{self, call};
use crate::client::{Ask, Client, MAX_MESSAGE};
use crate::options::Options;
use crate::pages;
use crate::watch::Watch;

/// Interval between endpoint health checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Idle time before a ping, which finds the watches and writes that wait for a hung member. etcd's minimum is 5 s.
const PING_INTERVAL: Duration = Duration::from_secs(6);
/// Timeout of a health check or a ping.
const PING_TIMEOUT: Duration = Duration::from_secs(3);

/// A store backed by etcd endpoints. Calls are balanced round-robin over the healthy ones, and it
/// recovers automatically when one returns.
pub struct RemoteStore {
    client: Client,
    options: Arc<Options>,
    stop: watch::Sender<bool>,
    runtime: Handle,
    _looking: JoinSet<()>,
}

impl RemoteStore {
    /// Connects in the background. The endpoints may change later. Must be called within a tokio
    /// runtime that lives as long as the store.
    ///
    /// # Errors
    /// There is no endpoint, or one needs TLS and none is configured.
    pub fn connect(endpoints: watch::Receiver<Vec<Endpoint>>, options: Options) -> Result<Arc<Self>, String> {
        let (stop, stopping) = watch::channel(false);
        let connections = pass_through::Options {
            tls: options.tls.clone(),
            certificate_names_user: true,
            check_interval: Some(CHECK_INTERVAL),
            ping_interval: PING_INTERVAL,
            ping_timeout: PING_TIMEOUT,
            serve_metrics: false,
            ..Default::default()
        };
        let calls = pass_through::router(endpoints.clone(), connections.clone(), stopping.clone())?;
        // Some servers allow 250 streams per connection, which watches could exhaust.
        let connections = pass_through::Options { check_interval: None, ..connections };
        let streams = pass_through::router(endpoints, connections, stopping)?;
        let options = Arc::new(options);
        let client = Client::new(calls, streams, options.clone());
        let mut looking = JoinSet::new();
        looking.spawn(look(client.clone(), options.status_interval));
        Ok(Arc::new(RemoteStore { client, options, stop, runtime: Handle::current(), _looking: looking }))
    }

    /// Cancels all watches and in-flight streams.
    pub fn stop(&self) {
        self.stop.send_replace(true);
    }

    /// Whether a call is our own; others are made anonymously.
    fn own(caller: Option<&Caller>) -> Result<bool> {
        match caller {
            None => Ok(true),
            Some(caller) if caller.user.is_empty() => Ok(false),
            // Named callers are unsupported.
            Some(_) => Err(ApiError::PermissionDenied.into()),
        }
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }
}

/// Polls a member's status.
async fn look(client: Client, interval: Duration) {
    let ask = Ask { own: true, repeatable: true, leader: false };
    loop {
        let status = call!(client, ask, MaintenanceClient.status(pb::StatusRequest {}));
        match status {
            Ok(status) => client.known.status(status),
            Err(error) => {
                tracing::debug!(%error, "no member returned its status");
                client.known.leader(0);
            }
        }
        tokio::time::sleep(interval).await;
    }
}

#[async_trait]
impl Store for RemoteStore {
    async fn read(&self, caller: Option<&Caller>, read: Read) -> Result<ReadReply> {
        answer::read(&self.client, Self::own(caller)?, read).await
    }

    async fn read_stream(&self, caller: Option<&Caller>, request: pb::RangeRequest) -> Result<RangeStream> {
        pages::range(self.client.clone(), Self::own(caller)?, request).await
    }

    async fn write(&self, caller: Option<&Caller>, write: Write) -> Result<WriteReply> {
        answer::write(&self.client, Self::own(caller)?, write).await
    }

    /// The request later runs with our identity, which no caller may borrow, unless we are
    /// anonymous too.
    fn authorize(&self, _caller: &Caller, _access: Access<'_>) -> Result<()> {
        match self.client.has_identity() {
            true => Err(ApiError::PermissionDenied.into()),
            false => Ok(()),
        }
    }

    async fn resolve_token(&self, _token: &str) -> Result<Caller> {
        Err(ApiError::InvalidAuthToken.into())
    }

    /// "The next revision" is the one after the newest that this store has seen, or
    /// after the first that it sees.
    fn watch(&self, spec: WatchSpec) -> Watcher {
        let (feed, watcher) = Feed::new(self.options.watch_bytes);
        let watch = Watch::new(self.client.clone(), spec);
        let mut stop = self.stop.subscribe();
        self.runtime.spawn(async move {
            tokio::select! {
                () = watch.run(&feed) => {}
                () = feed.abandoned() => {}
                // Stop was requested, or the store dropped.
                _ = stop.wait_for(|stop| *stop) => {}
            }
        });
        watcher
    }

    fn status(&self) -> Status {
        self.client.known.as_status()
    }

    fn vitals(&self) -> Vitals {
        self.client.known.vitals()
    }

    fn leader(&self) -> watch::Receiver<u64> {
        self.client.known.follow_leader()
    }

    /// As etcd returns it: without notes.
    async fn snapshot(&self, spec: SnapshotSpec) -> Result<SnapshotStream> {
        if spec.since.is_some() {
            return Err(Error::Other("an external etcd does not support incremental snapshots".to_owned()));
        }
        if spec.format != skiff_store::SnapshotFormat::Etcd {
            return Err(Error::Other("an external etcd only provides snapshots in etcd's format".to_owned()));
        }
        pages::snapshot(&self.client).await
    }

    /// Defragments one member, chosen round-robin.
    async fn defragment(&self) -> Result<()> {
        let ask = Ask { own: true, repeatable: false, leader: false };
        call!(self.client, ask, MaintenanceClient.defragment(pb::DefragmentRequest {})).map(drop)
    }
}
