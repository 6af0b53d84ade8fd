//! The identity checks of a starting server. Each comes before the step that it could not undo: creating a datastore,
//! adding a member, or replacing the CAs on disk.

use std::path::PathBuf;
use std::time::Duration;

use parking_lot::Mutex;
use skiff_raft::metadata::Metadata;
use skiff_sql::endpoint::Endpoint;
use skiff_store::failpoint::{Bug, is_planted};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::decision::{Decision, Start};
use super::disk::DiskNote;
use super::held::Held;
use super::record::{Found, Stored};
use super::statement::{
    Keys, Proof, REQUEST_TIMEOUT, Statement, distinct, exchange, exchange_all, parse_all,
};
use super::{ClusterIdentity, EMBEDDED, Error, epoch_after, generate_id, location, stores_differ};
use crate::bootstrap::BootstrapError;
use crate::bootstrap::seal::SealKey;
use crate::join::ServerUrl;
use crate::join::client::ask_anybody;
use crate::layout::Layout;
use crate::pki::Ca;
use crate::records::Records;
use crate::supervisor::{self, KnownServers};
use crate::token::Secrets;

/// How long a virtual address must be silent before a cluster is created: longer than its failover takes.
const VIP_SILENCE: Duration = Duration::from_secs(12);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The timeout for reading the server list, which may be unreadable without a quorum.
const LIST_TIMEOUT: Duration = Duration::from_secs(1);

/// The server that a [`Guard`] checks.
pub struct GuardOptions {
    /// Its files.
    pub layout: Layout,
    /// A directory of the host that does not depend on the data directory's disk.
    pub host_dir: PathBuf,
    /// Its external datastore, if any.
    pub datastore: Option<Endpoint>,
    /// Whether it has `--disable-etcd`.
    pub is_remote: bool,
    /// Its advertised supervisor.
    pub url: ServerUrl,
    /// The server to join.
    pub server: Option<ServerUrl>,
    /// The supervisor at its virtual address.
    pub vip: Option<ServerUrl>,
    /// The value of `--accept-datastore`.
    pub accept: Option<u64>,
}

/// Keeps one run of a server from serving another cluster or epoch than its own.
pub struct Guard {
    pub(super) options: GuardOptions,
    pub(super) location: String,
    pub(super) held: Mutex<Option<Held>>,
    /// What the data directory held, if its owner has given that up.
    abandoned: Option<Held>,
    /// The statement of the latest epoch that this server has heard of.
    pub(super) reported: watch::Sender<Option<Statement>>,
}

impl Guard {
    /// Reads the data directory's identity. The caller holds the lock of the server directory.
    ///
    /// # Errors
    /// Its file is unusable.
    pub fn load(options: GuardOptions) -> Result<Guard, Error> {
        let mut held = Held::read(&options.layout)?;
        let abandoned = held.take_if(|held| Some(held.identity.epoch) == options.accept);
        if let (Some(held), Some(_)) = (&held, options.accept) {
            tracing::warn!(
                "--accept-datastore has no effect: this server holds {}. Remove it",
                held.identity
            );
        }
        let (location, reported) = (location(options.datastore.as_ref()), watch::Sender::new(None));
        Ok(Guard { options, location, held: Mutex::new(held), abandoned, reported })
    }

    pub(super) fn held(&self) -> Option<Held> {
        self.held.lock().clone()
    }

    /// Whether `--accept-datastore` names what this server has held.
    pub fn is_accepting(&self) -> bool {
        self.abandoned.is_some() || (self.options.accept == Some(0) && self.held().is_none())
    }

    /// Whether the epochs decide on the member with this etcd cluster ID. Otherwise its data is of an earlier release
    /// or was put back, and [`crate::replacement`] decides.
    pub fn covers(&self, store: u64) -> bool {
        self.abandoned.is_some()
            || self.held().is_some_and(|held| held.store == store || held.reset.is_some())
    }

