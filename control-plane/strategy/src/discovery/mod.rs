//! The API group `discovery.k8s.io`: EndpointSlices.
//!
//! Upstream: `pkg/apis/discovery`, and `pkg/registry/discovery/endpointslice`.

use std::collections::HashSet;

use skiff_kube::Object;
use skiff_kube::api::discovery::v1::{Endpoint, EndpointHints, EndpointSlice};

use crate::core::endpoints::{validate_endpoint_ip, validate_protocols};
use crate::core::service::IpFamily;
use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[kind::<EndpointSlice>()];

const MAX_ENDPOINTS: usize = 1000;
const MAX_ADDRESSES: usize = 100;
const MAX_PORTS: usize = 20_000;
/// For zones, and for nodes.
const MAX_HINTS: usize = 8;
/// The controllers that copy addresses from other objects, and so are not warned about them.
const CONTROLLERS: [&str; 2] =
    ["endpointslice-controller.k8s.io", "endpointslicemirroring-controller.k8s.io"];

impl Strategy for EndpointSlice {
    fn set_defaults(&mut self) {
        for port in self.ports.items_mut() {
            port.name.get_or_insert_default();
            port.protocol.get_or_insert_with(|| "TCP".to_owned());
        }
    }

    fn prepare_for_create(&mut self) {
        drop_empty_lists(self);
        drop_topology(self);
    }

    fn prepare_for_update(&mut self, old: &Self) {
        drop_empty_lists(self);
        let has_other_endpoints = self.endpoints.items() != old.endpoints.items();
        if has_other_endpoints || self.metadata.labels != old.metadata.labels {
            self.metadata.generation = Some(old.metadata.generation.unwrap_or(0).saturating_add(1));
        }
        if has_other_endpoints {
            drop_topology(self);
        }
    }

