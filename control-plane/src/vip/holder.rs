//! Keeps the address on this host while the server has the lease, and decides whether it is a candidate. It never
//! waits for the datastore.

use std::sync::LazyLock;
use std::time::Duration;

use prometheus::IntGauge;
use skiff_health::{Candidate, Leading};
use skiff_net::serve::Stop;
use skiff_network::vip::{EXPIRY_DELAY, Error, Interface, MAX_LIFETIME, VirtualAddress};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::election::{MIN_DURATION, TAKEOVER_MARGIN};
use super::{Fault, Shared};

const REFRESH_INTERVAL: Duration = Duration::from_millis(500);
/// Lifetimes are whole seconds. With this much added, one of the refreshes reaches the end of the lease.
const ROUNDING: Duration = Duration::from_millis(600);
/// A new holder announces with each refresh for this long, in case a frame is lost, and then at this interval.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(5);
/// A server resigns once it has not been ready for this long. During a Raft election none is, and one that cannot
/// commit loses its lease sooner.
const UNREADY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a server stays out of the election after its kernel refused the address.
const BACKOFF: Duration = Duration::from_secs(10);
/// The time for requests in flight when the server stops.
const DRAIN: Duration = Duration::from_millis(200);

// The kernel removes the address before another server adds it, also after the lease was shortened.
const _: () = assert!(ROUNDING.as_millis() + EXPIRY_DELAY.as_millis() < TAKEOVER_MARGIN.as_millis());
const _: () = assert!(MAX_LIFETIME.as_millis() <= MIN_DURATION.as_millis());

static HELD: LazyLock<IntGauge> = LazyLock::new(|| {
    let help = "Whether this server holds the control plane's virtual address.";
    skiff_metrics::register(IntGauge::new("skiff_control_plane_vip_held", help))
});

struct Holder<'a> {
    shared: &'a Shared,
    candidate: Candidate,
    held: Option<Held>,
    fault: Fault,
    retry_at: Instant,
}

struct Held {
    interface: Interface,
    since: Instant,
    announced: Instant,
    _leading: Leading,
}

/// Returns after `stop`, once the address is removed and the server has resigned.
pub(super) async fn run(shared: &Shared, serving: watch::Receiver<bool>, mut stop: Stop) {
    let (ip, mut ready_at) = (shared.address.ip(), Instant::now());
    let candidate = Candidate::new("virtual address", ip);
    let mut holder = Holder { shared, candidate, held: None, fault: Fault::new(ip), retry_at: ready_at };
    HELD.set(0);
    loop {
        if *serving.borrow() {
            ready_at = Instant::now();
        }
        if ready_at.elapsed() > UNREADY_TIMEOUT {
            holder.resign("this server is not ready").await;
        } else if Instant::now() >= holder.retry_at {
            match holder.reconcile().await {
                Ok(()) => holder.fault.clear(),
                Err(error) => {
                    holder.fault.report(&error);
                    holder.resign("this host cannot hold it").await;
                }
            }
        }
        let next = Instant::now() + REFRESH_INTERVAL;
        tokio::select! {
            biased;
            () = stop.wait() => break,
            () = shared.lease_changed.notified() => {}
            () = tokio::time::sleep_until(shared.held_until().map_or(next, |until| until.min(next))) => {}
        }
    }
    if holder.held.is_some() {
        sleep(DRAIN).await;
    }
    holder.resign("this server is stopping").await;
}

impl Holder<'_> {
    async fn reconcile(&mut self) -> Result<(), Error> {
        let interface = self.on_host(VirtualAddress::interface).await?;
        self.shared.set_candidate(true);
        if self.held.as_ref().is_some_and(|held| held.interface != interface) {
            self.remove("its interface changed").await;
        }
        if let Some(until) = self.shared.held_until() {
            self.refresh(interface, until).await.inspect_err(|_| self.retry_at = Instant::now() + BACKOFF)?;
        }
        // Asked again, since the process may have been paused.
        match self.shared.held_until() {
            Some(_) => self.announce().await,
            None => self.remove("its lease was not renewed in the datastore").await,
        }
        Ok(())
    }

    async fn refresh(&mut self, interface: Interface, until: Instant) -> Result<(), Error> {
        let (target, end) = (interface.clone(), until + ROUNDING);
        let added = self.on_host(move |address| address.refresh(&target, end - Instant::now())).await?;
        if added && self.held.is_none() {
            let (address, now) = (self.shared.address.ip(), Instant::now());
            tracing::info!(%address, interface = interface.name, "acquired the virtual address");
            self.held = Some(Held { interface, since: now, announced: now, _leading: self.candidate.lead() });
            HELD.set(1);
        }
        Ok(())
    }

    async fn announce(&mut self) {
        let Some(held) = &mut self.held else { return };
        if held.since.elapsed() < ANNOUNCE_INTERVAL || held.announced.elapsed() >= ANNOUNCE_INTERVAL {
            held.announced = Instant::now();
            let interface = held.interface.clone();
            // The kernel still answers neighbours that ask.
            if let Err(error) = self.on_host(move |address| address.announce(&interface)).await {
                tracing::warn!(%error, "neighbours may be slow to find the virtual address");
            }
        }
    }

    async fn remove(&mut self, reason: &str) {
        let Some(_held) = self.held.take() else { return };
        if let Err(error) = self.on_host(VirtualAddress::remove).await {
            tracing::warn!(%error, "waiting for the virtual address to expire");
            sleep(MAX_LIFETIME + EXPIRY_DELAY).await;
        }
        HELD.set(0);
        tracing::info!(address = %self.shared.address.ip(), reason, "released the virtual address");
    }

    async fn resign(&mut self, reason: &str) {
        self.remove(reason).await;
        self.shared.set_candidate(false);
    }

    /// Netlink requests wait for a lock that the setup of pods takes too.
    async fn on_host<T: Send + 'static>(
        &self,
        work: impl FnOnce(&VirtualAddress) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let address = self.shared.address.clone();
        let done = tokio::task::spawn_blocking(move || work(&address)).await;
        done.map_err(|error| Error::Io("run a blocking task", error.into()))?
    }
}
