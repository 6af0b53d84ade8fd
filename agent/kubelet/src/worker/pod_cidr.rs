//! Replaces a sandbox whose address is in a podCIDR that the node had before it was registered again, and that may
//! now be another node's. Upstream has no counterpart: there, such a pod stays unreachable.

use std::net::IpAddr;

use ipnet::IpNet;
use skiff_kube::core::Pod;

use super::Worker;
use crate::spec::is_host_network;

/// The CNI configuration follows the Node after a moment, but a plugin with its own IPAM never does.
const MAX_REPLACEMENTS: u8 = 8;

impl Worker {
    /// Treats such a sandbox as one without an address.
    pub(super) fn check_pod_cidr(&mut self, pod: &Pod) {
        if is_host_network(pod) || self.stale_sandboxes == MAX_REPLACEMENTS {
            return;
        }
        let node = self.context.node.borrow().clone();
        let current = node.iter().filter_map(|node| node.spec.as_ref()?.pod_cidrs.as_ref()).flatten();
        let current: Vec<IpNet> = current.filter_map(|cidr| cidr.parse().ok()).collect();
        let mut addresses = self.view.ips.iter().filter_map(|ip| ip.parse().ok());
        if let Some(address) = addresses.find(|ip| is_stale(*ip, &self.context.former_pod_cidrs, &current))
            && let Some(sandbox) = self.view.sandboxes.first_mut().filter(|sandbox| sandbox.has_ip)
        {
            tracing::info!(pod = %self.handle.key, %address, "the pod's address is of a former podCIDR; replacing its sandbox");
            sandbox.has_ip = false;
            self.stale_sandboxes += 1;
        }
    }
}

fn is_stale(address: IpAddr, former: &[IpNet], current: &[IpNet]) -> bool {
    let is_in = |cidrs: &[IpNet]| cidrs.iter().any(|cidr| cidr.contains(&address));
    !current.is_empty() && is_in(former) && !is_in(current)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_address_of_a_replaced_pod_cidr_is_stale() {
        let [old, new] = ["10.42.1.0/24", "10.42.2.0/24"].map(|cidr| [cidr.parse::<IpNet>().unwrap()]);
        let address = "10.42.1.7".parse().unwrap();
        assert!(is_stale(address, &old, &new));
        assert!(!is_stale(address, &old, &old));
        assert!(!is_stale(address, &old, &[]), "the Node is not known yet");
        assert!(!is_stale("192.0.2.7".parse().unwrap(), &old, &new), "of another IPAM");
    }
}
