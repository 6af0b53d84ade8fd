//! The cluster's IP families: the defaults that follow from them, and the flags that must agree on them.
//!
//! K3s: `GetDefaultAddresses` of `pkg/util`, and `validateNetworkConfiguration` of `pkg/cli/server`.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use ipnet::IpNet;
use skiff_apiserver::egress::EgressSelectorMode;
use skiff_apiserver::{Network as ServiceCidr, Ranges};
use skiff_control_plane::join::{ServerUrl, critical};
use skiff_control_plane::layout::Layout;
use skiff_control_plane::node_address;
use skiff_control_plane::pki::CertificateInfo;

use super::addresses;
use crate::cli::Settings;
use crate::component_args::{APISERVER, values_with_default};

/// The defaults of a cluster whose primary family is IPv6.
const IPV6_DEFAULTS: [(&str, &str); 2] =
    [("cluster-cidr", "fd00:42::/56"), ("service-cidr", "fd00:43::/112")];
/// The ClusterIP of the `kubernetes` Service with the default CIDR of IPv4, and of IPv6.
const DEFAULT_API_ADDRESSES: [(&str, bool); 2] = [("10.43.0.1", false), ("fd00:43::1", true)];
/// A server that has run has it.
const SERVING_CERTIFICATE: &str = "serving-kube-apiserver.crt";

/// The cluster's address ranges. In each list the primary family is first.
pub(in crate::server) struct Network {
    pub(in crate::server) cluster_cidrs: Vec<IpNet>,
    pub(in crate::server) service_cidrs: Vec<ServiceCidr>,
    /// The primary Service CIDR and the NodePort range.
    pub(in crate::server) ranges: Ranges,
    pub(in crate::server) egress_selector_mode: EgressSelectorMode,
}

/// The name of an IP family.
pub(in crate::server) fn family(is_ipv6: bool) -> &'static str {
    if is_ipv6 { "IPv6" } else { "IPv4" }
}

/// Adds the defaults of `--cluster-cidr`, `--service-cidr`, `--cluster-dns` and `--bind-address` that depend on other
/// flags and on the host.
pub(super) fn with_derived_defaults(
    settings: &Settings,
    layout: &Layout,
    server: Option<&ServerUrl>,
) -> Result<Settings, String> {
    let mut settings = settings.clone();
    let (own, external) = (own_addresses(&settings)?, addresses(&settings, "node-external-ip")?);
    let is_ipv6 = given_family(&settings)
        .or_else(|| family_so_far(layout))
        .or_else(|| own.first().map(|(_, address)| address.is_ipv6()))
        .unwrap_or_else(|| is_ipv6_host(&settings, server));
    if is_ipv6 {
        IPV6_DEFAULTS.into_iter().for_each(|(flag, cidr)| settings.derive_default(flag, cidr.to_owned()));
    }
    let dns = default_dns(&settings)?;
    if !dns.is_empty() {
        settings.derive_default("cluster-dns", dns);
    }
    let node = addresses(&settings, "node-ip")?;
    let mut own = own.iter().map(|(_, address)| address).chain(&node).chain(&external);
    if own.any(IpAddr::is_ipv6) || settings.text("cluster-cidr").contains(':') {
        // IPv4 too.
        settings.derive_default("bind-address", "::".to_owned());
    }
    Ok(settings)
}

/// The default of `--cluster-dns` for the Service CIDRs.
pub(super) fn default_dns(settings: &Settings) -> Result<String, String> {
    let cidrs = service_cidrs(settings)?;
    Ok(cidrs
        .iter()
        .filter_map(ServiceCidr::dns)
        .map(|address| address.to_string())
        .collect::<Vec<_>>()
        .join(","))
}

/// The addresses that must be of the primary family, with their flags.
fn own_addresses(settings: &Settings) -> Result<Vec<(&'static str, IpAddr)>, String> {
    let mut own = Vec::new();
    for flag in ["node-ip", "advertise-address"] {
        own.extend(addresses(settings, flag)?.first().map(|address| (flag, *address)));
    }
    Ok(own)
}

/// Whether the first CIDR that was given is IPv6.
fn given_family(settings: &Settings) -> Option<bool> {
    let mut given = IPV6_DEFAULTS.into_iter().filter(|(flag, _)| settings.given(flag));
    given.find_map(|(flag, _)| settings.list(flag).first().map(|cidr| cidr.contains(':')))
}

/// Whether this server last ran with the default CIDRs of IPv6, by its serving certificate. A cluster must not
/// change its family because a route came up late, or because an earlier release had only the IPv4 defaults.
fn family_so_far(layout: &Layout) -> Option<bool> {
    let pem = std::fs::read(layout.tls().join(SERVING_CERTIFICATE)).ok()?;
    let names = CertificateInfo::all(&pem).ok()?.into_iter().next()?.names;
    let mut defaults = DEFAULT_API_ADDRESSES.into_iter();
    defaults.find(|(address, _)| names.iter().any(|name| name == address)).map(|(_, is_ipv6)| is_ipv6)
}

/// Whether the node's address will be detected as IPv6.
fn is_ipv6_host(settings: &Settings, server: Option<&ServerUrl>) -> bool {
    let interface = settings.text("flannel-iface");
    let address = match interface.is_empty() {
        true => node_address::own_address(None)
            .ok()
            .or_else(|| server?.host().parse().ok())
            .or_else(node_address::own_ipv6_address),
        // An interface without an address is reported at the start.
        false => node_address::of_interface(interface).ok().and_then(|addresses| addresses.first().copied()),
    };
    address.is_some_and(|address| address.is_ipv6())
}

