//! Notices when a detected node IP is replaced, as by DHCP. K3s keeps the old one until it is restarted.

use std::net::IpAddr;
use std::time::Duration;

use super::{of_interface, of_other_family, own_address, own_ipv6_address};
use crate::fallback_address;
use crate::join::ServerUrl;

/// A new address must be found twice in a row.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Follows the node IPs of a process that has no `--node-ip`.
#[derive(Clone, Debug)]
pub struct AddressMonitor {
    server: Option<ServerUrl>,
    interface: Option<String>,
    /// The first address of the process. A node that has failed over to another uplink returns to it.
    first: Option<IpAddr>,
}

impl AddressMonitor {
    /// For a node with this `--server` and `--flannel-iface`.
    #[must_use]
    pub fn new(server: Option<ServerUrl>, interface: Option<String>) -> AddressMonitor {
        AddressMonitor { server, interface, first: None }
    }

    /// Returns once the host has lost one of `current` and has another in its place. A mere change of routes, as by
    /// a VPN, does not count, unless `current` is a fallback for lack of a route.
    pub async fn changed(&mut self, current: &[IpAddr], mut is_fallback: bool) {
        self.first = self.first.or(current.first().copied().filter(|_| !is_fallback));
        let mut candidate = None;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let (monitor, old) = (self.clone(), current.to_vec());
            let found =
                tokio::task::spawn_blocking(move || monitor.detect(&old, is_fallback)).await.ok().flatten();
            match &found {
                Some(new) if new == current => is_fallback = false,
                Some(new) if found == candidate => {
                    return tracing::warn!(from = ?current, to = ?new, "the node's address has changed; restarting with it");
                }
                _ => {}
            }
            candidate = found;
        }
    }

    /// What a start would detect for the families of `current`, if there is a reason to leave those. Blocks.
    fn detect(&self, current: &[IpAddr], is_fallback: bool) -> Option<Vec<IpAddr>> {
        let own: Vec<IpAddr> = if_addrs::get_if_addrs().ok()?.iter().map(if_addrs::Interface::ip).collect();
        let primary = *current.first()?;
        let is_lost = current.iter().any(|address| !own.contains(address));
        let former = self.first.filter(|first| *first != primary && own.contains(first));
        if !is_lost && !is_fallback && former.is_none() {
            return None;
        }
        let unrouted = || match primary {
            IpAddr::V6(_) => own_ipv6_address(),
            IpAddr::V4(_) if is_fallback && (is_lost || primary.is_loopback()) => {
                Some(fallback_address::choose()).filter(|address| !address.is_loopback())
            }
            IpAddr::V4(_) => None,
        };
        let found = match &self.interface {
            Some(interface) => *of_interface(interface).ok()?.first()?,
            None => own_address(self.server.as_ref()).ok().or_else(unrouted)?,
        };
        let in_family = |old: &IpAddr| {
            if old.is_ipv4() == found.is_ipv4() { Some(found) } else { of_other_family(found) }
        };
        // The other family may come later; the primary one is enough only where that is what has changed.
        let new: Vec<IpAddr> = current.iter().map_while(in_family).collect();
        let is_complete = *new.first()? != primary || new.len() == current.len();
        (is_complete && (is_lost || is_fallback || new.first() == former.as_ref())).then_some(new)
    }
}
