//! IP addresses and CIDRs.
//!
//! Go once read `010.0.0.1` and `::ffff:10.0.0.1` as `10.0.0.1`, and stored objects may still say so: the sloppy
//! parsers read these, and validation rejects them in new values. Older fields ("legacy") need not be canonical.

use std::fmt::Display;
use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;

use crate::field::ErrorList;

fn decimal(text: &str) -> Option<u8> {
    text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok()).flatten()
}

fn sloppy_ipv4(text: &str) -> Option<Ipv4Addr> {
    let octets: Vec<u8> = text.splitn(5, '.').map(decimal).collect::<Option<_>>()?;
    <[u8; 4]>::try_from(octets).ok().map(Ipv4Addr::from)
}

/// An address as written: an IPv4-mapped one stays IPv6.
fn sloppy_address(text: &str) -> Option<IpAddr> {
    if !text.contains(':') {
        return sloppy_ipv4(text).map(IpAddr::V4);
    }
    let group = |group: &str| match group.trim_start_matches('0') {
        _ if group.contains('.') => sloppy_ipv4(group).map(|address| address.to_string()),
        "" if !group.is_empty() => Some("0".to_owned()),
        digits => Some(digits.to_owned()),
    };
    text.splitn(10, ':').map(group).collect::<Option<Vec<_>>>()?.join(":").parse().ok()
}

/// Parses an address that may have leading zeros; an IPv4-mapped one becomes IPv4.
pub fn parse_ip_sloppy(text: &str) -> Option<IpAddr> {
    sloppy_address(text).map(|address| address.to_canonical())
}

/// Parses a CIDR likewise. It keeps the bits beyond its prefix.
pub fn parse_cidr_sloppy(text: &str) -> Option<IpNet> {
    let (address, length) = text.split_once('/')?;
    let written = IpNet::new(sloppy_address(address)?, decimal(length)?).ok()?;
    match written.prefix_len().checked_sub(96) {
        Some(length) if is_mapped(written.addr()) => IpNet::new(written.addr().to_canonical(), length).ok(),
        _ => Some(written),
    }
}

fn is_mapped(address: IpAddr) -> bool {
    address != address.to_canonical()
}

/// The address of a CIDR without leading zeros.
fn strict_cidr_address(text: &str) -> Option<IpAddr> {
    let (address, length) = text.split_once('/')?;
    address.parse().ok().filter(|_| length == "0" || !length.starts_with('0'))
}

fn parse_ip(text: &str) -> Result<IpAddr, &'static str> {
    let address =
        parse_ip_sloppy(text).ok_or("must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)")?;
    match text.parse() {
        Err(_) => Err("must not have leading 0s"),
        Ok(written) if is_mapped(written) => Err("must not be an IPv4-mapped IPv6 address"),
        Ok(_) => Ok(address),
    }
}

fn parse_cidr(text: &str) -> Result<IpNet, &'static str> {
    let cidr =
        parse_cidr_sloppy(text).ok_or("must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)")?;
    match strict_cidr_address(text) {
        None => Err("must not have leading 0s in IP or prefix length"),
        Some(written) if is_mapped(written) => Err("must not have an IPv4-mapped IPv6 address"),
        Some(_) if cidr != cidr.trunc() => Err("must not have bits set beyond the prefix length"),
        Some(_) => Ok(cidr),
    }
}

fn validate_canonical(
    text: &str,
    parsed: Result<impl Display, &str>,
    path: impl Display,
    errors: &mut ErrorList,
) {
    match parsed.map(|parsed| parsed.to_string()) {
        Err(problem) => errors.invalid(path, text, problem),
        Ok(canonical) if canonical == text => {}
        Ok(canonical) => errors.invalid(path, text, format!("must be in canonical form ({canonical:?})")),
    }
}

/// Validates an address in canonical form. Upstream: `IsValidIP`.
pub fn validate_ip(text: &str, path: impl Display, errors: &mut ErrorList) {
    validate_canonical(text, parse_ip(text), path, errors);
}

/// Validates a CIDR in canonical form. Upstream: `IsValidCIDR`.
pub fn validate_cidr(text: &str, path: impl Display, errors: &mut ErrorList) {
    validate_canonical(text, parse_cidr(text), path, errors);
}

