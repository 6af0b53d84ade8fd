//! NetworkPolicies.

use skiff_kube::IntOrString;
use skiff_kube::api::networking::v1::{
    IPBlock, NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec,
};

use crate::meta::validate_label_selector;
use crate::prelude::*;

const POLICY_TYPES: &[&str] = &["Ingress", "Egress"];

impl Strategy for NetworkPolicy {
    fn set_defaults(&mut self) {
        let spec = self.spec.get_or_insert_default();
        let ingress = spec.ingress.items_mut().iter_mut().map(|rule| &mut rule.ports);
        let egress = spec.egress.items_mut().iter_mut().map(|rule| &mut rule.ports);
        for port in ingress.chain(egress).flat_map(OptionalList::items_mut) {
            port.protocol.get_or_insert_with(|| "TCP".to_owned());
        }
        if spec.policy_types.is_none() {
            let egress = spec.egress.is_some().then_some("Egress");
            spec.policy_types = Some(["Ingress"].into_iter().chain(egress).map(str::to_owned).collect());
        }
    }

    fn validate(&self, errors: &mut ErrorList) {
        let Some(spec) = &self.spec else { return };
        validate_label_selector(spec.pod_selector.as_ref(), &Path::new("spec.podSelector"), errors);
        for rule in rules(spec) {
            rule.path.items("ports", rule.ports).for_each(|(path, port)| validate_port(port, &path, errors));
            rule.peers().for_each(|(path, peer)| validate_peer(peer, &path, errors));
        }
        if spec.policy_types.items().len() > POLICY_TYPES.len() {
            return errors.invalid(
                "spec.policyTypes",
                &spec.policy_types,
                "may not specify more than two policyTypes",
            );
        }
        for (path, policy_type) in Path::new("spec").items("policyTypes", &spec.policy_types) {
            errors.one_of(path, policy_type, POLICY_TYPES);
        }
    }

    fn warnings(&self, _old: Option<&Self>) -> Vec<String> {
        let mut warnings = Vec::new();
        for (path, peer) in self.spec.iter().flat_map(rules).flat_map(|rule| rule.peers()) {
            let Some(block) = &peer.ip_block else { continue };
            let cidrs = [(path.child("ipBlock.cidr"), &block.cidr)]
                .into_iter()
                .chain(path.items("ipBlock.except", &block.except));
            warnings.extend(cidrs.flat_map(|(path, cidr)| validation::cidr_warnings(cidr, path)));
        }
        warnings
    }
}

/// An ingress or egress rule.
struct Rule<'a> {
    path: Path,
    ports: &'a Option<Vec<NetworkPolicyPort>>,
    peers_field: &'static str,
    peers: &'a Option<Vec<NetworkPolicyPeer>>,
}

impl<'a> Rule<'a> {
    fn peers(&self) -> impl Iterator<Item = (Path, &'a NetworkPolicyPeer)> + use<'a> {
        self.path.items(self.peers_field, self.peers)
    }
}

fn rules(spec: &NetworkPolicySpec) -> impl Iterator<Item = Rule<'_>> {
    let (ingress, egress) =
        (Path::new("spec").items("ingress", &spec.ingress), Path::new("spec").items("egress", &spec.egress));
    ingress
        .map(|(path, rule)| Rule { path, ports: &rule.ports, peers_field: "from", peers: &rule.from })
        .chain(egress.map(|(path, rule)| Rule {
            path,
            ports: &rule.ports,
            peers_field: "to",
            peers: &rule.to,
        }))
}