    /// Checks that this server may create a cluster.
    ///
    /// # Errors
    /// It has held one or is an agent of one, or one answers at `--server` or at its virtual address.
    pub async fn check_founding(&self) -> Result<(), Error> {
        let GuardOptions { layout, host_dir, accept, .. } = &self.options;
        let has_no_file = self.abandoned.is_none() && self.held().is_none();
        if let Some(note) = DiskNote::of_missing_disk(host_dir, layout).filter(|_| has_no_file) {
            if Some(note.identity.epoch) != *accept {
                return Err(Error::DiskMissing { held: note.identity, mount: note.mount });
            }
        } else if !self.is_accepting() && !is_planted(Bug::ServesEmptyDatastore) {
            if let Some(held) = self.held() {
                return Err(held
                    .superseded()
                    .unwrap_or(held.mismatch(format!("{} is empty", self.location))));
            }
            if KnownServers::path(layout).exists() || layout.has_member() {
                return Err(Error::Emptied(self.location.clone()));
            }
            if let Some(joined) = layout.agent_join() {
                return Err(Error::Agent(joined));
            }
            // Only the server's own node is left, and it would stop its pods.
            if layout.server().with_file_name("agent").join("joined.json").exists() {
                return Err(Error::Emptied(self.location.clone()));
            }
        }
        let named = self.options.server.iter().filter(|server| **server != self.options.url).cloned();
        let answers = exchange_all(named.collect(), &Keys::default(), None).await;
        if let Some(answer) = answers.into_iter().find(|answer| answer.statement.is_some()) {
            return Err(Error::ServerAnswers(answer.server));
        }
        let Some(vip) = &self.options.vip else { return Ok(()) };
        tracing::info!(%vip, "checking that no cluster answers at the virtual address");
        let answer = async {
            while !matches!(
                timeout(REQUEST_TIMEOUT, ask_anybody(vip, skiff_token::wire::PING)).await,
                Ok(Ok(_))
            ) {
                sleep(RETRY_INTERVAL).await;
            }
        };
        timeout(VIP_SILENCE, answer).await.map_or(Ok(()), |()| Err(Error::AddressAnswers(vip.clone())))
    }

    /// Checks that this server may join the cluster of `server`. If it has held one, it waits for a response.
    ///
    /// # Errors
    /// That is another cluster, or an earlier epoch.
    pub async fn check_joining(&self, server: &ServerUrl) -> Result<(), Error> {
        let Some(held) = self.held() else { return Ok(()) };
        let answer = loop {
            if let Some(answer) = exchange(server.clone(), &Keys::default(), None).await {
                break answer;
            }
            tracing::warn!(%server, "failed to join the cluster, since that server is not ready; retrying");
            sleep(REQUEST_TIMEOUT).await;
        };
        match answer.statement.map(|(statement, _)| statement.identity) {
            Some(theirs) if theirs.id != held.identity.id || theirs.epoch < held.latest_epoch() => {
                Err(held.mismatch(format!("{server} serves {theirs}")))
            }
            _ => Ok(()),
        }
    }

    /// Checks the member on disk before it starts. Returns whether `--server` needs no other check.
    ///
    /// # Errors
    /// A later epoch has replaced the member's.
    pub async fn check_member(&self) -> Result<bool, Error> {
        let layout = &self.options.layout;
        let Ok(Some(Metadata { cluster_id, .. })) = Metadata::load(&layout.member()) else {
            return Ok(false);
        };
        let Some(held) = self.held().filter(|_| !layout.joining().exists()) else {
            return Ok(self.abandoned.is_some());
        };
        let servers = self.options.server.iter().cloned().collect();
        let answer = exchange_all(servers, &Keys::load(layout), None).await.pop();
        let mut is_checked = answer.is_none();
        if let Some((server, (theirs, proof))) =
            answer.and_then(|answer| Some((answer.server, answer.statement?)))
            && theirs.identity.id == held.identity.id
            && proof != Proof::None
        {
            if theirs.store != cluster_id && theirs.identity.epoch >= held.latest_epoch() {
                return Err(self.supersede(&theirs, &server, true).await);
            }
            is_checked = true;
        }
        held.superseded()
            .filter(|_| held.location == EMBEDDED && self.covers(cluster_id))
            .map_or(Ok(is_checked), Err)
    }

    /// Checks a database at a changed endpoint before a store is opened on it.
    ///
    /// # Errors
    /// It is foreign or outdated.
    pub async fn check_database(&self) -> Result<(), Error> {
        if let Some(held) = self.held().filter(|held| held.location != self.location)
            && let Some(endpoint) = &self.options.datastore
            && let Some(found) = Found::peek(endpoint).await
        {
            Start { held: Some(&held), location: &self.location, is_guest: false }.decide(&found)?;
        }
        Ok(())
    }

