//! `--control-plane-vip`: one address for the API, which one ready server holds. K3s has no counterpart; Talos has its
//! shared IP, and k0s its control plane load balancing.
//!
//! * `election`: who may hold it, and until when.
//! * `campaign`: the election's requests to the datastore.
//! * `tickets`: the lease while the datastore is full.
//! * `holder`: the address on this host, by [`skiff_network::vip`].
//!
//! Not implemented: BGP, and the floating addresses of clouds, which need a router's or a provider's credentials.

mod campaign;
mod election;
mod holder;
#[cfg(test)]
mod simulation;
mod tickets;

use std::fmt::Display;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use skiff_health::{Area, Check};
use skiff_net::serve::Stop;
use skiff_network::vip::VirtualAddress;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use self::election::Election;
use crate::records::Records;

/// How long a stopping server tries to release its lease, which otherwise expires.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// Campaigns for the address as the server `node`, and holds it while elected. After `stop`, hands it over.
pub async fn run(
    address: VirtualAddress,
    node: String,
    records: Records,
    serving: watch::Receiver<bool>,
    stop: Stop,
) {
    let shared = Shared {
        address,
        election: Mutex::new(Election::new(node, rand::random(), Instant::now())),
        lease_changed: Notify::new(),
        candidacy_changed: Notify::new(),
        stopping: AtomicBool::new(false),
    };
    let holding = async {
        holder::run(&shared, serving, stop).await;
        shared.stopping.store(true, Ordering::Relaxed);
        shared.candidacy_changed.notify_one();
        tokio::time::sleep(RELEASE_TIMEOUT).await;
    };
    tokio::select! {
        () = holding => {}
        () = campaign::run(&shared, records) => {}
    }
}

/// What the campaign and the holder share.
struct Shared {
    address: VirtualAddress,
    election: Mutex<Election>,
    /// Wakes the holder.
    lease_changed: Notify,
    /// Wakes the campaign.
    candidacy_changed: Notify,
    stopping: AtomicBool,
}

impl Shared {
    fn held_until(&self) -> Option<Instant> {
        self.election.lock().held_until(Instant::now())
    }

    fn set_candidate(&self, is_candidate: bool) {
        if self.election.lock().set_candidate(is_candidate) {
            self.candidacy_changed.notify_one();
        }
    }
}

/// Why this server cannot hold the address: logged once, and shown by `skiff status` while it lasts.
struct Fault {
    ip: IpAddr,
    check: Check,
    logged: Option<String>,
}

impl Fault {
    fn new(ip: IpAddr) -> Fault {
        Fault { ip, check: Check::new(Area::Server), logged: None }
    }

    fn report(&mut self, cause: &dyn Display) {
        let message = format!("cannot hold --control-plane-vip {}: {cause}", self.ip);
        if self.logged.as_ref() != Some(&message) {
            tracing::warn!("{message}");
            self.check.fail(message.clone());
            self.logged = Some(message);
        }
    }

    fn clear(&mut self) {
        self.check.pass();
        self.logged = None;
    }
}