fn validate_port(port: &NetworkPolicyPort, path: &Path, errors: &mut ErrorList) {
    errors.one_of(path.child("protocol"), port.protocol.text(), &["TCP", "UDP", "SCTP"]);
    match &port.port {
        Some(IntOrString::Int(number)) => {
            errors.invalid_each(path.child("port"), number, validation::port_number(*number))
        }
        Some(IntOrString::String(name)) => {
            errors.invalid_each(path.child("port"), name, validation::port_name(name))
        }
        None => {}
    }
    let Some(end) = port.end_port else { return };
    let path = path.child("endPort");
    match port.port {
        Some(IntOrString::Int(start)) => {
            if end < start {
                errors.invalid(&path, start, "must be greater than or equal to `port`");
            }
            errors.invalid_each(path, end, validation::port_number(end));
        }
        Some(IntOrString::String(_)) => {
            errors.invalid(path, end, "may not be specified when `port` is non-numeric")
        }
        None => errors.invalid(path, end, "may not be specified when `port` is not specified"),
    }
}

fn validate_peer(peer: &NetworkPolicyPeer, path: &Path, errors: &mut ErrorList) {
    validate_label_selector(peer.pod_selector.as_ref(), &path.child("podSelector"), errors);
    validate_label_selector(peer.namespace_selector.as_ref(), &path.child("namespaceSelector"), errors);
    if let Some(block) = &peer.ip_block {
        validate_ip_block(block, &path.child("ipBlock"), errors);
    }
    match (peer.pod_selector.is_some() || peer.namespace_selector.is_some(), peer.ip_block.is_some()) {
        (false, false) => errors.required(path, "must specify a peer"),
        (true, true) => errors.forbidden(path, "may not specify both ipBlock and another peer"),
        _ => {}
    }
}

fn validate_ip_block(block: &IPBlock, path: &Path, errors: &mut ErrorList) {
    if block.cidr.is_empty() {
        return errors.required(path.child("cidr"), "");
    }
    validation::validate_legacy_cidr(&block.cidr, path.child("cidr"), errors);
    let Some(cidr) = validation::parse_cidr_sloppy(&block.cidr) else { return };
    for (path, text) in path.items("except", &block.except) {
        validation::validate_legacy_cidr(text, &path, errors);
        let is_subset =
            |except: validation::IpNet| cidr.contains(&except) && except.prefix_len() > cidr.prefix_len();
        if !validation::parse_cidr_sloppy(text).is_none_or(is_subset) {
            errors.invalid(path, text, "must be a strict subset of `cidr`");
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::{assert_errors, create_with, yaml};

    const POLICY: &str = "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: a}}";

    #[test]
    fn policy_types_follow_the_rules() {
        let spec = &create_with(POLICY, "{spec: {egress: [{ports: [{port: 53}]}]}}").object["spec"];
        assert_eq!(spec["policyTypes"], yaml("[Ingress, Egress]"));
        assert_eq!(spec["egress"][0]["ports"][0]["protocol"], "TCP");
    }

    #[test]
    fn ports_and_peers_are_validated() {
        assert_errors(
            POLICY,
            &[
                ("{spec: {policyTypes: [ingress]}}", "spec.policyTypes[0]: FieldValueNotSupported"),
                (
                    "{spec: {ingress: [{ports: [{port: 80, endPort: 79}]}]}}",
                    "spec.ingress[0].ports[0].endPort: FieldValueInvalid",
                ),
                (
                    "{spec: {egress: [{ports: [{port: web, endPort: 90}]}]}}",
                    "spec.egress[0].ports[0].endPort: FieldValueInvalid",
                ),
                ("{spec: {ingress: [{from: [{}]}]}}", "spec.ingress[0].from[0]: FieldValueRequired"),
                (
                    "{spec: {egress: [{to: [{podSelector: {}, ipBlock: {cidr: 10.0.0.0/8}}]}]}}",
                    "spec.egress[0].to[0]: FieldValueForbidden",
                ),
                (
                    "{spec: {egress: [{to: [{ipBlock: {cidr: 10.0.0.0/8, except: [10.1.0.0/16, 10.0.0.0/8]}}]}]}}",
                    "spec.egress[0].to[0].ipBlock.except[1]: FieldValueInvalid",
                ),
            ],
        );
    }
}
