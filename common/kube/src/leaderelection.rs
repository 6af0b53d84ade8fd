//! Leader election by a Lease. Losing it ends the work, not the process.
//!
//! Other servers' clocks are not trusted: a lease has expired when this server has seen no renewal for its
//! duration.
//!
//! Upstream: `client-go/tools/leaderelection`.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use crate::meta::{MicroTime, ObjectMeta};
use crate::{Api, Client, Error, Lister, Loopback, ObjectKey, jiff};

const LEASE_DURATION_SECONDS: i32 = 15;
/// The longest duration that is taken from another holder's lease.
const MAX_LEASE_DURATION_SECONDS: i32 = 3600;
/// The leader stops when it could not renew for so long, which is before others take over.
const RENEW_DEADLINE: Duration = Duration::from_secs(10);
/// Upstream's, which leaves most of the deadline for a failover of the datastore.
const RETRY_PERIOD: Duration = Duration::from_secs(2);
const ERROR_DELAY: Duration = Duration::from_secs(1);
const NAMESPACE: &str = "kube-system";

/// A candidate for a Lease in `kube-system`.
pub struct LeaderElector {
    api: Api<Lease>,
    leases: Lister<Lease>,
    key: ObjectKey,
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
    /// For the Lease of this name; `identity` differs on each server.
    pub fn new(client: &Arc<dyn Loopback>, name: &str, identity: &str) -> Result<LeaderElector, Error> {
        Ok(LeaderElector {
            api: Api::namespaced(&(client.clone() as Arc<dyn Client>), NAMESPACE),
            leases: Lister::new(client)?,
            key: ObjectKey::new(NAMESPACE, name),
            identity: identity.to_owned(),
        })
    }

    /// Runs `work` whenever this candidate leads. At `stop` it releases the lease, so that another leads at once.
    pub async fn run<F: Future<Output = ()> + Send>(
        &self,
        mut stop: watch::Receiver<bool>,
        work: impl Fn() -> F + Send + Sync,
    ) {
        loop {
            tokio::select! {
                () = stopped(&mut stop) => return,
                () = self.acquire() => {}
            }
            tracing::info!(lease = self.key.name, "successfully acquired lease");
            tokio::select! {
                () = stopped(&mut stop) => return self.release().await,
                () = work() => return self.release().await,
                () = self.renew_until_lost() => {}
            }
            tracing::warn!(lease = self.key.name, "leader election lost");
        }
    }

    async fn acquire(&self) {
        let mut observed = None;
        while let Err(error) = self.try_acquire(&mut observed).await {
            tracing::warn!(lease = self.key.name, %error, "failed to acquire lease; retrying");
            sleep(ERROR_DELAY).await;
        }
    }

    async fn try_acquire(&self, observed: &mut Option<Observed>) -> Result<(), Error> {
        let mut events = self.leases.events_after(self.leases.snapshot().await?.1);
        loop {
            let lease = self.api.get_optional(&self.key.name).await?;
            let spec = lease.as_ref().and_then(|lease| lease.spec.clone());
            observed.take_if(|observed| observed.spec != spec);
            let Observed { spec, since } =
                observed.get_or_insert_with(|| Observed { spec, since: Instant::now() });
            let seconds =
                spec.as_ref().and_then(|spec| spec.lease_duration_seconds).filter(|seconds| *seconds >= 0);
            let seconds = seconds.unwrap_or(LEASE_DURATION_SECONDS).min(MAX_LEASE_DURATION_SECONDS);
            let expiry = *since + Duration::from_secs(seconds.unsigned_abs().into());
            if ["", &self.identity].contains(&holder(spec.as_ref())) || expiry <= Instant::now() {
                match self.take(lease).await {
                    Err(error) if error.is_conflict() || error.is_already_exists() => continue,
                    result => return result,
                }
            }
            let written = async {
                while let Some(batch) = events.next().await {
                    if batch?.iter().any(|event| event.keys().contains(&self.key)) {
                        break;
                    }
                }
                Ok::<(), Error>(())
            };
            tokio::select! {
                written = written => written?,
                () = sleep_until(expiry) => {}
            }
        }
    }

    /// Takes the lease, if it is still as it was read.
    async fn take(&self, lease: Option<Lease>) -> Result<(), Error> {
        let now = MicroTime(jiff::Timestamp::now());
        let spec = |transitions| LeaseSpec {
            holder_identity: Some(self.identity.clone()),
            lease_duration_seconds: Some(LEASE_DURATION_SECONDS),
            acquire_time: Some(now.clone()),
            renew_time: Some(now.clone()),
            lease_transitions: Some(transitions),
            ..LeaseSpec::default()
        };
        let Some(mut lease) = lease else {
            let metadata = ObjectMeta { name: Some(self.key.name.clone()), ..ObjectMeta::default() };
            return self.api.create(&Lease { metadata, spec: Some(spec(0)) }).await.map(drop);
        };
        let changes_hands = holder(lease.spec.as_ref()) != self.identity;
        let transitions = lease.spec.and_then(|spec| spec.lease_transitions).unwrap_or(0);
        lease.spec = Some(spec(transitions.saturating_add(changes_hands.into())));
        self.api.update(&lease).await.map(drop)
    }

    async fn renew_until_lost(&self) {
        let mut renewed = Instant::now();
        while renewed.elapsed() < RENEW_DEADLINE {
            sleep(RETRY_PERIOD.min(RENEW_DEADLINE.saturating_sub(renewed.elapsed()))).await;
            let began = Instant::now();
            let renewal =
                self.update_if_held(|spec| spec.renew_time = Some(MicroTime(jiff::Timestamp::now())));
            match timeout_at(renewed + RENEW_DEADLINE, renewal).await {
                Ok(Ok(true)) => renewed = began,
                Ok(Ok(false)) | Err(_) => return,
                Ok(Err(error)) => {
                    tracing::warn!(lease = self.key.name, %error, "failed to renew lease");
                    sleep(ERROR_DELAY).await;
                }
            }
        }
    }

    async fn release(&self) {
        let release = self.update_if_held(|spec| {
            (spec.holder_identity, spec.lease_duration_seconds) = (Some(String::new()), Some(1));
        });
        if !matches!(timeout(ERROR_DELAY, release).await, Ok(Ok(_))) {
            tracing::debug!(lease = self.key.name, "failed to release lease; it will expire");
        }
    }

    /// Returns whether this candidate held the lease. The caller bounds the retries on conflict by a timeout.
    async fn update_if_held(&self, change: impl Fn(&mut LeaseSpec)) -> Result<bool, Error> {
        loop {
            let lease = self.api.get_optional(&self.key.name).await?;
            let Some(mut lease) = lease.filter(|lease| holder(lease.spec.as_ref()) == self.identity) else {
                return Ok(false);
            };
            change(lease.spec.get_or_insert_default());
            match self.api.update(&lease).await {
                Err(error) if error.is_conflict() => {}
                result => return result.map(|_| true),
            }
        }
    }
}

/// Waits for the signal to stop; a dropped sender is one too.
async fn stopped(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}