/// Validates an address with a prefix length. Upstream: `IsValidInterfaceAddress`.
pub fn validate_interface_address(text: &str, path: impl Display, errors: &mut ErrorList) {
    let problem = "must be a valid address in CIDR form, (e.g. 10.9.8.7/24 or 2001:db8::1/64)";
    validate_canonical(text, parse_cidr_sloppy(text).ok_or(problem), path, errors);
}

/// Validates an address, and returns it if it is valid. Upstream: `IsValidIPForLegacyField`.
pub fn validate_legacy_ip(text: &str, path: impl Display, errors: &mut ErrorList) -> Option<IpAddr> {
    parse_ip(text).map_err(|problem| errors.invalid(path, text, problem)).ok()
}

/// Validates a CIDR, and returns it if it is valid. Upstream: `IsValidCIDRForLegacyField`.
pub fn validate_legacy_cidr(text: &str, path: impl Display, errors: &mut ErrorList) -> Option<IpNet> {
    parse_cidr(text).map_err(|problem| errors.invalid(path, text, problem)).ok()
}

/// The warning about an address that is not canonical. Upstream: `GetWarningsForIP`.
pub fn ip_warnings(text: &str, path: impl Display) -> Option<String> {
    let canonical = parse_ip_sloppy(text)?.to_string();
    match parse_ip(text) {
        _ if canonical == text => None,
        Err(_) => Some(format!("{path}: non-standard IP address {text:?} is invalid: use {canonical:?}")),
        Ok(_) => Some(format!(
            "{path}: IPv6 address {text:?} should be in RFC 5952 canonical format ({canonical:?})"
        )),
    }
}

/// The warnings about a CIDR that is not canonical. Upstream: `GetWarningsForCIDR`.
pub fn cidr_warnings(text: &str, path: impl Display) -> Vec<String> {
    let Some(cidr) = parse_cidr_sloppy(text) else { return Vec::new() };
    let (network, mut warnings) = (cidr.trunc().to_string(), Vec::new());
    if cidr != cidr.trunc() {
        let host = IpNet::from(cidr.addr()).to_string();
        warnings.push(format!(
            "CIDR value {text:?} is ambiguous in this context (should be {network:?} or {host:?}?)"
        ));
    }
    if strict_cidr_address(text).is_none_or(is_mapped) {
        warnings.push(format!("non-standard CIDR value {text:?} is invalid: use {network:?}"));
    }
    if warnings.is_empty() && network != text {
        warnings
            .push(format!("IPv6 CIDR value {text:?} should be in RFC 5952 canonical format ({network:?})"));
    }
    warnings.iter().map(|warning| format!("{path}: {warning}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ambiguous_forms_are_read_and_rejected() {
        for text in ["010.0.0.01", "::ffff:10.0.0.1", "::00ffff:010.0.0.1"] {
            assert_eq!(parse_ip_sloppy(text), Some([10, 0, 0, 1].into()), "{text}");
            assert!(parse_ip(text).is_err(), "{text}");
        }
        for text in ["010.0.0.0/8", "10.0.0.0/08", "::ffff:10.0.0.0/104", "10.0.0.1/8"] {
            assert_eq!(parse_cidr_sloppy(text).unwrap().trunc().to_string(), "10.0.0.0/8");
            assert!(parse_cidr(text).is_err(), "{text}");
            assert_eq!(cidr_warnings(text, "cidr").len(), 1, "{text}");
        }
        for text in ["", "1.2.3", "1.2.3.4.5", "1.2.3.256", "+1.2.3.4", "fe80::1%eth0"] {
            assert_eq!(parse_ip_sloppy(text), None, "{text}");
        }
    }

    #[test]
    fn only_newer_fields_must_be_canonical() {
        let mut errors = ErrorList::default();
        assert!(validate_legacy_ip("2001:DB8:0::1", "ip", &mut errors).is_some());
        assert!(ip_warnings("2001:DB8:0::1", "ip").is_some());
        validate_ip("2001:DB8:0::1", "ip", &mut errors);
        assert_eq!(errors.len(), 1);
        assert_eq!(errors[0].detail, "must be in canonical form (\"2001:db8::1\")");
    }
}