    fn validate(&self, errors: &mut ErrorList) {
        errors.required_one_of("addressType", &self.address_type, &["FQDN", "IPv4", "IPv6"]);
        let mut names = HashSet::new();
        for (path, port) in
            at_most(MAX_PORTS, &Path::default(), "ports", &self.ports, errors).into_iter().flatten()
        {
            let name = port.name.text();
            if !name.is_empty() {
                errors.invalid_each(path.child("name"), name, validation::dns1123_label(name));
            }
            if !names.insert(name) {
                errors.duplicate(path.child("name"), name);
            }
            validate_protocols(port.protocol.text(), port.app_protocol.as_deref(), &path, errors);
        }
        let endpoints = at_most(MAX_ENDPOINTS, &Path::default(), "endpoints", &self.endpoints, errors);
        for (path, endpoint) in endpoints.into_iter().flatten() {
            validate_endpoint(endpoint, &self.address_type, &path, errors);
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        self.validate(errors);
        if self.endpoints == old.endpoints {
            errors.retain(|error| !error.field.starts_with("endpoints"));
        }
        errors.immutable("addressType", &self.address_type, &old.address_type);
    }

    fn warnings(&self, old: Option<&Self>) -> Vec<String> {
        let mut warnings = Vec::new();
        if old.is_none() && self.address_type == "FQDN" {
            warnings.push("spec.addressType: FQDN endpoints are deprecated".to_owned());
        }
        let manager = self.label("endpointslice.kubernetes.io/managed-by");
        if !manager.is_some_and(|manager| CONTROLLERS.contains(&manager)) {
            let endpoints = Path::default().items("endpoints", &self.endpoints);
            let addresses =
                endpoints.flat_map(|(path, endpoint)| path.each("addresses", &endpoint.addresses));
            warnings.extend(addresses.filter_map(|(path, address)| validation::ip_warnings(address, path)));
        }
        warnings
    }
}

/// Upstream stores an empty list as `null`, so `[]` for `null` is no change of the generation.
fn drop_empty_lists(slice: &mut EndpointSlice) {
    slice.endpoints.take_if(|endpoints| endpoints.is_empty());
    slice.ports.take_if(|ports| ports.is_empty());
}

/// `deprecatedTopology` is read-only.
fn drop_topology(slice: &mut EndpointSlice) {
    slice.endpoints.items_mut().iter_mut().for_each(|endpoint| endpoint.deprecated_topology = None);
}

/// The items of the list in `field` with their paths, unless there are too many.
fn at_most<'a, T>(
    max: usize,
    parent: &Path,
    field: &str,
    list: &'a Option<Vec<T>>,
    errors: &mut ErrorList,
) -> Option<impl Iterator<Item = (Path, &'a T)> + use<'a, T>> {
    if list.items().len() > max {
        errors.too_many(parent.child(field), list.items().len(), max);
        return None;
    }
    Some(parent.items(field, list))
}

fn validate_endpoint(endpoint: &Endpoint, address_type: &str, path: &Path, errors: &mut ErrorList) {
    let list = path.child("addresses");
    match endpoint.addresses.len() {
        0 => errors.required(&list, "must contain at least 1 address"),
        count if count > MAX_ADDRESSES => errors.too_many(&list, count, MAX_ADDRESSES),
        _ => {}
    }
    for (path, address) in path.each("addresses", &endpoint.addresses) {
        let before = errors.len();
        match address_type {
            "IPv4" => drop(validation::validate_legacy_ip(address, &path, errors)),
            "IPv6" => validation::validate_ip(address, &path, errors),
            "FQDN" => {
                validation::validate_fully_qualified_domain_name(address, &path, errors);
                continue;
            }
            _ => continue,
        }
        if let Some(parsed) = validation::parse_ip_sloppy(address).filter(|_| errors.len() == before) {
            if IpFamily::of(parsed).name() != address_type {
                errors.invalid(&list, address, format!("must be an {address_type} address"));
            }
            validate_endpoint_ip(address, &path, errors);
        }
    }
    if let Some(node) = &endpoint.node_name {
        errors.invalid_each(path.child("nodeName"), node, validation::dns1123_subdomain(node));
    }
    if let Some(hostname) = &endpoint.hostname {
        errors.invalid_each(path.child("hostname"), hostname, validation::dns1123_label(hostname));
    }
    if let Some(hints) = &endpoint.hints {
        validate_hints(hints, &path.child("hints"), errors);
    }
}

fn validate_hints(hints: &EndpointHints, path: &Path, errors: &mut ErrorList) {
    let Some(zones) = at_most(MAX_HINTS, path, "forZones", &hints.for_zones, errors) else { return };
    validate_hint_names(zones.map(|(path, zone)| (path, &zone.name)), validation::label_value, errors);
    let Some(nodes) = at_most(MAX_HINTS, path, "forNodes", &hints.for_nodes, errors) else { return };
    validate_hint_names(nodes.map(|(path, node)| (path, &node.name)), validation::dns1123_subdomain, errors);
}

fn validate_hint_names<'a>(
    hints: impl Iterator<Item = (Path, &'a String)>,
    format: NameFormat,
    errors: &mut ErrorList,
) {
    let mut names = HashSet::new();
    for (path, name) in hints {
        if !names.insert(name) {
            errors.duplicate(path.child("name"), name);
        }
        errors.invalid_each(path.child("name"), name, format(name));
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::{assert_errors, update};

    const SLICE: &str =
        "{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: a, generation: 1},
        addressType: IPv4, endpoints: [{addresses: [10.0.0.1]}], ports: [{port: 80}]}";

    #[test]
    fn addresses_have_the_type_of_the_slice() {
        assert_errors(
            SLICE,
            &[
                ("{addressType: null}", "addressType: FieldValueRequired"),
                ("{addressType: IPv6}", "endpoints[0].addresses: FieldValueInvalid"),
                (
                    "{addressType: FQDN, endpoints: [{addresses: [db]}]}",
                    "endpoints[0].addresses[0]: FieldValueInvalid",
                ),
                ("{endpoints: [{addresses: [127.0.0.1]}]}", "endpoints[0].addresses[0]: FieldValueInvalid"),
                ("{endpoints: [{}]}", "endpoints[0].addresses: FieldValueRequired"),
                (
                    "{endpoints: [{addresses: [10.0.0.1], hints: {forZones: [{name: a}, {name: a}]}}]}",
                    "endpoints[0].hints.forZones[1].name: FieldValueDuplicate",
                ),
                ("{ports: [{port: 80}, {port: 81}]}", "ports[1].name: FieldValueDuplicate"),
                (&format!("{{endpoints: [{}{{}}]}}", "{}, ".repeat(1000)), "endpoints: FieldValueTooMany"),
            ],
        );
        assert_eq!(update(SLICE, "{addressType: IPv6}").errors, ["addressType: FieldValueInvalid"]);
    }

    #[test]
    fn the_generation_follows_labels_but_not_annotations() {
        let generation = |change| update(SLICE, change).object["metadata"]["generation"].clone();
        assert_eq!(generation("{metadata: {labels: {a: b}}}"), 2);
        assert_eq!(generation("{metadata: {annotations: {a: b}}}"), 1);
    }
}