/// Keeps the order of the lists whose first item is of the primary family: it must match on all servers, and
/// agents learn it from there.
pub(super) fn in_order(mut critical: critical::Settings, settings: &Settings) -> critical::Settings {
    for flag in ["cluster-cidr", "service-cidr", "cluster-dns"] {
        critical.set(flag, &settings.list(flag).join(","));
    }
    critical
}

impl Network {
    /// # Errors
    /// A flag is invalid, or two of a new server are of different families; the message names them.
    pub(super) fn from_settings(
        settings: &Settings,
        layout: &Layout,
        warnings: &mut Vec<String>,
    ) -> Result<Network, String> {
        let parse =
            |text: &String| text.parse().map_err(|_| format!("--cluster-cidr: invalid CIDR {text:?}"));
        let cluster_cidrs = settings.list("cluster-cidr").iter().map(parse).collect::<Result<_, _>>()?;
        let service_cidrs = service_cidrs(settings)?;
        let primary = *service_cidrs.first().ok_or("--service-cidr: at least one CIDR is required")?;
        let network = Network {
            cluster_cidrs,
            service_cidrs,
            ranges: Ranges { network: primary, ports: node_ports(settings)? },
            egress_selector_mode: match settings.text("egress-selector-mode") {
                "disabled" => EgressSelectorMode::Disabled,
                "pod" => EgressSelectorMode::Pod,
                "cluster" => EgressSelectorMode::Cluster,
                _ => EgressSelectorMode::Agent,
            },
        };
        for checked in [network.check_cidrs(warnings), network.check_addresses(settings, warnings)] {
            match checked {
                // Earlier releases started with such flags.
                Err(problem) if layout.tls().join(SERVING_CERTIFICATE).exists() => warnings.push(problem),
                checked => checked?,
            }
        }
        Ok(network)
    }

    pub(in crate::server) fn is_ipv6_primary(&self) -> bool {
        self.ranges.network.first().is_ipv6()
    }

    fn check_cidrs(&self, warnings: &mut Vec<String>) -> Result<(), String> {
        for (index, services) in self.service_cidrs.iter().enumerate() {
            let is_ipv6 = services.first().is_ipv6();
            match self.cluster_cidrs.get(index) {
                Some(pods) if pods.addr().is_ipv6() == is_ipv6 => {}
                Some(pods) => {
                    return Err(format!(
                        "--cluster-cidr {pods} and --service-cidr {services} are of different IP families: list the \
                         families in the same order in both"
                    ));
                }
                None => warnings.push(format!(
                    "--service-cidr {services} is {0}, but --cluster-cidr has no {0} CIDR, so pods cannot use it",
                    family(is_ipv6)
                )),
            }
        }
        Ok(())
    }

    fn check_addresses(&self, settings: &Settings, warnings: &mut Vec<String>) -> Result<(), String> {
        let is_ipv6 = self.is_ipv6_primary();
        let own = own_addresses(settings)?;
        if let Some((flag, address)) = own.iter().find(|(_, address)| address.is_ipv6() != is_ipv6) {
            let problem = format!(
                "--{flag} {address} is {}, but the cluster's primary IP family, that of --service-cidr {}, is {}",
                family(!is_ipv6),
                self.ranges.network,
                family(is_ipv6)
            );
            // With the default CIDRs, the family may be that of the server's earlier runs.
            if IPV6_DEFAULTS.iter().any(|(flag, _)| settings.origin(flag).is_some()) {
                return Err(problem);
            }
            warnings.push(format!("{problem}: pods cannot reach this server through the kubernetes Service"));
        }
        let bind = settings.text("bind-address");
        if is_ipv6 && !bind.contains(':') {
            warnings.push(format!(
                "--bind-address {bind} is IPv4: the server does not listen on its IPv6 address"
            ));
        }
        Ok(())
    }
}

fn service_cidrs(settings: &Settings) -> Result<Vec<ServiceCidr>, String> {
    let mut cidrs: Vec<ServiceCidr> = Vec::new();
    for text in settings.list("service-cidr") {
        let cidr: ServiceCidr = text.parse().map_err(|problem| format!("--service-cidr: {problem}"))?;
        if cidrs.iter().any(|other| other.first().is_ipv6() == cidr.first().is_ipv6()) {
            return Err(format!(
                "--service-cidr: cannot add {text:?}: at most one CIDR per IP family is allowed"
            ));
        }
        cidrs.push(cidr);
    }
    Ok(cidrs)
}

/// `FIRST-LAST`, `FIRST+OFFSET` or one port. As in K3s, the API server's own flag wins.
fn node_ports(settings: &Settings) -> Result<RangeInclusive<u16>, String> {
    let flag = "service-node-port-range";
    let text =
        values_with_default(&APISERVER.args(settings), flag, settings.text(flag)).pop().unwrap_or_default();
    let (first, second) = text.split_once(['-', '+']).unwrap_or((&text, &text));
    let [first, second] = [first, second].map(|number| number.trim().parse::<u16>().ok());
    let ports = first.zip(second).and_then(|(first, second)| {
        let last = if text.contains('+') { first.checked_add(second)? } else { second };
        Some(first.max(1)..=last).filter(|range| !range.is_empty())
    });
    ports.ok_or_else(|| {
        format!(
            "--service-node-port-range: invalid port range {text:?}; expected a range such as 30000-32767"
        )
    })
}
