//! The generation of the nftables ruleset, which tells cheaply that nothing has changed.

use std::convert::Infallible;

use rtnetlink::packet_core::{NetlinkDeserializable, NetlinkHeader, NetlinkSerializable, NlasIterator};
use rtnetlink::sys::protocols;

use super::Netlink;

/// `NFNL_SUBSYS_NFTABLES` and `NFT_MSG_GETGEN`.
const GETGEN: u16 = 10 << 8 | 16;
const NFTA_GEN_ID: u16 = 1;
/// The size of `struct nfgenmsg`, whose zeros mean any family.
const NFGENMSG: usize = 4;

struct Generation(Option<u32>);

impl NetlinkSerializable for Generation {
    fn message_type(&self) -> u16 {
        GETGEN
    }

    fn buffer_len(&self) -> usize {
        NFGENMSG
    }

    fn serialize(&self, buffer: &mut [u8]) {
        buffer.fill(0);
    }
}

impl NetlinkDeserializable for Generation {
    type Error = Infallible;

    fn deserialize(_: &NetlinkHeader, payload: &[u8]) -> Result<Generation, Infallible> {
        let mut attributes =
            NlasIterator::new(payload.get(NFGENMSG..).unwrap_or_default()).map_while(Result::ok);
        let id = attributes.find(|attribute| attribute.kind() == NFTA_GEN_ID);
        Ok(Generation(id.and_then(|id| id.value().try_into().ok()).map(u32::from_be_bytes)))
    }
}

/// It changes with every transaction, those of iptables-nft too. Blocks.
pub(crate) fn generation() -> Option<u32> {
    let mut found = None;
    let netlink = Netlink::of(protocols::NETLINK_NETFILTER).ok()?;
    netlink.request(Generation(None), 0, |answer| found = answer.0).ok()?;
    found
}
