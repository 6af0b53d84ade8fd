//! Validation of the spec of a pod or template.
//!
//! Upstream: `ValidatePodSpec` in `pkg/apis/core/validation`.

use std::collections::HashSet;

use skiff_kube::core::PodSpec;
use skiff_kube::meta::ObjectMeta;

use super::container::Scope;
use super::{annotations, env, os, resources, security, validate_format};
use crate::core::{scheduling, volume};
use crate::meta;
use crate::prelude::*;

/// The limits of `resolv.conf`.
const MAX_NAMESERVERS: usize = 3;
const MAX_SEARCHES: usize = 32;
const MAX_SEARCH_LIST_BYTES: usize = 2048;
const MAX_HOSTNAME_BYTES: usize = 64;

/// Validates the spec at `path`; `pod` is absent for a template.
pub(super) fn validate(spec: &PodSpec, pod: Option<&ObjectMeta>, path: &Path, errors: &mut ErrorList) {
    let volumes = volume::validate_volumes(spec.volumes.items(), pod, &path.child("volumes"), errors);
    let claims = spec.resource_claims.items().iter().map(|claim| claim.name.as_str());
    let scope = Scope {
        spec,
        volumes: volumes.into_iter().map(|volume| (volume.name.as_str(), volume)).collect(),
        claims: claims.filter(|name| !name.is_empty()).collect(),
    };
    validate_resource_claims(spec, pod, path, errors);
    scope.validate_containers(path, errors);
    resources::validate_pod_level(spec, &scope.claims, path, errors);
    validate_host_network_ports(spec, path, errors);
    errors.required_one_of(
        path.child("restartPolicy"),
        spec.restart_policy.text(),
        &["Always", "OnFailure", "Never"],
    );
    let dns_policies = ["ClusterFirstWithHostNet", "ClusterFirst", "Default", "None"];
    errors.required_one_of(path.child("dnsPolicy"), spec.dns_policy.text(), &dns_policies);
    meta::validate_labels(spec.node_selector.as_ref(), &path.child("nodeSelector"), errors);
    if let Some(context) = &spec.security_context {
        security::validate_pod_context(context, spec, &path.child("securityContext"), errors);
    }
    if let Some(affinity) = &spec.affinity {
        scheduling::validate_affinity(affinity, &path.child("affinity"), errors);
    }
    validate_dns_config(spec, &path.child("dnsConfig"), errors);
    validate_gates(spec, path, errors);
    let constraints = spec.topology_spread_constraints.items();
    scheduling::validate_topology_spread(constraints, &path.child("topologySpreadConstraints"), errors);
    os::validate_host_process(spec, path, errors);
    security::validate_host_users(spec, path, errors);
    validate_hostname_override(spec, path, errors);
    validate_format(
        path,
        "serviceAccountName",
        &spec.service_account_name,
        validation::dns1123_subdomain,
        errors,
    );
    validate_format(path, "nodeName", &spec.node_name, validation::dns1123_subdomain, errors);
    if let Some(seconds) = spec.active_deadline_seconds {
        let problems = validation::in_range(seconds, 1, i32::MAX.into());
        errors.invalid_each(path.child("activeDeadlineSeconds"), seconds, problems);
    }
    validate_format(path, "hostname", &spec.hostname, validation::dns1123_label, errors);
    validate_format(path, "subdomain", &spec.subdomain, validation::dns1123_label, errors);
    scheduling::validate_tolerations(spec.tolerations.items(), &path.child("tolerations"), errors);
    for (path, alias) in path.items("hostAliases", &spec.host_aliases) {
        validation::validate_legacy_ip(&alias.ip, path.child("ip"), errors);
        for (path, hostname) in path.items("hostnames", &alias.hostnames) {
            errors.invalid_each(path, hostname, validation::dns1123_subdomain(hostname));
        }
    }
    validate_format(
        path,
        "priorityClassName",
        &spec.priority_class_name,
        validation::dns1123_subdomain,
        errors,
    );
    validate_format(
        path,
        "runtimeClassName",
        &spec.runtime_class_name,
        validation::dns1123_subdomain,
        errors,
    );
    if let Some(policy) = &spec.preemption_policy {
        errors.required_one_of(path.child("preemptionPolicy"), policy, &["PreemptLowerPriority", "Never"]);
    }
    if let Some(overhead) = &spec.overhead {
        resources::validate_overhead(overhead, &path.child("overhead"), errors);
    }
    os::validate(spec, path, errors);
    env::validate_file_volumes(spec, path, errors);
}

