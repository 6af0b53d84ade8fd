//! One of several servers does the work: the one that holds a lease. A lost lease ends the work,
//! and not the process.
//!
//! Clocks of other servers are not believed: a lease has ended when it was not renewed for its
//! duration, by this server's own clock.

use std::time::Duration;

use serde_json::{Value, json};
use skiff_apiserver::Client;
use skiff_apiserver::cache::Follower;
use skiff_apiserver::error::{Error, Result};
use skiff_apiserver::object;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::key::Key;
use crate::lister::Lister;

/// How long a lease lasts without being renewed.
const DURATION: Duration = Duration::from_secs(15);
/// Its holder stops when it could not renew it for so long: before others begin.
const DEADLINE: Duration = Duration::from_secs(10);
/// Pause between two renewals: upstream's, which leaves most of the deadline for a failover of the store.
const RENEW: Duration = Duration::from_secs(2);
/// Pause after a fault.
const PAUSE: Duration = Duration::from_secs(1);
const NAMESPACE: &str = "kube-system";

/// Takes part in an election.
pub(crate) struct Candidate {
    client: Client,
    leases: Lister,
    key: Key,
    identity: String,
}

/// Who holds a lease, as it was seen last, and since when nothing has changed.
struct Seen {
    /// None where there was no lease.
    spec: Option<Value>,
    since: Instant,
}

impl Candidate {
    /// For a lease of this name; `identity` is different on each server.
    pub(crate) fn new(client: &Client, name: &str, identity: &str) -> Result<Candidate> {
        let leases = Lister::new(client, "coordination.k8s.io", "leases")?;
        let key = Key::new(NAMESPACE, name);
        Ok(Candidate { client: client.clone(), leases, key, identity: identity.to_owned() })
    }

    /// Does the work whenever this server leads, until it is to stop. Then others may lead at
    /// once.
    pub(crate) async fn run<F: Future<Output = ()> + Send>(
        &self,
        mut stop: watch::Receiver<bool>,
        work: impl Fn() -> F + Send + Sync,
    ) {
        loop {
            tokio::select! {
                () = stopped(&mut stop) => return,
                () = self.acquire() => {}
            }
            tracing::info!(lease = self.key.name, "this server leads now");
            tokio::select! {
                () = stopped(&mut stop) => return self.release().await,
                () = work() => return self.release().await,
                () = self.keep() => {}
            }
            tracing::warn!(lease = self.key.name, "this server does not lead any more");
        }
    }

