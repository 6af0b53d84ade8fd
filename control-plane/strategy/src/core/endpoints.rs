//! Endpoints, and the addresses that an endpoint may have.
//!
//! Upstream: `pkg/registry/core/endpoint`, and `ValidateEndpoints` in `pkg/apis/core/validation`.

use std::net::IpAddr;

use skiff_kube::Object;
use skiff_kube::core::{EndpointAddress, EndpointSubset, Endpoints};

use crate::prelude::*;

impl Strategy for Endpoints {
    fn set_defaults(&mut self) {
        let ports = self.subsets.items_mut().iter_mut().flat_map(|subset| subset.ports.items_mut());
        ports.for_each(|port| port.protocol.default_to("TCP"));
    }

    fn validate(&self, errors: &mut ErrorList) {
        for (path, subset) in Path::default().items("subsets", &self.subsets) {
            if addresses(subset, &path).next().is_none() {
                errors.required(&path, "must specify `addresses` or `notReadyAddresses`");
            }
            addresses(subset, &path).for_each(|(path, address)| validate_address(address, &path, errors));
            for (path, port) in path.items("ports", &subset.ports) {
                if port.name.is_some() || subset.ports.items().len() > 1 {
                    errors.required_valid(path.child("name"), port.name.text(), validation::dns1123_label);
                }
                errors.invalid_each(path.child("port"), port.port, validation::port_number(port.port));
                validate_protocols(port.protocol.text(), port.app_protocol.as_deref(), &path, errors);
            }
        }
    }

    fn warnings(&self, _old: Option<&Self>) -> Vec<String> {
        if self.label("endpoints.kubernetes.io/managed-by") == Some("endpoint-controller") {
            return Vec::new();
        }
        let subsets = Path::default().items("subsets", &self.subsets);
        let addresses = subsets.flat_map(|(path, subset)| addresses(subset, &path));
        addresses
            .filter_map(|(path, address)| validation::ip_warnings(&address.ip, path.child("ip")))
            .collect()
    }
}

fn addresses<'a>(
    subset: &'a EndpointSubset,
    path: &Path,
) -> impl Iterator<Item = (Path, &'a EndpointAddress)> + use<'a> {
    path.items("addresses", &subset.addresses)
        .chain(path.items("notReadyAddresses", &subset.not_ready_addresses))
}

fn validate_address(address: &EndpointAddress, path: &Path, errors: &mut ErrorList) {
    validation::validate_legacy_ip(&address.ip, path.child("ip"), errors);
    if let Some(hostname) = &address.hostname {
        errors.invalid_each(path.child("hostname"), hostname, validation::dns1123_label(hostname));
    }
    if let Some(node) = &address.node_name {
        errors.invalid_each(path.child("nodeName"), node, validation::dns1123_subdomain(node));
    }
    validate_endpoint_ip(&address.ip, &path.child("ip"), errors);
}

/// Validates `protocol` and `appProtocol` of the port at `path`.
pub(crate) fn validate_protocols(
    protocol: &str,
    app_protocol: Option<&str>,
    path: &Path,
    errors: &mut ErrorList,
) {
    errors.one_of(path.child("protocol"), protocol, &["SCTP", "TCP", "UDP"]);
    if let Some(name) = app_protocol {
        errors.invalid_each(path.child("appProtocol"), name, validation::qualified_name(name));
    }
}

/// Validates that an address means the same on every host. Upstream: `ValidateEndpointIP`.
pub(crate) fn validate_endpoint_ip(text: &str, path: &Path, errors: &mut ErrorList) {
    match validation::parse_ip_sloppy(text) {
        None => errors.invalid(path, text, "must be a valid IP address"),
        Some(address) if address.is_unspecified() => {
            errors.invalid(path, text, format!("may not be unspecified ({text})"))
        }
        Some(address) => {
            if let Some(range) = local_range(address) {
                errors.invalid(path, text, format!("may not be in the {range}"));
            }
        }
    }
}

/// Whether Endpoints and EndpointSlices may hold an address.
pub fn is_endpoint_ip(address: IpAddr) -> bool {
    !address.is_unspecified() && local_range(address).is_none()
}

/// The host-local or link-local range that holds an address.
fn local_range(address: IpAddr) -> Option<&'static str> {
    let (is_unicast, is_multicast) = match address {
        IpAddr::V4(address) => (address.is_link_local(), matches!(address.octets(), [224, 0, 0, _])),
        IpAddr::V6(address) => (address.is_unicast_link_local(), address.segments()[0] & 0xff0f == 0xff02),
    };
    match () {
        () if address.is_loopback() => Some("loopback range (127.0.0.0/8, ::1/128)"),
        () if is_unicast => Some("link-local range (169.254.0.0/16, fe80::/10)"),
        () if is_multicast => Some("link-local multicast range (224.0.0.0/24, ff02::/10)"),
        () => None,
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::{assert_errors, create_with};

    const ENDPOINTS: &str = "{apiVersion: v1, kind: Endpoints, metadata: {name: a}}";

    #[test]
    fn addresses_are_not_local() {
        for ip in
            ["0.0.0.0", "127.0.0.2", "::1", "169.254.0.7", "fe80::7", "224.0.0.1", "ff12::1", "010.0.0.1"]
        {
            let written = create_with(ENDPOINTS, &format!("{{subsets: [{{addresses: [{{ip: '{ip}'}}]}}]}}"));
            assert_eq!(written.errors, ["subsets[0].addresses[0].ip: FieldValueInvalid"], "{ip}");
        }
        let written = create_with(ENDPOINTS, "{subsets: [{notReadyAddresses: [{ip: '2001:DB8::1'}]}]}");
        assert_eq!((written.errors.len(), written.warnings.len()), (0, 1));
    }

    #[test]
    fn a_subset_has_addresses_and_named_ports() {
        assert_errors(
            ENDPOINTS,
            &[
                ("{subsets: [{ports: [{port: 80}]}]}", "subsets[0]: FieldValueRequired"),
                (
                    "{subsets: [{addresses: [{ip: 10.0.0.1}], ports: [{port: 80}, {name: b, port: 0}]}]}",
                    "subsets[0].ports[0].name: FieldValueRequired; subsets[0].ports[1].port: FieldValueInvalid",
                ),
            ],
        );
    }
}
