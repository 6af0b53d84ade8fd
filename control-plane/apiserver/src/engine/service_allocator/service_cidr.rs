//! The Service CIDR from which ClusterIPs are allocated.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

/// A Service CIDR, such as `10.43.0.0/16`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Network {
    base: u128,
    /// The number of addresses, including the network and broadcast addresses.
    size: u128,
    is_v4: bool,
}

impl Network {
    fn address(&self, offset: u128) -> IpAddr {
        let number = self.base + offset;
        match self.is_v4 {
            // An IPv4 network's numbers fit in 32 bits.
            true => Ipv4Addr::from(u32::try_from(number).unwrap_or(u32::MAX)).into(),
            false => Ipv6Addr::from(number).into(),
        }
    }

    /// The first usable address: the ClusterIP of the `kubernetes` Service.
    #[must_use]
    pub fn first(&self) -> IpAddr {
        self.address(1)
    }

    /// A random address outside the lower band, which is reserved for static allocation.
    #[must_use]
    pub(super) fn any(&self) -> IpAddr {
        let kept = (self.size / 16).clamp(2, 256).min(self.size - 2);
        let free = self.size - 1 - kept;
        self.address(kept + rand::random::<u128>() % free)
    }

    /// Whether an address is allocatable in this CIDR.
    #[must_use]
    pub(super) fn has(&self, address: IpAddr) -> bool {
        let number = match address {
            IpAddr::V4(address) => u128::from(u32::from(address)),
            IpAddr::V6(address) => u128::from(address),
        };
        address.is_ipv4() == self.is_v4 && number > self.base && number < self.base + self.size - 1
    }
}

impl FromStr for Network {
    type Err = String;

    fn from_str(text: &str) -> Result<Network, String> {
        let wrong = || format!("{text:?} is not a valid CIDR, such as 10.43.0.0/16");
        let (base, length) = text.trim().split_once('/').ok_or_else(wrong)?;
        let length: u32 = length.parse().map_err(|_| wrong())?;
        let (number, bits, is_v4) = match base.parse().map_err(|_| wrong())? {
            IpAddr::V4(base) => (u128::from(u32::from(base)), 32, true),
            IpAddr::V6(base) => (u128::from(base), 128, false),
        };
        // The minimum: the `kubernetes` Service, one other, and the network and broadcast addresses.
        if !(8..=bits - 2).contains(&length) {
            return Err(format!(
                "{text:?}: the prefix length of a service CIDR must be between 8 and {}",
                bits - 2
            ));
        }
        let size = 1 << (bits - length);
        Ok(Network { base: number & !(size - 1), size, is_v4 })
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bits = if self.is_v4 { 32 } else { 128 };
        write!(f, "{}/{}", self.address(0), bits - self.size.trailing_zeros())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
            for _ in 0..50 {
                let address = network.any();
                assert!(network.has(address) && address != network.first(), "{address} of {network}");
            }
        }
        for wrong in ["", "10.43.0.0", "10.43.0.0/33", "10.43.0.0/0", "10.0.0.0/31", "x/16"] {
            assert!(wrong.parse::<Network>().is_err(), "{wrong}");
        }
    }
}
