//! The networks and ports that services get theirs from.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

/// A network: `10.43.0.0/16`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Network {
    base: u128,
    /// Addresses in it, the first and the last one included.
    size: u128,
    is_v4: bool,
}

impl Network {
    fn address(&self, offset: u128) -> IpAddr {
        let number = self.base + offset;
        match self.is_v4 {
            // The number was made of one.
            true => Ipv4Addr::from(u32::try_from(number).unwrap_or(u32::MAX)).into(),
            false => Ipv6Addr::from(number).into(),
        }
    }

    /// The first address that can be used: that of the API.
    #[must_use]
    pub fn first(&self) -> IpAddr {
        self.address(1)
    }

    /// Any address but those at the beginning, which are for who asks for one by name.
    #[must_use]
    pub(super) fn any(&self) -> IpAddr {
        let kept = (self.size / 16).clamp(2, 256).min(self.size - 2);
        let free = self.size - 1 - kept;
        self.address(kept + rand::random::<u128>() % free)
    }

    /// Whether an address can be used in it.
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
        let wrong = || format!("{text:?} is no network, as 10.43.0.0/16");
        let (base, length) = text.trim().split_once('/').ok_or_else(wrong)?;
        let length: u32 = length.parse().map_err(|_| wrong())?;
        let (number, bits, is_v4) = match base.parse().map_err(|_| wrong())? {
            IpAddr::V4(base) => (u128::from(u32::from(base)), 32, true),
            IpAddr::V6(base) => (u128::from(base), 128, false),
        };
        // One address for the API, one for another service, and both ends.
        if !(8..=bits - 2).contains(&length) {
            return Err(format!("{text:?}: a network of services has a length from 8 to {}", bits - 2));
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
