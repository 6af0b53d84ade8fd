//! Generic netlink, and the one request of its family `ethtool` that the overlay needs.

use std::fmt::Debug;
use std::io;

use netlink_packet_generic::ctrl::nlas::GenlCtrlAttrs;
use netlink_packet_generic::ctrl::{GenlCtrl, GenlCtrlCmd};
use netlink_packet_generic::{GenlFamily, GenlHeader, GenlMessage};
use rtnetlink::packet_core::{DecodeError, DefaultNla, Emitable, NLA_F_NESTED, ParseableParametrized};
use rtnetlink::sys::protocols;

use super::Netlink;

// From linux/ethtool_netlink.h.
const ETHTOOL_MSG_FEATURES_SET: u8 = 12;
const ETHTOOL_A_FEATURES_HEADER: u16 = 1;
const ETHTOOL_A_FEATURES_WANTED: u16 = 3;
const ETHTOOL_A_HEADER_DEV_INDEX: u16 = 1;
const ETHTOOL_A_BITSET_BITS: u16 = 3;
const ETHTOOL_A_BITSET_BITS_BIT: u16 = 1;
const ETHTOOL_A_BITSET_BIT_NAME: u16 = 2;

/// A socket for one family.
pub(crate) struct Generic {
    netlink: Netlink,
    family_id: u16,
}

impl Generic {
    /// Fails with ENOENT where the kernel lacks the family.
    pub(crate) fn open<F: GenlFamily>() -> io::Result<Generic> {
        let netlink = Netlink::of(protocols::NETLINK_GENERIC)?;
        let nlas = vec![GenlCtrlAttrs::FamilyName(F::family_name().to_owned())];
        let mut family_id = 0;
        netlink.request(
            GenlMessage::from_payload(GenlCtrl { cmd: GenlCtrlCmd::GetFamily, nlas }),
            0,
            |answer| {
                for attribute in answer.payload.nlas {
                    if let GenlCtrlAttrs::FamilyId(id) = attribute {
                        family_id = id;
                    }
                }
            },
        )?;
        if family_id == 0 {
            return Err(io::Error::other(format!("the kernel gave no ID for {}", F::family_name())));
        }
        Ok(Generic { netlink, family_id })
    }

    pub(crate) fn request<F>(&self, payload: F, flags: u16) -> io::Result<Vec<F>>
    where
        F: GenlFamily + Emitable + ParseableParametrized<[u8], GenlHeader> + Debug,
    {
        let mut message = GenlMessage::from_payload(payload);
        message.set_resolved_family_id(self.family_id);
        let mut answers = Vec::new();
        self.netlink.request(message, flags, |answer| answers.push(answer.payload))?;
        Ok(answers)
    }
}

/// A command of ethtool, with its attributes encoded.
#[derive(Debug)]
struct Ethtool(u8, Vec<u8>);

impl GenlFamily for Ethtool {
    fn family_name() -> &'static str {
        "ethtool"
    }

    fn command(&self) -> u8 {
        self.0
    }

    fn version(&self) -> u8 {
        1
    }
}

impl Emitable for Ethtool {
    fn buffer_len(&self) -> usize {
        self.1.len()
    }

    fn emit(&self, buffer: &mut [u8]) {
        buffer[..self.1.len()].copy_from_slice(&self.1);
    }
}

impl ParseableParametrized<[u8], GenlHeader> for Ethtool {
    fn parse_with_param(buffer: &[u8], header: GenlHeader) -> Result<Ethtool, DecodeError> {
        Ok(Ethtool(header.cmd, buffer.to_vec()))
    }
}

fn attribute(kind: u16, value: Vec<u8>) -> Vec<u8> {
    let nla = DefaultNla::new(kind, value);
    let mut bytes = vec![0; nla.buffer_len()];
    nla.emit(&mut bytes);
    bytes
}

fn nested(kind: u16, value: Vec<u8>) -> Vec<u8> {
    attribute(kind | NLA_F_NESTED, value)
}

fn header(link: u32) -> Vec<u8> {
    nested(ETHTOOL_A_FEATURES_HEADER, attribute(ETHTOOL_A_HEADER_DEV_INDEX, link.to_ne_bytes().into()))
}

/// As `ethtool -K LINK FEATURE off`.
pub(crate) fn disable_feature(link: u32, feature: &str) -> io::Result<()> {
    // A bit that is listed without a value is cleared.
    let name = attribute(ETHTOOL_A_BITSET_BIT_NAME, format!("{feature}\0").into());
    let bits = nested(ETHTOOL_A_BITSET_BITS, nested(ETHTOOL_A_BITSET_BITS_BIT, name));
    let attributes = [header(link), nested(ETHTOOL_A_FEATURES_WANTED, bits)].concat();
    Generic::open::<Ethtool>()?.request(Ethtool(ETHTOOL_MSG_FEATURES_SET, attributes), 0).map(drop)
}

#[cfg(test)]
pub(crate) fn is_feature_active(link: u32, feature: &str) -> bool {
    const ETHTOOL_MSG_FEATURES_GET: u8 = 11;
    const ETHTOOL_A_FEATURES_ACTIVE: u16 = 4;
    let ethtool = Generic::open::<Ethtool>().unwrap();
    let answers = ethtool.request(Ethtool(ETHTOOL_MSG_FEATURES_GET, header(link)), 0).unwrap();
    let mut attributes = rtnetlink::packet_core::NlasIterator::new(&answers[0].1[..]).map(Result::unwrap);
    let active = attributes.find(|nla| nla.kind() == ETHTOOL_A_FEATURES_ACTIVE).unwrap();
    String::from_utf8_lossy(active.value()).contains(feature)
}
