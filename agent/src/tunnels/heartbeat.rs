//! Reports a server's readiness to the balancer: what it announces through the tunnel, and whether it answers pings.

use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use skiff_tunnel::{Announcement, Tunnel};
use tokio::time::{Instant, sleep, timeout};

use crate::address::ServerAddress;
use crate::balancer::{BalancerHandle, Readiness};

/// Interval between pings of a server that is in use, or is about to be.
const INTERVAL: Duration = Duration::from_secs(1);
/// The same for the others; it takes the place of the tunnel's keepalive.
const STANDBY_INTERVAL: Duration = Duration::from_secs(14);
/// A server that takes longer to respond is unresponsive until it does. Its tunnel stays open.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The heartbeat of one server.
pub(super) struct Heartbeat<'a> {
    pub(super) server: &'a ServerAddress,
    pub(super) balancer: Option<&'a BalancerHandle>,
}

impl Heartbeat<'_> {
    /// Runs while polled.
    pub(super) async fn run(&self, tunnel: &Tunnel) -> Infallible {
        let Some(balancer) = self.balancer else { return std::future::pending().await };
        let mut announcements = tunnel.announcements();
        let mut servers_revision = 0;
        let mut report = |announced: Announcement| {
            let readiness = if announced.ready { Readiness::Ready } else { Readiness::NotReady };
            balancer.set_readiness(self.server, readiness);
            if servers_revision != announced.servers_revision {
                servers_revision = announced.servers_revision;
                balancer.set_servers_revision(servers_revision);
            }
        };
        let mut sent = Instant::now();
        loop {
            report(*announcements.borrow_and_update());
            if balancer.needs_heartbeat(self.server) || sent.elapsed() >= STANDBY_INTERVAL {
                sent = Instant::now();
                self.wait_for(tunnel.ping()).await;
                report(*announcements.borrow_and_update());
                balancer.heartbeat_answered(self.server, sent);
            }
            // The tunnel holds the sender.
            tokio::select! {
                _ = announcements.changed() => {}
                () = sleep(INTERVAL) => {}
            }
        }
    }

    /// Waits for a response of the server, and reports it as unresponsive if that is overdue.
    pub(super) async fn wait_for<T>(&self, response: impl Future<Output = T>) -> T {
        let mut response = pin!(response);
        if let Ok(response) = timeout(TIMEOUT, &mut response).await {
            return response;
        }
        if let Some(balancer) = self.balancer {
            balancer.set_readiness(self.server, Readiness::Unresponsive);
        }
        response.await
    }
}