pub(super) fn validate_resource_claims(
    spec: &PodSpec,
    pod: Option<&ObjectMeta>,
    path: &Path,
    errors: &mut ErrorList,
) {
    let mut names = HashSet::new();
    for (path, claim) in path.items("resourceClaims", &spec.resource_claims) {
        if pod.is_some_and(annotations::is_mirror) {
            return errors.forbidden(super::update::NO_PATH, "static pods do not support resource claims");
        }
        match claim.name.is_empty() || names.insert(&claim.name) {
            true => errors.required_valid(path.child("name"), &claim.name, validation::dns1123_label),
            false => errors.duplicate(path.child("name"), &claim.name),
        }
        let (name, template) = (&claim.resource_claim_name, &claim.resource_claim_template_name);
        if name.is_some() == template.is_some() {
            let detail = match name {
                Some(_) => {
                    "at most one of `resourceClaimName` or `resourceClaimTemplateName` may be specified"
                }
                None => "must specify one of: `resourceClaimName`, `resourceClaimTemplateName`",
            };
            errors.invalid(&path, claim, detail);
        }
        validate_format(&path, "resourceClaimName", name, validation::dns1123_subdomain, errors);
        validate_format(&path, "resourceClaimTemplateName", template, validation::dns1123_subdomain, errors);
    }
}

fn validate_host_network_ports(spec: &PodSpec, path: &Path, errors: &mut ErrorList) {
    if spec.host_network != Some(true) {
        return;
    }
    for (path, container) in path.each("containers", &spec.containers) {
        for (path, port) in path.items("ports", &container.ports) {
            if let Some(number) = port.host_port.filter(|number| *number != port.container_port) {
                let detail = "must match `containerPort` when `hostNetwork` is true";
                errors.invalid(path.child("hostPort"), number, detail);
            }
        }
    }
}

fn validate_dns_config(spec: &PodSpec, path: &Path, errors: &mut ErrorList) {
    let is_only_source = spec.dns_policy.text() == "None";
    let config = match &spec.dns_config {
        None if is_only_source => {
            return errors.required(path, "must provide `dnsConfig` when `dnsPolicy` is None");
        }
        None => return,
        Some(config) => config,
    };
    let (nameservers, searches) = (config.nameservers.items(), config.searches.items());
    if is_only_source && nameservers.is_empty() {
        let detail = "must provide at least one DNS nameserver when `dnsPolicy` is None";
        return errors.required(path.child("nameservers"), detail);
    }
    if nameservers.len() > MAX_NAMESERVERS {
        let detail = format!("must not have more than {MAX_NAMESERVERS} nameservers");
        errors.invalid(path.child("nameservers"), nameservers, detail);
    }
    for (path, address) in path.each("nameservers", nameservers) {
        validation::validate_legacy_ip(address, path, errors);
    }
    if searches.len() > MAX_SEARCHES {
        let detail = format!("must not have more than {MAX_SEARCHES} search paths");
        errors.invalid(path.child("searches"), searches, detail);
    }
    if searches.join(" ").len() > MAX_SEARCH_LIST_BYTES {
        let detail = format!(
            "must not have more than {MAX_SEARCH_LIST_BYTES} characters (including spaces) in the search list"
        );
        errors.invalid(path.child("searches"), searches, detail);
    }
    for (path, domain) in path.each("searches", searches).filter(|(_, domain)| *domain != ".") {
        let domain = domain.strip_suffix('.').unwrap_or(domain);
        errors.invalid_each(path, domain, validation::dns1123_subdomain_with_underscore(domain));
    }
    for (path, _) in
        path.items("options", &config.options).filter(|(_, option)| option.name.text().is_empty())
    {
        errors.required(path, "must not be empty");
    }
}

fn validate_gates(spec: &PodSpec, path: &Path, errors: &mut ErrorList) {
    for (path, gate) in path.items("readinessGates", &spec.readiness_gates) {
        let type_ = &gate.condition_type;
        errors.invalid_each(path.child("conditionType"), type_, validation::qualified_name(type_));
    }
    let mut names = HashSet::new();
    for (path, gate) in path.items("schedulingGates", &spec.scheduling_gates) {
        errors.invalid_each(&path, &gate.name, validation::qualified_name(&gate.name));
        if !names.insert(&gate.name) {
            errors.duplicate(&path, &gate.name);
        }
    }
}

fn validate_hostname_override(spec: &PodSpec, path: &Path, errors: &mut ErrorList) {
    let Some(hostname) = &spec.hostname_override else { return };
    let path = path.child("hostnameOverride");
    for (name, value) in
        [("setHostnameAsFQDN", spec.set_hostname_as_fqdn), ("hostNetwork", spec.host_network)]
    {
        if value == Some(true) {
            errors.forbidden(&path, format!("may not be specified when {name} is true"));
        }
    }
    if hostname.len() > MAX_HOSTNAME_BYTES {
        errors.too_long(&path, MAX_HOSTNAME_BYTES);
    }
    errors.invalid_each(&path, hostname, validation::dns1123_subdomain(hostname));
}