    async fn acquire(&self) {
        let mut seen = None;
        while let Err(error) = self.try_acquire(&mut seen).await {
            tracing::warn!(lease = self.key.name, %error, "cannot take part in the election yet");
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn try_acquire(&self, seen: &mut Option<Seen>) -> Result<()> {
        let (_, revision) = self.leases.cache.objects("").await?;
        let mut changes = self.leases.cache.follow(revision);
        loop {
            let held = match self.client.get(&self.leases.target(&self.key)).await {
                Ok(lease) => Some(lease["spec"].clone()),
                Err(error) if error.code() == 404 => None,
                Err(error) => return Err(error),
            };
            if seen.as_ref().is_none_or(|seen| seen.spec != held) {
                *seen = Some(Seen { spec: held.clone(), since: Instant::now() });
            }
            let since = seen.as_ref().map_or_else(Instant::now, |seen| seen.since);
            let end = since + duration(held.as_ref());
            let holder = held.as_ref().map_or("", |spec| object::text(spec, "holderIdentity"));
            if holder.is_empty() || holder == self.identity || end <= Instant::now() {
                match self.take(held).await {
                    // Somebody else was faster.
                    Err(error) if error.code() == 409 => continue,
                    done => return done,
                }
            }
            tokio::select! {
                changed = self.changed(&mut changes) => changed?,
                () = tokio::time::sleep_until(end) => {}
            }
        }
    }

    /// Waits until somebody writes the lease.
    async fn changed(&self, changes: &mut Follower) -> Result<()> {
        loop {
            let followed = changes.next().await?;
            let mut sides = followed.changes.iter().flat_map(|change| crate::controller::sides(change));
            if sides.any(|object| Key::of(object) == self.key) {
                return Ok(());
            }
        }
    }

    /// Takes a lease that is as it was seen.
    async fn take(&self, seen: Option<Value>) -> Result<()> {
        let now = micros();
        let mut spec = json!({
            "holderIdentity": self.identity,
            "leaseDurationSeconds": DURATION.as_secs(),
            "acquireTime": now,
            "renewTime": now,
            "leaseTransitions": 0,
        });
        let Some(seen) = seen else {
            let lease = json!({ "metadata": { "name": self.key.name }, "spec": spec });
            return self.client.create(&self.leases.resource, NAMESPACE, lease).await.map(drop);
        };
        let taken = object::text(&seen, "holderIdentity") != self.identity;
        let transitions = seen["leaseTransitions"].as_i64().unwrap_or(0);
        spec["leaseTransitions"] = (transitions + i64::from(taken)).into();
        self.write(seen, spec).await
    }

    async fn write(&self, seen: Value, spec: Value) -> Result<()> {
        let resource = self.leases.resource.clone();
        let name = self.key.name.clone();
        let change = move |lease: &mut Value| {
            if lease["spec"] != seen {
                return Err(Error::modified(&resource, &name));
            }
            lease["spec"] = spec.clone();
            Ok(())
        };
        self.client.edit(&self.leases.target(&self.key), change).await.map(drop)
    }

    /// Renews the lease; ends when it is lost.
    async fn keep(&self) {
        let mut renewed = Instant::now();
        loop {
            tokio::time::sleep(RENEW.min(DEADLINE.saturating_sub(renewed.elapsed()))).await;
            let begun = Instant::now();
            match tokio::time::timeout_at(renewed + DEADLINE, self.renew()).await {
                Ok(Ok(true)) => renewed = begun,
                Ok(Ok(false)) => return,
                Ok(Err(error)) => {
                    tracing::warn!(lease = self.key.name, %error, "cannot renew the lease");
                    tokio::time::sleep(PAUSE).await;
                }
                Err(_) => {}
            }
            if renewed.elapsed() >= DEADLINE {
                return;
            }
        }
    }

    /// Answers whether it is still this server's.
    async fn renew(&self) -> Result<bool> {
        let (identity, now) = (self.identity.clone(), micros());
        let change = move |lease: &mut Value| {
            if object::text(lease, "spec.holderIdentity") == identity {
                lease["spec"]["renewTime"] = now.clone().into();
            }
            Ok(())
        };
        match self.client.edit(&self.leases.target(&self.key), change).await {
            Ok(lease) => Ok(object::text(&lease, "spec.holderIdentity") == self.identity),
            Err(error) if error.code() == 404 => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Lets others begin at once.
    async fn release(&self) {
        let identity = self.identity.clone();
        let change = move |lease: &mut Value| {
            if object::text(lease, "spec.holderIdentity") == identity {
                lease["spec"]["holderIdentity"] = "".into();
                lease["spec"]["leaseDurationSeconds"] = 1.into();
            }
            Ok(())
        };
        let target = self.leases.target(&self.key);
        match tokio::time::timeout(PAUSE, self.client.edit(&target, change)).await {
            Ok(Ok(_)) => {}
            _ => tracing::debug!(lease = self.key.name, "the lease was not given back; it ends by itself"),
        }
    }
}

/// Waits until it is time to stop.
async fn stopped(stop: &mut watch::Receiver<bool>) {
    // Whoever could say so and is gone wants no more work either.
    let _ = stop.wait_for(|stop| *stop).await;
}

fn duration(spec: Option<&Value>) -> Duration {
    let seconds = spec.and_then(|spec| spec["leaseDurationSeconds"].as_u64());
    seconds.map_or(DURATION, |seconds| Duration::from_secs(seconds.min(3600)))
}

/// Now, as leases hold it.
fn micros() -> String {
    chrono::Utc::now().to_rfc3339_opts(chrono::SecondsFormat::Micros, true)
}
