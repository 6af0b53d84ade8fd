//! The flags of the control plane's virtual address, and its listener.

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use skiff_net::serve::Listener;
use skiff_network::vip::{self, VirtualAddress};

use super::config::Config;
use crate::cli::Settings;

/// These give an address of one server, by which the others distinguish it.
const OWN_ADDRESS_FLAGS: [&str; 5] =
    ["node-ip", "node-external-ip", "advertise-address", "etcd-advertise-address", "bind-address"];
/// `IFNAMSIZ`, without the terminator.
const MAX_INTERFACE_BYTES: usize = 15;

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(
        "--control-plane-vip: invalid IP address {0:?}: expected one address, without a prefix length or port"
    )]
    Invalid(String),
    #[error("--control-plane-vip {0} is a loopback, link-local, multicast, broadcast or unspecified address")]
    NotUnicast(IpAddr),
    #[error("--control-plane-vip {0} moves between servers, so it cannot be --{1} too")]
    OwnAddress(IpAddr, &'static str),
    #[error("--control-plane-vip {0} is within --{1}: choose a free address in the servers' subnet")]
    InCluster(IpAddr, &'static str),
    #[error("--control-plane-vip-interface needs --control-plane-vip")]
    InterfaceAlone,
    #[error("--control-plane-vip-interface: invalid interface name {0:?}")]
    InvalidInterface(String),
    #[error("--control-plane-vip: {0}")]
    Host(#[from] vip::Error),
    #[error("--control-plane-vip: failed to listen on {0}: {1}")]
    Listen(SocketAddr, #[source] std::io::Error),
}

/// The address that this server campaigns for, if any.
pub(super) fn from_settings(
    settings: &Settings,
    port: u16,
    warnings: &mut Vec<String>,
) -> Result<Option<VirtualAddress>, Error> {
    let interface = settings.text("control-plane-vip-interface");
    let ip = match settings.text("control-plane-vip") {
        "" if interface.is_empty() => return Ok(None),
        "" => return Err(Error::InterfaceAlone),
        text => text.parse::<IpAddr>().map_err(|_| Error::Invalid(text.to_owned()))?.to_canonical(),
    };
    let is_special = match ip {
        IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    if is_special || ip.is_loopback() || ip.is_multicast() || ip.is_unspecified() {
        return Err(Error::NotUnicast(ip));
    }
    let is_same = |text: &String| text.parse::<IpAddr>().is_ok_and(|own| own.to_canonical() == ip);
    if let Some(flag) = OWN_ADDRESS_FLAGS.into_iter().find(|flag| settings.list(flag).iter().any(is_same)) {
        return Err(Error::OwnAddress(ip, flag));
    }
    let covers = |text: &String| text.parse::<IpNet>().is_ok_and(|cidr| cidr.contains(&ip));
    if let Some(flag) =
        ["cluster-cidr", "service-cidr"].into_iter().find(|flag| settings.list(flag).iter().any(covers))
    {
        return Err(Error::InCluster(ip, flag));
    }
    let is_invalid = |c: char| matches!(c, '/' | ':') || c.is_whitespace() || c.is_control();
    if interface.len() > MAX_INTERFACE_BYTES || interface.contains(is_invalid) {
        return Err(Error::InvalidInterface(interface.to_owned()));
    }
    if settings.bool("disable-apiserver") {
        warnings.push(
            "--control-plane-vip has no effect with --disable-apiserver: only API servers hold it".to_owned(),
        );
        return Ok(None);
    }
    let interface = Some(interface.to_owned()).filter(|name| !name.is_empty());
    Ok(Some(VirtualAddress::new(SocketAddr::new(ip, port), interface)))
}

/// Fails if this process could never hold the address. What the network lacks may still come, and is reported later.
pub(super) fn check(config: &Config) -> Result<(), Error> {
    if config.vip.is_some() && config.reset.is_none() {
        vip::check_privileges()?;
    }
    Ok(())
}

/// A listener on the address, unless that of `--bind-address` covers it.
pub(super) fn listener(config: &Config) -> Result<Option<Listener>, Error> {
    let Some(vip) = &config.vip else { return Ok(None) };
    if config
        .listen
        .ip()
        .is_some_and(|bound| bound.is_unspecified() && (bound.is_ipv6() || vip.ip().is_ipv4()))
    {
        return Ok(None);
    }
    match vip.listen().and_then(tokio::net::TcpListener::from_std) {
        Ok(listener) => Ok(Some(Listener::Tcp(listener))),
        Err(error) => Err(Error::Listen(SocketAddr::new(vip.ip(), config.listen_port), error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Request;
    use crate::cli::server::SERVER;

    fn parse(rest: &str) -> Result<(Option<VirtualAddress>, Vec<String>), Error> {
        let line = format!("--control-plane-vip={rest}");
        let Ok(Request::Run(settings)) =
            Settings::parse_layers(&SERVER, line.split(' ').map(str::to_owned), [])
        else {
            panic!("{line}")
        };
        let mut warnings = Vec::new();
        Ok((from_settings(&settings, 6443, &mut warnings)?, warnings))
    }

    #[test]
    fn unusable_addresses_are_refused_with_the_cause() {
        for (rest, part) in [
            ("api.example", "invalid IP address"),
            ("10.0.0.9/24", "without a prefix length"),
            ("10.0.0.9,fd00::9", "one address"),
            ("::ffff:127.0.0.1", "loopback"),
            ("fe80::9", "link-local"),
            ("224.0.0.9", "multicast"),
            ("0.0.0.0", "unspecified"),
            ("10.42.3.9", "--cluster-cidr"),
            ("10.43.0.1", "--service-cidr"),
            ("fd00::9 --node-ip=10.0.0.1,fd00:0::9", "--node-ip"),
            ("10.0.0.9 --advertise-address=10.0.0.9", "--advertise-address"),
            ("10.0.0.9 --bind-address=10.0.0.9", "--bind-address"),
            ("10.0.0.9 --control-plane-vip-interface=eth0:1", "invalid interface name"),
            (" --control-plane-vip-interface=eth0", "needs --control-plane-vip"),
        ] {
            let error = parse(rest).unwrap_err().to_string();
            assert!(error.contains(part), "{rest}: {error}");
        }
    }

    #[test]
    fn only_api_servers_campaign() {
        let expected = VirtualAddress::new("[fd00::9]:6443".parse().unwrap(), Some("eth1".to_owned()));
        assert_eq!(parse("fd00::9 --control-plane-vip-interface=eth1").unwrap(), (Some(expected), vec![]));
        let (vip, warnings) = parse("10.0.0.9 --disable-apiserver").unwrap();
        assert!(vip.is_none() && warnings[0].contains("--disable-apiserver"));
    }
}
