//! Revokes the master lease of a server that has stopped renewing it. Upstream waits for the lease to expire, but a new
//! Raft leader starts every TTL again, so a server that was the leader would stay an endpoint for half a minute.
//!
//! Renewals are inferred from the remaining TTL, so they take no revision. Silence counts only if the datastore has
//! been prompt with this server's own renewals and reads; on one that is slow for all, leases just expire.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::{try_join, try_join_all};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::server::ApiServer;
use crate::storage::MasterLease;

/// At least a second, so that the age of a lease that is not renewed grows from each sample to the next.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(1);
/// An own lease that is older, in seconds, shows that renewals stall: a database may answer reads but not commit.
const MAX_OWN_AGE: i64 = 2;
/// Samples that are further apart had an outage between them.
const MAX_GAP: Duration = Duration::from_secs(2);
/// How long a lease may go without a renewal.
const MAX_SILENCE: Duration = Duration::from_secs(7);
/// The time that a peer has to renew after an outage, such as an election.
const RECOVERY: Duration = Duration::from_secs(3);
/// After a longer outage peers have to reconnect, and get all of [`MAX_SILENCE`].
const LONG_OUTAGE: Duration = Duration::from_secs(15);

/// What the samples of one lease have shown.
struct Peer {
    age: i64,
    sampled: Instant,
    /// When it counts as failed, unless it renews.
    deadline: Instant,
}

impl Peer {
    fn new(age: i64, now: Instant) -> Peer {
        Peer { age, sampled: now, deadline: now + MAX_SILENCE }
    }

    /// Records a sample; returns whether the server has failed.
    fn has_failed(&mut self, age: i64, own_age: i64, now: Instant) -> bool {
        if own_age > MAX_OWN_AGE {
            return false;
        }
        let (gap, growth) = (now - self.sampled, age.saturating_sub(self.age));
        // Without a renewal the age follows the clock, or an election makes it negative.
        let is_renewed = age >= 0 && (growth <= 0 || growth as f64 > gap.as_secs_f64() + 1.0);
        if is_renewed || gap > LONG_OUTAGE {
            self.deadline = now + MAX_SILENCE;
        } else if gap > MAX_GAP {
            self.deadline = self.deadline.max(now + RECOVERY);
        }
        (self.age, self.sampled) = (age, now);
        now >= self.deadline
    }
}

/// Drops a revoked lease from `peers`; returns whether its address leaves the Service. It does not if the lease is
/// left from a server that was killed and runs again, or if servers share the address of a load balancer.
fn remove_lease(peers: &mut Vec<MasterLease>, revoked: MasterLease, own_address: SocketAddr) -> bool {
    peers.retain(|lease| lease.id != revoked.id);
    revoked.server != own_address && peers.iter().all(|lease| lease.server != revoked.server)
}

impl ApiServer {
    /// Runs until dropped. `leases` has those of the other servers.
    pub(super) async fn monitor_peers(
        &self,
        own_address: SocketAddr,
        mut leases: watch::Receiver<Vec<MasterLease>>,
    ) {
        let (storage, mut peers) = (&self.engine.storage, HashMap::<i64, Peer>::new());
        while leases.wait_for(|leases| !leases.is_empty()).await.is_ok() {
            let mut remaining = leases.borrow().clone();
            let mut monitored = remaining.clone();
            monitored.retain(|lease| lease.is_monitored);
            peers.retain(|id, _| monitored.iter().any(|lease| lease.id == *id));
            // Only a server that is an endpoint itself removes another.
            let Some(own) = self.held_lease() else {
                sleep(SAMPLE_INTERVAL).await;
                continue;
            };
            let ages: Vec<_> = monitored.iter().map(|lease| storage.master_lease_age(lease.id)).collect();
            let sample = try_join(storage.master_lease_age(own), try_join_all(ages));
            let Ok(sample) = timeout(SAMPLE_TIMEOUT, sample).await else { continue };
            let ((own_age, ages), now) = (sample.unwrap_or_default(), Instant::now());
            for (lease, age) in monitored.into_iter().zip(ages) {
                let MasterLease { id, server, .. } = lease;
                let (Some(age), Some(own_age)) = (age, own_age) else { continue };
                if peers.entry(id).or_insert_with(|| Peer::new(age, now)).has_failed(age, own_age, now) {
                    match storage.revoke_master_lease(id).await {
                        Ok(()) if remove_lease(&mut remaining, lease, own_address) => {
                            tracing::warn!(%server, "removed an unresponsive server from the kubernetes Service")
                        }
                        Ok(()) => tracing::debug!(%server, "revoked a stale master lease"),
                        Err(error) => tracing::debug!(%server, %error, "failed to revoke a master lease"),
                    }
                }
            }
            sleep(SAMPLE_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second at which a peer fails that had just renewed at 0, and whose lease has these ages from `first` on.
    fn failure(first: u64, ages: impl IntoIterator<Item = i64>) -> Option<u64> {
        let start = Instant::now();
        let mut peer = Peer::new(1, start);
        let mut samples = (first..).zip(ages);
        samples
            .find(|(second, age)| peer.has_failed(*age, 1, start + Duration::from_secs(*second)))
            .map(|found| found.0)
    }

    #[test]
    fn the_old_lease_of_a_restarted_server_is_not_a_removed_server() {
        let [own, peer] = [1_u8, 2].map(|host| SocketAddr::from(([192, 0, 2, host], 6443)));
        let [own_old, peer_old, peer_new] = [(1, own), (2, peer), (3, peer)]
            .map(|(id, server)| MasterLease { id, server, is_monitored: true });
        assert!(!remove_lease(&mut vec![own_old], own_old, own));
        let mut peers = vec![peer_old, peer_new];
        assert!(!remove_lease(&mut peers, peer_old, own));
        assert!(remove_lease(&mut peers, peer_new, own));
    }

    #[test]
    fn a_silent_peer_fails_even_if_an_election_extends_its_lease() {
        assert_eq!(failure(1, 2..15), Some(7));
        assert_eq!(failure(1, -4..15), Some(7));
        assert_eq!(failure(6, -4..15), Some(9));
    }

    #[test]
    fn a_peer_that_renews_slowly_or_soon_after_an_outage_stays() {
        assert_eq!(failure(1, (1..=6).cycle().take(60)), None);
        assert_eq!(failure(9, [-4, -3, -2, 1, 1, 1, 1, 1]), None);
        assert_eq!(failure(9, [10, 11, 12, 1, 1, 1, 1, 1]), None);
        assert_eq!(failure(60, [-4, -3, -2, -1, 0, 1, 1, 1, 1]), None);
    }

    #[test]
    fn no_peer_fails_while_the_database_commits_no_renewal() {
        let start = Instant::now();
        let mut peer = Peer::new(1, start);
        let ages = (2..13).map(|age| (age, age)).chain([(13, 1), (14, 1), (1, 1), (1, 1)]);
        for (second, (age, own_age)) in (1..).zip(ages) {
            assert!(!peer.has_failed(age, own_age, start + Duration::from_secs(second)), "{second}");
        }
    }

    #[test]
    fn a_server_that_is_slow_itself_fails_no_peer() {
        let start = Instant::now();
        let mut peer = Peer::new(1, start);
        assert!(!(1..5u32).any(|sample| peer.has_failed(
            1 + 3 * i64::from(sample),
            1,
            start + RECOVERY * sample
        )));
    }
}
