//! The IP and CIDR libraries. Upstream: `k8s.io/apiserver/pkg/cel/library` (`IP`, `CIDR`).

use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;

use super::{Function, method, plain, text};
use crate::budget::Budget;
use crate::fault::Fault;
use crate::value::Value;

pub(super) const FUNCTIONS: &[Function] = &[
    plain("ip", 1, |values, _| {
        address(text(values, 0)?)
            .map(Value::Ip)
            .ok_or_else(|| Fault::new("IP Address parse error during conversion"))
    }),
    plain("isIP", 1, |values, _| Ok(Value::Bool(address(text(values, 0)?).is_some()))),
    plain("ip.isCanonical", 1, |values, _| {
        let text = text(values, 0)?;
        let address = address(text).ok_or_else(|| Fault::new("IP Address parse error during conversion"))?;
        Ok(Value::Bool(address.to_string() == **text))
    }),
    method("family", 0, |values, _| {
        is(values, |address| address.is_ipv4()).map(|four| Value::Int(if four { 4 } else { 6 }))
    }),
    method("isUnspecified", 0, |values, _| is(values, |address| address.is_unspecified()).map(Value::Bool)),
    method("isLoopback", 0, |values, _| is(values, |address| address.is_loopback()).map(Value::Bool)),
    method("isLinkLocalMulticast", 0, |values, _| is(values, is_link_local_multicast).map(Value::Bool)),
    method("isLinkLocalUnicast", 0, |values, _| is(values, is_link_local).map(Value::Bool)),
    method("isGlobalUnicast", 0, |values, _| is(values, is_global_unicast).map(Value::Bool)),
    plain("cidr", 1, |values, _| {
        let network = Cidr::parse(text(values, 0)?).map(Value::Cidr);
        network.ok_or_else(|| Fault::new("network address parse error during conversion"))
    }),
    plain("isCIDR", 1, |values, _| Ok(Value::Bool(Cidr::parse(text(values, 0)?).is_some()))),
    method("containsIP", 1, contains_ip),
    method("containsCIDR", 1, contains_cidr),
    method("ip", 0, |values, _| network(values, 0).map(|network| Value::Ip(network.0.addr()))),
    method("masked", 0, |values, _| network(values, 0).map(|network| Value::Cidr(Cidr(network.0.trunc())))),
    method("prefixLength", 0, |values, _| {
        network(values, 0).map(|network| Value::Int(network.0.prefix_len().into()))
    }),
];

/// A CIDR as written: its address may have host bits set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cidr(IpNet);

impl Cidr {
    fn parse(text: &str) -> Option<Cidr> {
        let (address_text, length) = text.split_once('/')?;
        let address = address(address_text)?;
        let length = Some(length).filter(|length| length.len() == 1 || !length.starts_with(['0', '+']))?;
        IpNet::new(address, length.parse().ok()?).ok().map(Cidr)
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// An address; none of IPv4 in the clothes of IPv6, and none with a zone.
fn address(text: &str) -> Option<IpAddr> {
    let address: IpAddr = text.parse().ok()?;
    let is_mapped = matches!(address, IpAddr::V6(address) if address.to_ipv4_mapped().is_some());
    (!is_mapped).then_some(address)
}

fn ip(values: &[Value<'_>], at: usize) -> Result<IpAddr, Fault> {
    match values.get(at) {
        Some(Value::Ip(address)) => Ok(*address),
        _ => Err(Fault::no_overload()),
    }
}

fn network(values: &[Value<'_>], at: usize) -> Result<Cidr, Fault> {
    match values.get(at) {
        Some(Value::Cidr(network)) => Ok(*network),
        _ => Err(Fault::no_overload()),
    }
}

fn is(values: &[Value<'_>], holds: fn(IpAddr) -> bool) -> Result<bool, Fault> {
    ip(values, 0).map(holds)
}

fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.segments()[0] & 0xffc0 == 0xfe80,
    }
}

fn is_link_local_multicast(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.octets()[..3] == [224, 0, 0],
        IpAddr::V6(address) => address.segments()[0] & 0xff0f == 0xff02,
    }
}

/// As Go has it: private addresses are.
fn is_global_unicast(address: IpAddr) -> bool {
    let is_broadcast = matches!(address, IpAddr::V4(address) if address.is_broadcast());
    !(is_broadcast
        || address.is_unspecified()
        || address.is_loopback()
        || address.is_multicast()
        || is_link_local(address))
}

/// The second argument as a network; texts are read.
fn other(values: &[Value<'_>]) -> Result<Option<Cidr>, Fault> {
    Ok(match values.get(1) {
        Some(Value::Ip(address)) => Some(Cidr((*address).into())),
        Some(Value::Cidr(network)) => Some(*network),
        Some(Value::Text(text)) => match address(text) {
            Some(address) => Some(Cidr(address.into())),
            None => Cidr::parse(text),
        },
        _ => return Err(Fault::no_overload()),
    })
}

fn contains_ip<'a>(values: &[Value<'a>], _: &Budget) -> Result<Value<'a>, Fault> {
    let other = other(values)?.filter(|other| other.0.prefix_len() == other.0.max_prefix_len());
    let other = other.ok_or_else(|| Fault::new("IP Address parse error during conversion"))?;
    Ok(Value::Bool(network(values, 0)?.0.contains(&other.0)))
}

fn contains_cidr<'a>(values: &[Value<'a>], _: &Budget) -> Result<Value<'a>, Fault> {
    let other = other(values)?.ok_or_else(|| Fault::new("network address parse error during conversion"))?;
    Ok(Value::Bool(network(values, 0)?.0.contains(&other.0)))
}
