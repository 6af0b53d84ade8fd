//! A member's end of the network, as the node and openraft use it.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{AnyError, RaftNetworkFactory, RaftNetworkV2};
use skiff_raft::Node;
use skiff_raft::peer::{
    CallError, PeerClient, PeerHandler, Reply, Request, TransferLeaderRequest, TransferLeaderResponse,
};
use skiff_raft::snapshot::SnapshotDir;
use skiff_raft::types::{MemberNode, Snapshot, TypeConfig, Vote};

use crate::net::{Letter, Millis, Net};

/// How long a snapshot may take.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(20);
/// Snapshots are large: they take up to this much longer.
const SNAPSHOT_BULK: Millis = 400;

/// The URL peers reach a machine by.
pub(crate) fn url(machine: usize) -> String {
    format!("http://10.0.0.{machine}:2380")
}

/// The machine at a URL.
fn machine(url: &str) -> Option<usize> {
    url.strip_prefix("http://10.0.0.")?.strip_suffix(":2380")?.parse().ok()
}

/// The member `own` on the machine `at`.
#[derive(Clone)]
pub(crate) struct Endpoint {
    pub(crate) net: Arc<Net>,
    pub(crate) at: usize,
    pub(crate) own: u64,
}

impl Endpoint {
    /// Asks a member, which must be the one that is meant, and know this one.
    async fn ask<T: Send + 'static>(
        &self,
        (target, node): (u64, &MemberNode),
        letter: impl FnOnce(Letter) -> Letter,
        work: impl Fn(Arc<Node>) -> BoxFuture<'static, T> + Send + Sync + 'static,
    ) -> Result<T, CallError> {
        let nowhere = || CallError::Unreachable("no such machine".into());
        let to = node.peer_urls.first().and_then(|url| machine(url)).ok_or_else(nowhere)?;
        let timeout = Duration::from_secs(1);
        let plain = Letter { from: self.at, to, what: "call", timeout, may_double: false, bulk: 0 };
        let own = self.own;
        let checked = move |node: Arc<Node>| -> BoxFuture<'static, Result<T, CallError>> {
            if node.id() != target {
                return std::future::ready(Err(CallError::Refused("another member".into()))).boxed();
            }
            if node.is_removed(own) {
                return std::future::ready(Err(CallError::Removed)).boxed();
            }
            work(node).map(Ok).boxed()
        };
        self.net.ask(letter(plain), checked).await?
    }
}

#[async_trait]
impl PeerClient for Endpoint {
    async fn call(
        &self,
        member: u64,
        node: &MemberNode,
        request: Request,
        timeout: Duration,
    ) -> Result<Reply, CallError> {
        let work = move |node: Arc<Node>| {
            let request = request.clone();
            async move { node.call(request).await }.boxed()
        };
        self.ask((member, node), |letter| Letter { timeout, ..letter }, work).await
    }

    async fn call_url(&self, url: &str, request: Request, timeout: Duration) -> Result<Reply, CallError> {
        let to = machine(url).ok_or_else(|| CallError::Unreachable("no such machine".into()))?;
        let letter = Letter { from: self.at, to, what: "call-url", timeout, may_double: false, bulk: 0 };
        let work = move |node: Arc<Node>| {
            let request = request.clone();
            async move { node.call(request).await }.boxed()
        };
        self.net.ask(letter, work).await
    }

    async fn refuses_connections(&self, node: &MemberNode, timeout: Duration) -> bool {
        let Some(to) = node.peer_urls.first().and_then(|url| machine(url)) else { return false };
        let letter = Letter { from: self.at, to, what: "dial", timeout, may_double: false, bulk: 0 };
        matches!(
            self.net.ask(letter, |_| std::future::ready(()).boxed()).await,
            Err(CallError::Unreachable(_))
        )
    }
}

impl RaftNetworkFactory<TypeConfig> for Endpoint {
    type Network = Link;

    async fn new_client(&mut self, target: u64, node: &MemberNode) -> Link {
        Link { end: self.clone(), target, node: node.clone() }
    }
}

/// From one member to another.
pub(crate) struct Link {
    end: Endpoint,
    target: u64,
    node: MemberNode,
}

fn unreachable(error: impl Display) -> Unreachable<TypeConfig> {
    Unreachable::new(&AnyError::error(error))
}

fn failed(error: impl Display) -> RPCError<TypeConfig> {
    RPCError::Unreachable(unreachable(error))
}

impl Link {
    /// A message of the Raft protocol.
    async fn send<T: Send + 'static, E: Display + Send + 'static>(
        &self,
        what: &'static str,
        option: &RPCOption,
        work: impl Fn(Arc<Node>) -> BoxFuture<'static, Result<T, E>> + Send + Sync + 'static,
    ) -> Result<T, RPCError<TypeConfig>> {
        let timeout = option.soft_ttl();
        let letter = |letter| Letter { what, timeout, may_double: true, ..letter };
        let answer = self.end.ask((self.target, &self.node), letter, work).await;
        answer.map_err(failed)?.map_err(failed)
    }
}

impl RaftNetworkV2<TypeConfig> for Link {
    type SnapshotData = SnapshotDir;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RPCError<TypeConfig>> {
        let what = if rpc.entries.is_empty() { "heartbeat" } else { "append" };
        let work = move |node: Arc<Node>| {
            let rpc = rpc.clone();
            async move { node.append_entries(rpc).await }.boxed()
        };
        self.send(what, &option, work).await
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let work = move |node: Arc<Node>| {
            let rpc = rpc.clone();
            async move { node.vote(rpc).await }.boxed()
        };
        self.send("vote", &option, work).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let work = move |node: Arc<Node>| {
            let rpc = rpc.clone();
            async move { node.pre_vote(rpc).await }.boxed()
        };
        self.send("pre-vote", &option, work).await
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let work = move |node: Arc<Node>| {
            let req = req.clone();
            async move { node.transfer_leader(req).await }.boxed()
        };
        self.send("transfer", &option, work).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let files = read_files(snapshot.snapshot.path())
            .map_err(|error| StreamingError::Unreachable(unreachable(error)))?;
        let (files, meta, net) = (Arc::new(files), snapshot.meta.clone(), self.end.net.clone());
        let work = move |node: Arc<Node>| {
            let (files, meta) = (files.clone(), meta.clone());
            net.count_snapshot();
            async move {
                let dir = receive(&node, &files).map_err(|error| error.to_string())?;
                node.install_snapshot(vote, meta, dir).await.map_err(|error| error.to_string())
            }
            .boxed()
        };
        let letter = |letter| Letter {
            what: "snapshot",
            timeout: SNAPSHOT_TIMEOUT,
            bulk: SNAPSHOT_BULK,
            may_double: true,
            ..letter
        };
        let sent = tokio::select! {
            biased;
            closed = cancel => return Err(StreamingError::Closed(closed)),
            sent = self.end.ask((self.target, &self.node), letter, work) => sent,
        };
        let answer = sent.map_err(|error| error.to_string()).flatten();
        answer.map_err(|error| StreamingError::Unreachable(unreachable(error)))
    }
}

/// Names and contents, in the order of the names.
type Files = Vec<(String, Bytes)>;

fn read_files(dir: &Path) -> std::io::Result<Files> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        files.push((name, std::fs::read(entry.path())?.into()));
    }
    files.sort();
    Ok(files)
}

fn receive(node: &Node, files: &Files) -> std::io::Result<SnapshotDir> {
    let dir = node.new_snapshot_dir(0)?;
    for (name, bytes) in files {
        std::fs::write(dir.path().join(name), bytes)?;
    }
    Ok(dir)
}
