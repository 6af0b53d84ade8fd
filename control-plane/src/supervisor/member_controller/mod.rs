//! Removes the server of a Node that is deleted or annotated, and reports each member on its Node. K3s:
//! `pkg/etcd/member_controller.go`.
//!
//! A finalizer keeps a deleted Node until its server is removed, so no restart loses the request, and a Node that
//! is merely absent removes nobody. The controller runs on every server with an API server, without leader election:
//! all compute the same Nodes. None removes its own member, since it could not finish.
//!
//! A Node is tied to a server by its name alone. A kubelet can write its annotations, so they select no member.

mod leaving;
mod node;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use skiff_health::{Area, Check};
use skiff_kube::core::Node;
use skiff_kube::events::Recorder;
use skiff_kube::{Api, Cached, Client, Lister, Loopback, Object, Patch};
use skiff_store::watch::WatchItem;
use tokio::time::Instant;

use self::node::Membership;
use super::node_password::{self, Holder};
use super::removal::{Registry, RemovalError};
use super::{Member, Supervisor, members};
use crate::etcd::member_health;
use crate::node_roles::{CONTROL_PLANE, ETCD};

/// The component in events.
const COMPONENT: &str = "skiff-supervisor";
/// For changes of the membership that no record shows; K3s's interval.
const RESYNC_INTERVAL: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
enum SyncError {
    #[error(transparent)]
    Api(#[from] skiff_kube::Error),
    #[error(transparent)]
    Store(#[from] skiff_store::Error),
    #[error("a watch has ended")]
    WatchEnded,
}

/// What became of a Node's request for removal.
#[derive(PartialEq, Eq)]
enum Outcome {
    /// There is none, or it was refused for good.
    Kept,
    Removed,
    Pending,
}

struct Controller<'a> {
    supervisor: &'a Supervisor,
    /// This server's name.
    own: &'a str,
    /// Its record, if it has no member.
    registration: Option<Member>,
    nodes: Api<Node>,
    recorder: Recorder,
    check: Check,
    /// Why removals are held back, in this sync and in the previous one.
    faults: BTreeSet<String>,
    reported: BTreeSet<String>,
}

impl Supervisor {
    /// Reconciles the servers with their Nodes, until dropped. `own` is this server's name.
    pub async fn run_member_controller(&self, loopback: Arc<dyn Loopback>, own: &str) {
        let client: Arc<dyn Client> = loopback.clone();
        let mut controller = Controller {
            supervisor: self,
            own,
            registration: None,
            nodes: Api::all(&client),
            recorder: Recorder::start(client, COMPONENT, own),
            check: Check::new(Area::Datastore),
            faults: BTreeSet::new(),
            reported: BTreeSet::new(),
        };
        loop {
            let Err(error) = controller.list_and_watch(&loopback).await;
            tracing::debug!(%error, "failed to reconcile the servers' Nodes; retrying");
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

fn is_relevant(node: &Cached<Node>, registry: &Registry) -> bool {
    node.is_deleting()
        || registry.servers.contains_key(node.name())
        || node.label(ETCD).or(node.label(CONTROL_PLANE)).is_some()
        || node::may_name_a_member(node.json())
}

fn has_changes(item: Option<WatchItem>) -> Result<bool, SyncError> {
    match item {
        Some(WatchItem::Events { events, .. }) => Ok(!events.is_empty()),
        _ => Err(SyncError::WatchEnded),
    }
}

impl Controller<'_> {
    async fn list_and_watch(&mut self, loopback: &Arc<dyn Loopback>) -> Result<Infallible, SyncError> {
        let (supervisor, lister) = (self.supervisor, Lister::<Node>::new(loopback)?);
        let mut node_events = lister.events_after(lister.snapshot().await?.1);
        let next = supervisor.records.store().vitals().revision + 1;
        let mut server_events = supervisor.records.watch(members::PREFIX, next);
        let mut health_events = supervisor.records.watch(member_health::PREFIX, next);
        loop {
            // The Nodes first: a write depends on its Node's version, so an older view never replaces a newer one.
            let mut nodes = lister.all();
            let registry = Registry::read(supervisor).await?;
            nodes.retain(|node| is_relevant(node, &registry));
            let is_done = self.sync(nodes, &registry).await?;
            let deadline = Instant::now() + if is_done { RESYNC_INTERVAL } else { RETRY_INTERVAL };
            let mut is_due = false;
            while !is_due {
                is_due = tokio::select! {
                    () = tokio::time::sleep_until(deadline) => true,
                    item = server_events.next() => has_changes(item)?,
                    item = health_events.next() => has_changes(item)?,
                    events = node_events.next() => {
                        let events = events.ok_or(SyncError::WatchEnded)??;
                        events.iter().any(|event| event.objects().any(|node| is_relevant(node, &registry)))
                    }
                };
            }
        }
    }

    /// Returns whether nothing is left to retry. A Node that fails holds up no other.
    async fn sync(&mut self, nodes: Vec<Cached<Node>>, registry: &Registry) -> Result<bool, SyncError> {
        self.stay_registered(registry).await?;
        let unreachable = member_health::unreachable(&self.supervisor.records).await?;
        let mut is_done = true;
        for node in nodes {
            let result = self.sync_node(&node, registry, &unreachable).await;
            is_done &= matches!(result, Ok(Outcome::Kept | Outcome::Removed));
            match result {
                Ok(_) => {}
                Err(SyncError::Api(error))
                    if !error.is_transient() && !error.is_conflict() && !error.is_not_found() =>
                {
                    self.report(format!("failed to update the etcd state of Node {}: {error}", node.name()));
                }
                Err(error) => {
                    tracing::debug!(%error, node = node.name(), "failed to reconcile a Node; retrying")
                }
            }
        }
        self.reported = std::mem::take(&mut self.faults);
        self.check.set(self.reported.clone());
        leaving::sweep(self.supervisor, registry, self.own).await?;
        Ok(is_done)
    }

    /// Returns whether the fault is new.
    fn report(&mut self, fault: String) -> bool {
        let is_new = !self.reported.contains(&fault);
        if is_new {
            tracing::warn!("{fault}");
        }
        self.faults.insert(fault);
        is_new
    }

    /// A server without a member may have been taken for stopped while it was only unreachable.
    async fn stay_registered(&mut self, registry: &Registry) -> Result<(), SyncError> {
        if let Some(server) = registry.servers.get(self.own) {
            self.registration = (!registry.runs_etcd(server)).then(|| server.record.clone());
        } else if let Some(record) = &self.registration {
            members::restore(&self.supervisor.records, self.own, record).await?;
            tracing::warn!("this server was unregistered while it was running, and has registered again");
        }
        Ok(())
    }

    async fn sync_node(
        &mut self,
        cached: &Cached<Node>,
        registry: &Registry,
        unreachable: &BTreeSet<u64>,
    ) -> Result<Outcome, SyncError> {
        let (name, mut current) = (cached.name(), cached.decode()?);
        let holder = node_password::holder(&self.supervisor.records, name).await?;
        let server = registry.servers.get(name);
        // A separate agent may have the name of a server with --disable-agent.
        let is_server = holder.map_or(server.is_some(), |holder| holder == Holder::Server);
        let membership = match (server, registry.member_of(name)) {
            _ if holder == Some(Holder::Agent) || registry.members.is_none() => Membership::Unrelated,
            (Some(server), Some(member)) => Membership::Member {
                name: &server.record.instance,
                member,
                is_reachable: !unreachable.contains(&member.id),
            },
            (Some(server), None) if !registry.runs_etcd(server) => Membership::Unrelated,
            _ => Membership::Unjoined,
        };
        let outcome = match is_server && node::requests_removal(&current, membership) {
            true => self.remove(&current, registry).await?,
            false => Outcome::Kept,
        };
        let mut desired = current.clone();
        if !current.is_deleting() {
            // After a removal the Node still names the member, and the next sync records that it is gone.
            node::set_annotations(&mut desired, membership, outcome != Outcome::Kept);
        }
        if outcome != Outcome::Pending {
            // The deletion of the only server's Node has nothing to wait for.
            node::set_finalizers(
                &mut desired,
                is_server && registry.servers.keys().any(|other| other != name),
            );
        }
        if let Some(patch) = Patch::between(&current, &desired) {
            current = self.nodes.patch(name, &patch).await?;
        }
        if outcome == Outcome::Pending || !current.is_deleting() {
            let mut desired = current.clone();
            node::set_condition(&mut desired, membership);
            if let Some(patch) = Patch::between(&current, &desired) {
                self.nodes.patch_status(name, &patch).await?;
            }
        }
        Ok(outcome)
    }

    async fn remove(&mut self, node: &Node, registry: &Registry) -> Result<Outcome, SyncError> {
        let (name, supervisor) = (node.name(), self.supervisor);
        // The cache may show a request that was withdrawn, or carried out before the server rejoined.
        if self.nodes.get(name).await?.metadata.resource_version != node.metadata.resource_version {
            return Ok(Outcome::Pending);
        }
        let result = match registry.member_of(name) {
            _ if name != self.own => registry.remove(supervisor, name).await,
            Some(member) => match registry.check_other_voter(member.id) {
                Ok(()) if !registry.is_only_api_server(name) => {
                    self.faults.insert(format!(
                        "server {name} waits for another server to remove it; one must be up, and as new as this one"
                    ));
                    return Ok(Outcome::Pending);
                }
                checked => checked.and(Err(RemovalError::OnlyApiServer)),
            },
            None => Err(RemovalError::Running),
        };
        match result {
            Ok(()) => {
                if node.is_deleting() {
                    node_password::release_former_server(&supervisor.records, name).await?;
                }
                Ok(Outcome::Removed)
            }
            Err(RemovalError::Running) => {
                leaving::mark(&supervisor.records, name).await?;
                Ok(Outcome::Kept)
            }
            Err(error @ RemovalError::Quorum) => {
                if self.report(error.message(name)) {
                    self.recorder.warning(&node.reference(), "EtcdMemberRemovalBlocked", error.message(name));
                }
                Ok(Outcome::Pending)
            }
            Err(error @ (RemovalError::OnlyVoter | RemovalError::OnlyApiServer)) => {
                tracing::warn!("{}", error.message(name));
                self.recorder.warning(&node.reference(), "EtcdMemberRemovalRefused", error.message(name));
                Ok(Outcome::Kept)
            }
            Err(RemovalError::Store(error)) => Err(error.into()),
        }
    }
}