    /// Checks the datastore as soon as it responds, and changes nothing. `advice` is logged while it does not.
    ///
    /// # Errors
    /// This server must not serve it.
    pub async fn check(&self, records: &Records, advice: &str) -> Result<(), Error> {
        self.check_leftover(records).await?;
        if let Some(held) = self.held().filter(Held::may_be_copy)
            && let Some(copy) = super::next_epoch::separate(held, &self.options.layout).await?
        {
            self.save(copy).await;
        }
        let (found, decision) = wait_for(advice, || self.decide(records, true)).await?;
        // The embedded datastore was checked before it was created.
        if found.is_empty && decision == Decision::Keep && self.options.datastore.is_some() {
            let founding = self.check_founding().await;
            // Another new server may have been faster.
            let is_late = matches!(founding, Err(Error::AddressAnswers(_) | Error::ServerAnswers(_)))
                && !wait_for(advice, || Found::read(records)).await?.is_empty;
            return if is_late { Ok(()) } else { founding };
        }
        Ok(())
    }

    /// Refuses a member that a migration has left behind. It would wait for a quorum in vain.
    async fn check_leftover(&self, records: &Records) -> Result<(), Error> {
        let GuardOptions { layout, datastore, .. } = &self.options;
        if let Some(held) = self.held().filter(|held| held.location != EMBEDDED && held.reset.is_none())
            && datastore.is_none()
            && layout.has_member()
            && !layout.joining().exists()
            && let Ok(Some(local)) = timeout(LIST_TIMEOUT, Stored::read_here(records)).await
            && local.identity.epoch < held.identity.epoch
        {
            return Err(held.mismatch(format!("{EMBEDDED} holds the earlier epoch {}", local.identity.epoch)));
        }
        Ok(())
    }

    /// Records the identity in the datastore, and then in the data directory. It follows [`Guard::check`] and the
    /// bootstrap, which shows that the token is right.
    ///
    /// # Errors
    /// As [`Guard::check`].
    pub async fn commit(&self, records: &Records, advice: &str) -> Result<(), Error> {
        let held = loop {
            if let Some(held) = wait_for(advice, || self.try_commit(records)).await? {
                break held;
            }
        };
        tracing::info!(id = held.identity.id, epoch = held.identity.epoch, "cluster identity");
        self.save(held).await;
        Ok(())
    }

    /// `None` if another server has written the record meanwhile.
    async fn try_commit(&self, records: &Records) -> Result<Option<Held>, Error> {
        let (found, decision) = self.decide(records, false).await?;
        let mut former_servers = found.former_servers().to_vec();
        let identity = match (decision, found.identity.clone()) {
            (Decision::Reset(identity), _) => {
                let reset = self.held().and_then(|held| held.reset);
                former_servers = reset.map(|reset| reset.former_servers).unwrap_or_default();
                identity
            }
            (_, None) => ClusterIdentity { id: generate_id()?, epoch: epoch_after([]) },
            (Decision::Keep, Some(identity)) => identity,
            (Decision::Raise, Some(ClusterIdentity { id, epoch })) => {
                let before = self.held().or(self.abandoned.clone());
                tracing::warn!(
                    datastore = self.location,
                    found_epoch = epoch,
                    "the cluster's data was moved, restored or rolled back; beginning a new epoch"
                );
                let mut servers = known_servers(&self.options.layout, records).await;
                servers.extend(parse_all(&former_servers));
                former_servers = distinct(servers).iter().map(ToString::to_string).collect();
                ClusterIdentity {
                    id,
                    epoch: epoch_after(before.iter().map(Held::latest_epoch).chain([epoch])),
                }
            }
        };
        let is_recorded = found.record.as_ref().is_some_and(|(stored, _)| stored.identity == identity)
            || found.replace(records, &Stored::new(identity.clone(), found.store, former_servers)).await?;
        Ok(is_recorded.then(|| Held::new(identity, self.location.clone(), found.store, found.revision)))
    }

