//! Finds other epochs of the cluster, so that the older one stops.
//!
//! Each side may be the only one that knows the other's address. So a server both asks and reports: its peers, its
//! virtual address, and the servers of earlier epochs.

use std::time::Duration;

use skiff_health::{Area, Check};
use skiff_store::failpoint::{Bug, is_planted};
use tokio::time::{Instant, sleep, timeout};

use super::record::Found;
use super::statement::{Answer, Keys, Proof, REQUEST_TIMEOUT, Statement, exchange_all, parse_all};
use super::{Error, Guard, Successor, now_millis, stores_differ};
use crate::join::ServerUrl;
use crate::records::Records;

/// Between the starts of two rounds.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// How often the revision is saved, beside at a shutdown.
const SAVE_INTERVAL: Duration = Duration::from_secs(600);
/// For how long an epoch reports to former servers. Their addresses go to others in the end.
const FORMER_SERVERS_MILLIS: u64 = 90 * 24 * 3600 * 1000;

impl Guard {
    /// Runs a step of the start, which may wait for a quorum forever. Every known server is asked before it returns.
    ///
    /// # Errors
    /// [`Error::Superseded`], or the error of `work`.
    pub async fn unless_superseded<T>(
        &self,
        records: &Records,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        if self.held().is_none() {
            return work.await;
        }
        let first = async { self.round(records, self.others(records).await, None).await };
        tokio::select! {
            both = futures::future::try_join(work, first) => both.map(|(done, _)| done),
            error = self.superseded(records) => Err(error),
        }
    }

    /// Asks the virtual address, and from the second round on every known server, until one proves a later epoch.
    pub async fn superseded(&self, records: &Records) -> Error {
        let mut servers = Vec::new();
        loop {
            servers.extend(self.options.vip.clone());
            if let Err(error) = self.round(records, servers, None).await {
                return error;
            }
            sleep(REQUEST_TIMEOUT).await;
            servers = self.others(records).await;
        }
    }

    /// Watches the datastore and the other servers after [`Guard::commit`]. Returns why this server must stop.
    pub async fn monitor(&self, records: &Records) -> Error {
        let probing = async {
            let (health, mut saved) = (Check::new(Area::Datastore), Instant::now());
            let mut logged = Vec::new();
            loop {
                let next = Instant::now() + PROBE_INTERVAL;
                let rivals = match self.probe(records).await {
                    Ok(rivals) => rivals,
                    Err(error) => return error,
                };
                rivals
                    .iter()
                    .filter(|rival| !logged.contains(*rival))
                    .for_each(|rival| tracing::warn!("{rival}"));
                health.set(rivals.clone());
                logged = rivals;
                if saved.elapsed() > SAVE_INTERVAL {
                    saved = Instant::now();
                    self.save_revision(records).await;
                }
                tokio::time::sleep_until(next).await;
            }
        };
        let error = tokio::select! {
            error = probing => error,
            error = self.obey_reports(records) => error,
        };
        // The later epoch does not know the servers that have joined since its snapshot.
        let successor = self.reported.borrow().clone().filter(|_| matches!(error, Error::Superseded { .. }));
        if let Some(successor) = successor {
            exchange_all(self.others(records).await, &Keys::load(&self.options.layout), Some(&successor))
                .await;
        }
        error
    }

    /// Saves how far the datastore has come, by which a later start recognizes an outdated copy of it.
    pub async fn save_revision(&self, records: &Records) {
        let vitals = records.store().vitals();
        let held =
            self.held().filter(|held| held.location == self.location && held.store == vitals.cluster_id);
        if let Some(mut held) = held.filter(|held| held.revision < vitals.revision) {
            held.revision = vitals.revision;
            self.save(held).await;
        }
    }

    /// The ID of the cluster that this server serves.
    pub(crate) fn cluster_id(&self) -> Option<String> {
        self.held().map(|held| held.identity.id)
    }

    /// Serves [`super::ROUTE`]; `None` without a quorum.
    pub(crate) async fn respond(&self, records: &Records, request: &[u8]) -> Option<Vec<u8>> {
        let (keys, own) = (Keys::load(&self.options.layout), self.held()?.identity);
        if let Some((theirs, Proof::CurrentKey)) = keys.verify(request)
            && theirs.identity.id == own.id
            && theirs.identity.epoch > own.epoch
        {
            self.reported.send_replace(Some(theirs));
        }
        let found = timeout(REQUEST_TIMEOUT, Found::read(records)).await.ok()?.ok()?;
        Some(keys.sign(&self.statement(&found)?))
    }

    fn statement(&self, found: &Found) -> Option<Statement> {
        Some(Statement {
            identity: found.identity.clone()?,
            store: found.store,
            revision: found.revision,
            is_external: self.options.datastore.is_some(),
            url: self.options.url.to_string(),
            vip: self.options.vip.as_ref().map(ToString::to_string),
        })
    }

