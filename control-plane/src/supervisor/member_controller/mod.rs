//! Removes the server of a Node that is deleted or annotated, and reports each member on its Node. K3s:
//! `pkg/etcd/member_controller.go`.
//!
//! A finalizer keeps a deleted Node until its server is removed or the request is in [`deletions`], so no restart
//! loses it, and a Node that is merely absent removes nobody.
//!
//! The controller runs on every server with an API server, without leader election:
//! all compute the same Nodes. None removes its own member, since it could not finish.
//!
//! A Node is tied to a server by its name alone. A kubelet can write its annotations, so they select no member.

mod deletions;
mod leaving;
mod node;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use skiff_health::{Area, Check};
use skiff_kube::core::Node;
use skiff_kube::events::Recorder;
use skiff_kube::{Api, Cached, Client, Lister, Loopback, Object, Patch};
use skiff_store::watch::WatchItem;
use tokio::sync::watch;
use tokio::time::Instant;

use self::deletions::{Deletions, GRACE_PERIOD, Observed, ObservedNode, Verdict};
use self::node::Membership;
use super::node_password::{self, Holder};
use super::removal::{self, Registry, RemovalError};
use super::{Member, Supervisor, members};
use crate::etcd::member_health;
use crate::node_roles::{CONTROL_PLANE, ETCD};

/// The component in events.
const COMPONENT: &str = "skiff-supervisor";
/// For changes of the membership that no record shows; K3s's interval.
const RESYNC_INTERVAL: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// For how long the deletions of other Nodes can delay the removal of a server.
const MAX_DELAY: Duration = Duration::from_secs(120);