    async fn decide(&self, records: &Records, asks_others: bool) -> Result<(Found, Decision), Error> {
        let (mut found, mut held) = (Found::read(records).await?, self.held());
        held.take_if(|_| found.record.is_none() && is_planted(Bug::ServesEmptyDatastore));
        // The record was deleted, or lost with the database's last commits.
        if let Some(held) = held.as_ref().filter(|held| held.reset.is_none() && found.record.is_none())
            && held.location == self.location
            && found.identity.as_ref().is_none_or(|derived| derived.id != held.identity.id)
            && self.has_own_secrets(records).await
        {
            found.identity = Some(held.identity.clone());
        }
        let is_guest = self.options.is_remote || self.options.layout.joining().exists();
        let mut decision =
            Start { held: held.as_ref(), location: &self.location, is_guest }.decide(&found)?;
        // What was given up must not outrank this data.
        if let Some((abandoned, found)) = self.abandoned.as_ref().zip(found.identity.as_ref())
            && found.id == abandoned.identity.id
            && found.epoch <= abandoned.latest_epoch()
        {
            decision = Decision::Raise;
        }
        let contested = match &decision {
            Decision::Reset(next) => Some(next),
            Decision::Raise => found.identity.as_ref(),
            // A new data directory cannot tell a database from a loaded dump of it.
            Decision::Keep => {
                found.identity.as_ref().filter(|_| held.is_none() && self.options.datastore.is_some())
            }
        };
        if let Some(own) = contested.filter(|_| asks_others)
            && let Some(server) = self.server_on_other_copy(records, &own.id).await?
        {
            return Err(match decision {
                Decision::Reset(next) => Error::RunningSinceReset { server, epoch: next.epoch },
                _ => Error::StillRunning(server),
            });
        }
        Ok((found, decision))
    }

    /// Whether the CA key on disk decrypts the datastore's secrets.
    async fn has_own_secrets(&self, records: &Records) -> bool {
        let path = self.options.layout.tls().join(format!("{}.key", Ca::Server.path()));
        let Ok(Some(key)) = crate::files::read(&path) else { return false };
        matches!(Secrets::stored(records, &SealKey::derived(&key)).await, Ok(Some(_)))
    }

    /// A server that runs the cluster `id` on another copy of the data. A new epoch would stop it.
    async fn server_on_other_copy(&self, records: &Records, id: &str) -> Result<Option<ServerUrl>, Error> {
        let mut servers = self.others(records).await;
        let successor = self.abandoned.as_ref().and_then(|held| held.successor.as_ref());
        servers.extend(successor.and_then(|successor| ServerUrl::parse(&successor.url).ok()));
        servers.extend(self.options.vip.clone());
        let answers = exchange_all(servers, &Keys::default(), None).await;
        // An SQL dump keeps the etcd cluster ID. But a datastore is never behind what its servers have read.
        let own = Found::read(records).await?;
        let is_other = |(theirs, _): &(Statement, Proof)| {
            theirs.identity.id == id
                && (stores_differ(theirs.store, own.store) || theirs.revision > own.revision)
        };
        Ok(answers
            .into_iter()
            .find(|answer| answer.statement.as_ref().is_some_and(is_other))
            .map(|answer| answer.server))
    }

    /// The other servers of this one's epoch.
    pub(super) async fn others(&self, records: &Records) -> Vec<ServerUrl> {
        let mut servers: Vec<_> = self.options.server.iter().cloned().collect();
        servers.extend(known_servers(&self.options.layout, records).await);
        servers.retain(|server| *server != self.options.url);
        servers
    }

    /// A full disk must not stop the server, and an outdated file only makes the next start decide again.
    pub(super) async fn save(&self, held: Held) {
        *self.held.lock() = Some(held.clone());
        let (layout, host_dir) = (self.options.layout.clone(), self.options.host_dir.clone());
        let write = move || {
            if let Err(problem) = DiskNote::write(&host_dir, &layout, held.identity.clone()) {
                tracing::debug!(problem, "failed to note the data directory's disk");
            }
            held.write(&layout)
        };
        if let Err(problem) = crate::blocking(write).await {
            tracing::warn!(problem, "failed to save the cluster's identity");
        }
    }
}

/// The servers that a datastore or the data directory lists, this one included.
pub(super) async fn known_servers(layout: &Layout, records: &Records) -> Vec<ServerUrl> {
    let mut servers = timeout(LIST_TIMEOUT, supervisor::known_servers(records, "")).await.unwrap_or_default();
    let saved = KnownServers::read(layout).ok().flatten().into_iter().flat_map(|known| known.servers);
    servers.extend(saved.filter_map(|server| ServerUrl::parse(&format!("https://{}", server.address)).ok()));
    servers
}

/// Repeats `attempt` while the datastore is unavailable.
async fn wait_for<T, F>(advice: &str, attempt: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let attempt = || async {
        match attempt().await {
            Err(Error::Store(error)) => Err(BootstrapError::from(error)),
            done => Ok(done),
        }
    };
    crate::startup::wait_for_datastore(advice, attempt).await?
}