    async fn obey_reports(&self, records: &Records) -> Error {
        let mut reports = self.reported.subscribe();
        loop {
            let reported = reports.borrow_and_update().clone();
            if let Some(theirs) = reported
                && let Ok(server) = ServerUrl::parse(&theirs.url)
                && self.is_later(records, &theirs).await
            {
                let is_known = self.others(records).await.contains(&server);
                return self.supersede(&theirs, &server, is_known).await;
            }
            // `self` holds the sender.
            let _ = reports.changed().await;
        }
    }

    /// Reads the datastore's identity, and exchanges it with all that may have another.
    async fn probe(&self, records: &Records) -> Result<Vec<String>, Error> {
        let found = timeout(PROBE_INTERVAL, Found::read(records)).await.ok().and_then(Result::ok);
        let mut servers = self.others(records).await;
        servers.extend(self.options.vip.clone());
        if let (Some(found), Some(mut held)) = (&found, self.held()) {
            let is_same =
                found.record.as_ref().is_some_and(|(stored, _)| stored.identity.id == held.identity.id);
            if !is_same || found.epoch() < held.identity.epoch {
                return Err(Error::Changed(held.identity));
            }
            if found.epoch() > held.identity.epoch {
                (held.identity.epoch, held.store, held.revision) =
                    (found.epoch(), found.store, found.revision);
                self.save(held).await;
            }
            if now_millis().saturating_sub(found.epoch()) < FORMER_SERVERS_MILLIS {
                servers.extend(
                    parse_all(found.former_servers()).into_iter().filter(|url| *url != self.options.url),
                );
            }
        }
        let own = found.and_then(|found| self.statement(&found));
        self.round(records, servers, own.as_ref()).await
    }

    /// Fails if one of `servers` proves a later epoch. Returns a message for each that competes with `own`.
    async fn round(
        &self,
        records: &Records,
        servers: Vec<ServerUrl>,
        own: Option<&Statement>,
    ) -> Result<Vec<String>, Error> {
        let mut rivals = Vec::new();
        if servers.is_empty() {
            return Ok(rivals);
        }
        for Answer { server, statement } in
            exchange_all(servers, &Keys::load(&self.options.layout), own).await
        {
            let Some((theirs, proof)) = statement else { continue };
            if proof != Proof::None && self.is_later(records, &theirs).await {
                let is_known = proof == Proof::CurrentKey || Some(&server) == self.options.server.as_ref();
                return Err(self.supersede(&theirs, &server, is_known).await);
            }
            rivals.extend(own.and_then(|own| rivalry(own, &theirs, &server)));
        }
        Ok(rivals)
    }

    /// Whether a statement is of a later epoch than this server's datastore has.
    async fn is_later(&self, records: &Records, theirs: &Statement) -> bool {
        let Some(own) = self.held().map(|held| held.identity) else { return false };
        if theirs.identity.id != own.id
            || theirs.identity.epoch <= own.epoch
            || is_planted(Bug::IgnoresNewerEpoch)
        {
            return false;
        }
        let is_other_store = stores_differ(records.store().vitals().cluster_id, theirs.store);
        if self.options.datastore.is_none() && !self.options.is_remote {
            return is_other_store;
        }
        // A server that shares the datastore may have raised the epoch.
        match timeout(REQUEST_TIMEOUT, Found::read(records)).await {
            Ok(Ok(found)) => found.epoch() < theirs.identity.epoch,
            _ => is_other_store,
        }
    }

    /// Records that this server's epoch is over.
    pub(super) async fn supersede(&self, theirs: &Statement, server: &ServerUrl, is_known: bool) -> Error {
        let (epoch, is_external) = (theirs.identity.epoch, theirs.is_external);
        let successor = Successor { epoch, url: server.to_string(), is_external, is_known };
        let mut own = 0;
        if let Some(mut held) = self.held() {
            (own, held.successor) = (held.identity.epoch, Some(successor.clone()));
            self.save(held).await;
        }
        self.reported.send_replace(Some(theirs.clone()));
        Error::Superseded { own, successor }
    }
}

/// Describes a server that takes writes beside this one. Its statement may be forged, so only numbers are quoted.
fn rivalry(own: &Statement, theirs: &Statement, server: &ServerUrl) -> Option<String> {
    let (epoch, own_epoch) = (theirs.identity.epoch, own.identity.epoch);
    if theirs.identity.id != own.identity.id {
        return (own.vip.is_some() && own.vip == theirs.vip).then(|| {
            format!("{server} serves another cluster with the same --control-plane-vip: stop one, or change its address")
        });
    }
    (epoch < own_epoch || stores_differ(own.store, theirs.store)).then(|| {
        format!(
            "{server} serves epoch {epoch} of this cluster from another datastore, and this server epoch {own_epoch}: \
             stop the servers of the lower epoch, and join them to the others"
        )
    })
}
