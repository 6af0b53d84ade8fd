//! Leader election by a Lease. Losing it ends the work, not the process.
//!
//! Other servers' clocks are not trusted: a lease has expired when this server has seen no renewal for its
//! duration.
//!
//! Upstream: `client-go/tools/leaderelection`.

mod config;
mod extension;
mod metrics;
mod term;

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use skiff_health::Candidate;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use self::config::MAX_LEASE_DURATION;
pub use self::config::{InvalidTiming, LeaderElectionConfig};
use self::extension::Extension;
pub use self::metrics::update_metrics;
pub use self::term::Term;
use crate::meta::{MicroTime, ObjectMeta};
use crate::{Api, Client, Error, Lister, Loopback, jiff};

/// The longest pause after a failed request.
const ERROR_DELAY: Duration = Duration::from_secs(1);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// A candidate for a Lease.
pub struct LeaderElector {
    client: Arc<dyn Loopback>,
    leases: Lister<Lease>,
    config: LeaderElectionConfig,
    identity: String,
}

/// The lease as it was last seen, and since when it has been so.
struct Observed {
    spec: Option<LeaseSpec>,
    since: Instant,
}

fn holder(spec: Option<&LeaseSpec>) -> &str {
    spec.and_then(|spec| spec.holder_identity.as_deref()).unwrap_or_default()
}

impl LeaderElector {
    /// For the Lease of this name in `kube-system`; `identity` differs on each server.
    pub fn new(client: &Arc<dyn Loopback>, name: &str, identity: &str) -> Result<LeaderElector, Error> {
        Ok(LeaderElector {
            client: client.clone(),
            leases: Lister::new(client)?,
            config: LeaderElectionConfig::new(name),
            identity: identity.to_owned(),
        })
    }

    /// Replaces the default settings, the Lease's name included.
    pub fn with_config(self, config: LeaderElectionConfig) -> Result<LeaderElector, InvalidTiming> {
        config.validate()?;
        Ok(LeaderElector { config, ..self })
    }

    /// Writes the Lease as another user.
    #[doc(hidden)]
    #[must_use]
    pub fn with_client(self, client: Arc<dyn Loopback>) -> LeaderElector {
        LeaderElector { client, ..self }
    }

    /// Runs `work` whenever this candidate leads. At `stop` it releases the lease, so that another leads at once.
    pub async fn run<F: Future<Output = ()> + Send>(
        &self,
        stop: watch::Receiver<bool>,
        work: impl Fn() -> F + Send + Sync,
    ) {
        self.run_with_term(stop, |_| work()).await;
    }

    /// As [`LeaderElector::run`], for work that spawns tasks: it must pass each through [`Term::guard`].
    pub async fn run_with_term<F: Future<Output = ()> + Send>(
        &self,
        mut stop: watch::Receiver<bool>,
        work: impl Fn(Term) -> F + Send + Sync,
    ) {
        if !self.config.leader_elect {
            tokio::select! {
                () = stopped(&mut stop) => return,
                () = work(Term::until(None)) => return,
            }
        }
        let candidate = Candidate::new("Lease", &self.config.lease.name);
        loop {
            let acquired = tokio::select! {
                biased;
                () = stopped(&mut stop) => return,
                acquired = self.acquire() => acquired,
            };
            tracing::info!(lease = self.config.lease.name, "successfully acquired lease");
            let _leading = candidate.lead();
            let term = Term::until(Some(acquired + self.config.renew_deadline));
            let is_lost = tokio::select! {
                () = stopped(&mut stop) => false,
                () = term.clone().guard(work(term.clone())) => false,
                () = self.renew_until_lost(&term, acquired) => true,
            };
            term.end();
            if !is_lost {
                return self.release().await;
            }
            tracing::warn!(lease = self.config.lease.name, "leader election lost");
        }
    }

    fn api(&self) -> Api<Lease> {
        Api::namespaced(&(self.client.clone() as Arc<dyn Client>), &self.config.lease.namespace)
    }

    /// Returns when the write began that acquired the lease: no other candidate has seen it earlier.
    async fn acquire(&self) -> Instant {
        let mut observed = Observed { spec: None, since: Instant::now() };
        loop {
            match self.try_acquire(&mut observed).await {
                Ok(acquired) => return acquired,
                Err(error) => {
                    tracing::warn!(lease = self.config.lease.name, %error, "failed to acquire lease; retrying")
                }
            }
            sleep(ERROR_DELAY.min(self.config.retry_period)).await;
        }
    }

    async fn try_acquire(&self, observed: &mut Observed) -> Result<Instant, Error> {
        let mut events = self.leases.events_after(self.leases.snapshot().await?.1);
        loop {
            let lease = self.api().get_optional(&self.config.lease.name).await?;
            let mut expiry = self.observe(observed, lease.as_ref());
            let began = Instant::now();
            if expiry <= began {
                match self.take(lease).await {
                    Err(error) if error.is_conflict() || error.is_already_exists() => continue,
                    result => return result.map(|()| began),
                }
            }
            if let Some((seconds, mut lease)) = lease.as_ref().and_then(extension::short_seconds).zip(lease) {
                extension::shorten(&mut lease, seconds);
                match self.api().update(&lease).await {
                    Err(error) if !error.is_conflict() => return Err(error),
                    _ => continue,
                }
            }
            // Renewals are taken from the watch: a read would wait for the datastore's own failover, and the lease
            // duration would only start after that.
            while let Ok(batch) = timeout_at(expiry, events.next()).await {
                for event in batch.ok_or(Error::NotSynced)?? {
                    if event.keys().contains(&self.config.lease) {
                        let lease = event.new.map(|lease| lease.decode()).transpose()?;
                        expiry = self.observe(observed, lease.as_ref());
                        if lease.as_ref().and_then(extension::short_seconds).is_some() {
                            // Only ends this wait: the lease is read again, and shortened.
                            expiry = Instant::now();
                        }
                    }
                }
            }
        }
    }

