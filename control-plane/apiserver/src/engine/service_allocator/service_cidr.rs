//! The Service CIDR from which ClusterIPs are allocated.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use ipnet::{IpAdd, IpNet};
use skiff_strategy::core::service::IpFamily;

const DNS_OFFSET: u128 = 10;

/// A service CIDR, such as `10.43.0.0/16`, without host bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Network(IpNet);

impl Network {
    /// The number of addresses, the first and the last included.
    fn size(&self) -> u128 {
        1 << (self.0.max_prefix_len() - self.0.prefix_len())
    }

    fn address(&self, offset: u128) -> IpAddr {
        match self.0.network() {
            IpAddr::V4(base) => base.saturating_add(u32::try_from(offset).unwrap_or(u32::MAX)).into(),
            IpAddr::V6(base) => base.saturating_add(offset).into(),
        }
    }

    /// The first usable address: the ClusterIP of the `kubernetes` Service.
    #[must_use]
    pub fn first(&self) -> IpAddr {
        self.address(1)
    }

    /// The network's own address, which no Service gets.
    pub(super) fn base(&self) -> IpAddr {
        self.0.network()
    }

    /// The tenth address, which is by convention the cluster DNS's; `None` if the CIDR is too small.
    #[must_use]
    pub fn dns(&self) -> Option<IpAddr> {
        (DNS_OFFSET < self.end()).then(|| self.address(DNS_OFFSET))
    }

    pub(crate) fn family(&self) -> IpFamily {
        IpFamily::of(self.base())
    }

    /// The offset after the last allocatable address. IPv6 has no broadcast address.
    fn end(&self) -> u128 {
        self.size() - u128::from(self.base().is_ipv4())
    }

    /// Up to `count` distinct addresses in random order. The lower band is for static allocation, and is used only
    /// where the rest has too few; the DNS address is the very last. Upstream: `calculateRangeOffset`.
    pub(super) fn candidates(&self, count: usize) -> Vec<IpAddr> {
        let dynamic = if self.size() <= 16 { 2 } else { 1 + (self.size() / 16).clamp(16, 256) };
        let sample = |start: u128, end: u128, count: usize| {
            let length = usize::try_from(end - start).unwrap_or(usize::MAX);
            let offsets = rand::seq::index::sample(&mut rand::rng(), length, count.min(length));
            offsets.into_iter().map(move |offset| self.address(start + offset as u128))
        };
        let mut addresses: Vec<IpAddr> = sample(dynamic, self.end(), count).collect();
        addresses.extend(sample(2, dynamic, count - addresses.len()));
        addresses.sort_by_key(|address| Some(*address) == self.dns());
        addresses
    }

    /// Whether an address is allocatable in this CIDR.
    #[must_use]
    pub(super) fn has(&self, address: IpAddr) -> bool {
        (self.first()..=self.address(self.end() - 1)).contains(&address)
    }
}

impl FromStr for Network {
    type Err = String;

    fn from_str(text: &str) -> Result<Network, String> {
        let wrong = || format!("{text:?} is not a valid CIDR, such as 10.43.0.0/16");
        let (base, length) = text.trim().split_once('/').ok_or_else(wrong)?;
        let length: u32 = length.parse().map_err(|_| wrong())?;
        let base: IpAddr = base.parse().map_err(|_| wrong())?;
        let bits = u32::from(IpNet::from(base).max_prefix_len());
        // One address for the API, one for another service, and both ends.
        if !(8..=bits - 2).contains(&length) {
            return Err(format!(
                "{text:?}: the prefix length of a service CIDR must be between 8 and {}",
                bits - 2
            ));
        }
        let network = u8::try_from(length).ok().and_then(|length| IpNet::new(base, length).ok());
        network.map(|network| Network(network.trunc())).ok_or_else(wrong)
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_dns_address_is_drawn_last() {
        for (text, count) in
            [("10.0.0.0/28", 13), ("10.0.0.0/27", 29), ("10.0.0.0/25", 125), ("fd00::/120", 254)]
        {
            let network: Network = text.parse().unwrap();
            let candidates = network.candidates(256);
            assert_eq!((candidates.len(), candidates.last().copied()), (count, network.dns()), "{text}");
        }
        assert_eq!("10.0.0.0/29".parse::<Network>().unwrap().dns(), None);
    }

    #[test]
    fn networks_know_their_addresses() {
        let network: Network = "10.43.7.9/24".parse().unwrap();
        assert_eq!(
            (network.to_string().as_str(), network.first()),
            ("10.43.7.0/24", "10.43.7.1".parse().unwrap())
        );
        assert!(network.has("10.43.7.254".parse().unwrap()));
        for outside in ["10.43.7.0", "10.43.7.255", "10.43.8.1", "::1"] {
            assert!(!network.has(outside.parse().unwrap()), "{outside}");
        }
        for text in ["10.0.0.0/30", "10.43.0.0/16", "fd00::/112", "fd00::/8"] {
            let network: Network = text.parse().unwrap();
            for address in network.candidates(50) {
                assert!(network.has(address) && address != network.first(), "{address} of {network}");
            }
        }
        let all: std::collections::BTreeSet<_> = network.candidates(256).into_iter().collect();
        assert_eq!(all.len(), 253, "every address but that of the API");
        for wrong in ["", "10.43.0.0", "10.43.0.0/33", "10.43.0.0/0", "10.0.0.0/31", "x/16"] {
            assert!(wrong.parse::<Network>().is_err(), "{wrong}");
        }
    }
}