#[derive(Debug, thiserror::Error)]
enum SyncError {
    #[error(transparent)]
    Api(#[from] skiff_kube::Error),
    #[error(transparent)]
    Store(#[from] skiff_store::Error),
    #[error("a watch has ended")]
    WatchEnded,
    #[error("another server has updated the deletions")]
    Conflict,
}

/// What became of a Node's request for removal.
#[derive(PartialEq, Eq)]
enum Outcome {
    /// There is none, it was refused for good, or it proceeds without the Node.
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
    deletions: Deletions,
    /// When they were last seen to change, and when any Node was last deleted.
    changed_at: Instant,
    deleted_at: Instant,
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
            deletions: Deletions::default(),
            changed_at: Instant::now(),
            deleted_at: Instant::now(),
        };
        loop {
            let Err(error) = controller.list_and_watch(&loopback).await;
            tracing::debug!(%error, "failed to reconcile the servers' Nodes; retrying");
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Returns once this server's Node, as its kubelet sees it in `nodes`, was deleted while the server stays in the
    /// cluster. The kubelet must then register again.
    pub async fn wait_for_spared_deletion(&self, own: &str, mut nodes: watch::Receiver<Option<Arc<Node>>>) {
        while nodes.wait_for(Option::is_some).await.is_ok() && nodes.wait_for(Option::is_none).await.is_ok() {
            let since = Instant::now();
            while nodes.borrow().is_none() {
                match self.is_spared(own, since.elapsed()).await {
                    Ok(true) => return,
                    Ok(false) => {}
                    Err(error) => {
                        tracing::debug!(%error, "failed to check for the Node's deletion; retrying")
                    }
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
        std::future::pending().await
    }

    /// Reads in the order in which a removal proceeds, so it misses none.
    async fn is_spared(&self, own: &str, absent_for: Duration) -> Result<bool, skiff_store::Error> {
        let records = &self.records;
        if records.get(&format!("{}{own}", node_password::NODES)).await?.is_some()
            || Deletions::read(records).await?.is_pending(own)
        {
            return Ok(false);
        }
        let servers = removal::servers(records).await?;
        // The only server's Node is also deleted on purpose, before a restart with other labels or taints.
        match servers.get(own).filter(|_| servers.len() > 1 || absent_for >= GRACE_PERIOD) {
            Some(server) => Ok(!leaving::is_marked(records, own, server.revision).await?),
            None => Ok(false),
        }
    }
}

fn is_relevant(node: &Cached<Node>, registry: &Registry) -> bool {
    node.is_deleting()
        || registry.servers.contains_key(node.name())
        || node.label(ETCD).or(node.label(CONTROL_PLANE)).is_some()
        || node::may_name_a_member(node.json())
}

/// Stands for a Node that may be gone.
fn deleted_node(name: &str) -> Node {
    let mut node = Node::default();
    (node.metadata.name, node.metadata.deletion_timestamp) = (Some(name.to_owned()), Some(skiff_kube::now()));
    node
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
        let mut deletion_events = supervisor.records.watch(deletions::PREFIX, next);
        loop {
            // The Nodes first: a write depends on its Node's version, so an older view never replaces a newer one.
            let mut nodes = lister.all();
            let registry = Registry::read(supervisor).await?;
            nodes.retain(|node| is_relevant(node, &registry));
            let is_done = match self.sync(nodes, &registry).await {
                Err(SyncError::Conflict) => continue,
                result => result?,
            };
            let deadline = Instant::now() + if is_done { RESYNC_INTERVAL } else { RETRY_INTERVAL };
            let mut is_due = false;
            while !is_due {
                is_due = tokio::select! {
                    () = tokio::time::sleep_until(deadline) => true,
                    item = server_events.next() => has_changes(item)?,
                    item = health_events.next() => has_changes(item)?,
                    item = deletion_events.next() => has_changes(item)?,
                    events = node_events.next() => {
                        let events = events.ok_or(SyncError::WatchEnded)??;
                        if events.iter().any(|event| event.new.is_none()) {
                            self.deleted_at = Instant::now();
                        }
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
        self.update_deletions(&nodes, registry, &unreachable).await?;
        let mut is_done = self.deletions.servers.values().all(|deletion| deletion.verdict == Verdict::Keep);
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
        self.remove_released(registry).await?;
        self.reported = std::mem::take(&mut self.faults);
        self.check.set(self.reported.clone());
        leaving::sweep(self.supervisor, registry, self.own).await?;
        Ok(is_done)
    }

    async fn update_deletions(
        &mut self,
        nodes: &[Cached<Node>],
        registry: &Registry,
        unreachable: &BTreeSet<u64>,
    ) -> Result<(), SyncError> {
        let mut deletions = Deletions::read(&self.supervisor.records).await?;
        if deletions != self.deletions {
            (self.deletions, self.changed_at) = (deletions.clone(), Instant::now());
        }
        let is_deleted =
            |node: &Cached<Node>| node.is_deleting() && registry.servers.contains_key(node.name());
        if deletions.servers.is_empty() && (registry.servers.len() < 2 || !nodes.iter().any(is_deleted)) {
            return Ok(());
        }
        let quiet = self.deleted_at.clamp(self.changed_at, self.changed_at + MAX_DELAY).elapsed();
        deletions.update(&self.observe(registry, unreachable).await?, quiet);
        if deletions == self.deletions {
            return Ok(());
        }
        if !deletions.write(&self.supervisor.records).await? {
            return Err(SyncError::Conflict);
        }
        for (name, deletion) in &deletions.servers {
            if deletion.verdict == Verdict::Keep && self.deletions.servers.get(name) != Some(deletion) {
                let message = format!(
                    "server {name} stays in the cluster, since the Nodes of most servers were deleted together; to \
                     remove it, drain or stop it, then delete its Node alone"
                );
                tracing::warn!("{message}");
                self.recorder.warning(&deleted_node(name).reference(), "EtcdMemberRemovalRefused", message);
            }
        }
        (self.deletions, self.changed_at) = (deletions, Instant::now());
        Ok(())
    }

    /// The Nodes are read from the datastore: the cache may be older than the deletions.
    async fn observe(
        &self,
        registry: &Registry,
        unreachable: &BTreeSet<u64>,
    ) -> Result<BTreeMap<String, Observed>, SyncError> {
        let mut servers = BTreeMap::new();
        for (name, server) in &registry.servers {
            let member = registry.member_of(name);
            let is_active =
                member.map_or(!registry.runs_etcd(server), |member| !unreachable.contains(&member.id));
            let is_running = name == self.own || is_active && registry.is_running(server).await;
            let (holder, membership) = self.relation(name, registry, unreachable).await?;
            let node = match self.nodes.get(name).await {
                Err(error) if error.is_not_found() => None,
                node => Some(node?).filter(|_| holder == Some(Holder::Server)),
            };
            let node = node.map(|node| ObservedNode {
                uid: node.uid().to_owned(),
                is_deleted: node.is_deleting() && node::requests_removal(&node, membership),
                is_cordoned: node.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true)),
            });
            let is_voter = member.is_some_and(|member| !member.is_learner);
            servers.insert(name.clone(), Observed { revision: server.revision, is_voter, is_running, node });
        }
        Ok(servers)
    }

    /// Carries out the removals whose Node did not wait for them.
    async fn remove_released(&mut self, registry: &Registry) -> Result<(), SyncError> {
        for (name, deletion) in self.deletions.servers.clone() {
            if deletion.verdict == Verdict::Wait && registry.member_of(&name).is_some() {
                self.report(format!("server {name} is about to be removed, since its Node was deleted"));
            } else if deletion.verdict == Verdict::Remove
                && !deletion.holds_node
                && self.remove(&deleted_node(&name), registry).await? != Outcome::Pending
            {
                self.deletions.servers.remove(&name);
                if !self.deletions.write(&self.supervisor.records).await? {
                    return Err(SyncError::Conflict);
                }
            }
        }
        Ok(())
    }

    /// The kind of node that has a name, and its member.
    async fn relation<'r>(
        &self,
        name: &str,
        registry: &'r Registry,
        unreachable: &BTreeSet<u64>,
    ) -> Result<(Option<Holder>, Membership<'r>), SyncError> {
        let holder = node_password::holder(&self.supervisor.records, name).await?;
        let server = registry.servers.get(name);
        // A separate agent may have the name of a server with --disable-agent.
        let holder = holder.or(server.map(|_| Holder::Server));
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
        Ok((holder, membership))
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
        let (holder, membership) = self.relation(name, registry, unreachable).await?;
        let is_server = holder == Some(Holder::Server);
        let outcome = match is_server && node::requests_removal(&current, membership) {
            true => self.handle_request(&current, registry).await?,
            false => Outcome::Kept,
        };
        let mut desired = current.clone();
        if !current.is_deleting() {
            // After a removal the Node still names the member, and the next sync records that it is gone.
            node::set_annotations(&mut desired, membership, outcome != Outcome::Kept);
        }
        if holder == Some(Holder::Agent) && !registry.servers.contains_key(name) {
            node::demote(&mut desired);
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

    async fn handle_request(&mut self, node: &Node, registry: &Registry) -> Result<Outcome, SyncError> {
        let name = node.name();
        // The cache may show a request that was withdrawn, or carried out before the server rejoined.
        if self.nodes.get(name).await?.metadata.resource_version != node.metadata.resource_version {
            return Ok(Outcome::Pending);
        }
        let deletion = self.deletions.servers.get(name).filter(|deletion| deletion.uid == node.uid());
        match deletion.map(|deletion| (deletion.verdict, deletion.holds_node)) {
            Some((Verdict::Keep, _) | (_, false)) => Ok(Outcome::Kept),
            Some((Verdict::Wait, true)) => Ok(Outcome::Pending),
            Some((Verdict::Remove, true)) | None => self.remove(node, registry).await,
        }
    }

    async fn remove(&mut self, node: &Node, registry: &Registry) -> Result<Outcome, SyncError> {
        let (name, supervisor) = (node.name(), self.supervisor);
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