    /// Records the state of the lease; returns from when this candidate may take it.
    fn observe(&self, observed: &mut Observed, lease: Option<&Lease>) -> Instant {
        // The holder of a deleted lease works on until its next renewal, so a deletion frees nothing.
        if let Some(lease) = lease.filter(|lease| lease.spec != observed.spec) {
            *observed = Observed { spec: lease.spec.clone(), since: Instant::now() };
        }
        let spec = observed.spec.as_ref();
        if ["", &self.identity].contains(&holder(spec)) {
            return observed.since;
        }
        let seconds = spec.and_then(|spec| u64::try_from(spec.lease_duration_seconds?).ok());
        observed.since
            + seconds.map_or(self.config.lease_duration, Duration::from_secs).min(MAX_LEASE_DURATION)
    }

    /// Takes the lease, if it is still as it was read.
    async fn take(&self, lease: Option<Lease>) -> Result<(), Error> {
        let now = MicroTime(jiff::Timestamp::now());
        let spec = |transitions| LeaseSpec {
            holder_identity: Some(self.identity.clone()),
            lease_duration_seconds: Some(self.config.lease_seconds()),
            acquire_time: Some(now.clone()),
            renew_time: Some(now.clone()),
            lease_transitions: Some(transitions),
            ..LeaseSpec::default()
        };
        let Some(mut lease) = lease else {
            let metadata = ObjectMeta { name: Some(self.config.lease.name.clone()), ..ObjectMeta::default() };
            return self.api().create(&Lease { metadata, spec: Some(spec(0)) }).await.map(drop);
        };
        extension::shorten(&mut lease, self.config.lease_seconds());
        let changes_hands = holder(lease.spec.as_ref()) != self.identity;
        let transitions = lease.spec.and_then(|spec| spec.lease_transitions).unwrap_or(0);
        lease.spec = Some(spec(transitions.saturating_add(changes_hands.into())));
        self.api().update(&lease).await.map(drop)
    }

    async fn renew_until_lost(&self, term: &Term, mut renewed: Instant) {
        let LeaderElectionConfig { renew_deadline, retry_period, .. } = self.config;
        let (mut next, mut extension) = (renewed + retry_period, Extension::default());
        loop {
            let extension = &mut extension;
            let renewal = async move {
                sleep_until(next).await;
                (Instant::now(), self.renew(extension).await)
            };
            match timeout_at(renewed + renew_deadline, renewal).await {
                Ok((began, Ok(true))) if term.extend(began + renew_deadline) => {
                    (renewed, next) = (began, began + retry_period);
                }
                Ok((_, Err(error))) => {
                    tracing::warn!(lease = self.config.lease.name, %error, "failed to renew lease");
                    next = Instant::now() + ERROR_DELAY.min(retry_period);
                }
                Ok((_, Ok(_))) | Err(_) => return,
            }
        }
    }

    /// Returns whether this candidate held the lease. The caller bounds the retries on conflict by a timeout.
    async fn renew(&self, extension: &mut Extension) -> Result<bool, Error> {
        while let Some(mut lease) = self.get_if_held().await? {
            let may_extend = self.config.has_default_timing() && self.client.is_only_server();
            if extension.prepare(&mut lease, self.config.lease_seconds(), may_extend) {
                let began = Instant::now();
                lease.spec.get_or_insert_default().renew_time = Some(MicroTime(jiff::Timestamp::now()));
                match self.api().update(&lease).await {
                    Err(error) if error.is_conflict() => continue,
                    result => extension.stored(result?, began),
                }
            }
            return Ok(true);
        }
        Ok(false)
    }

    async fn release(&self) {
        let release = async {
            while let Some(mut lease) = self.get_if_held().await? {
                extension::shorten(&mut lease, 1);
                lease.spec.get_or_insert_default().holder_identity = Some(String::new());
                match self.api().update(&lease).await {
                    Err(error) if error.is_conflict() => {}
                    result => return result.map(drop),
                }
            }
            Ok(())
        };
        if !matches!(timeout(RELEASE_TIMEOUT, release).await, Ok(Ok(()))) {
            tracing::debug!(lease = self.config.lease.name, "failed to release lease; it will expire");
        }
    }

    /// A linearizable read.
    async fn get_if_held(&self) -> Result<Option<Lease>, Error> {
        let lease = self.api().get_optional(&self.config.lease.name).await?;
        Ok(lease.filter(|lease| holder(lease.spec.as_ref()) == self.identity))
    }
}

/// Waits for the signal to stop; a dropped sender is one too.
async fn stopped(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}
