//! Names as keys of tables: lower case, labels joined by dots, and no final dot.

use std::net::IpAddr;

use hickory_proto::rr::Name;
use ipnet::IpNet;

pub(crate) const MAX_NAME: usize = 253;
const MAX_LABEL: usize = 63;

fn is_allowed(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_')
}

/// The key of a name in a query. A byte that no table has, such as a dot within a label, becomes `?`.
pub(crate) fn key(name: &Name) -> String {
    let mut key = String::with_capacity(name.len());
    for label in name.iter() {
        key.extend(
            label.iter().map(|&byte| if is_allowed(byte) { byte.to_ascii_lowercase() as char } else { '?' }),
        );
        key.push('.');
    }
    key.pop();
    key
}

/// The key of a name that a user wrote; `None` if it is no valid name.
pub(crate) fn normalize(text: &str) -> Option<String> {
    let text = text.strip_suffix('.').unwrap_or(text);
    let valid = |label: &str| (1..=MAX_LABEL).contains(&label.len()) && label.bytes().all(is_allowed);
    (text.len() <= MAX_NAME && text.split('.').all(valid)).then(|| text.to_ascii_lowercase())
}

/// The name that these keys make, one after the other; `None` if it is too long.
pub(crate) fn join(parts: &[&str]) -> Option<Name> {
    let mut labels = parts.iter().flat_map(|part| part.split('.'));
    labels.try_fold(Name::root(), |name, label| name.append_label(label.as_bytes()).ok())
}

/// What comes before `domain` in a key: empty for the domain itself, `None` for a name outside of it.
pub(crate) fn below<'a>(key: &'a str, domain: &str) -> Option<&'a str> {
    let rest = key.strip_suffix(domain)?;
    if rest.is_empty() { Some(rest) } else { rest.strip_suffix('.') }
}

/// A key, and then each domain that it is in.
pub(crate) fn suffixes(key: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(key), |key| Some(key.split_once('.')?.1))
}

/// The address whose reverse name a key is.
pub(crate) fn reversed(key: &str) -> Option<IpAddr> {
    let cidr = key.ends_with(".arpa").then(|| join(&[key])?.parse_arpa_name().ok())??;
    (cidr.prefix_len() == cidr.max_prefix_len()).then(|| cidr.addr())
}

/// The keys of the reverse zones that make up a CIDR.
pub(crate) fn reverse_zones(cidr: IpNet) -> impl Iterator<Item = String> {
    let label_bits = if cidr.addr().is_ipv4() { 8 } else { 4 };
    let labels = cidr.prefix_len().div_ceil(label_bits);
    let subnets = cidr.subnets(labels * label_bits).into_iter().flatten();
    subnets.map(move |subnet| key(&Name::from(subnet.network()).trim_to(usize::from(labels) + 2)))
}

/// An address as one label: `10-42-0-7` or `fd42--7`.
pub(crate) fn dashed(address: IpAddr) -> String {
    let label = address.to_string().replace(['.', ':'], "-");
    // A host name neither starts nor ends with a dash.
    let pad = |dash: bool| if dash { "0" } else { "" };
    format!("{}{label}{}", pad(label.starts_with('-')), pad(label.ends_with('-')))
}

/// The reverse of [`dashed`].
pub(crate) fn undashed(label: &str) -> Option<IpAddr> {
    label.replace('-', ".").parse().or_else(|_| label.replace('-', ":").parse()).ok()
}
