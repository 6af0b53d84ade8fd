//! What a spec may not ask for, and what it gets otherwise than written. Upstream: `validate` of
//! `pkg/controller/cluster/cluster.go`.

use std::net::IpAddr;

use ipnet::IpNet;
use skiff_apimachinery::validation;

use super::pods;
use crate::api::{ClusterSpec, Invalid, Mode, PolicySpec, SyncConfig};
use crate::credentials::SOURCES;
use crate::endpoint::ingress_hosts;

pub(super) const MAX_SERVERS: u32 = 7;
const MAX_AGENTS: u32 = 100;
/// The longest tag of an image.
const MAX_TAG: usize = 128;
/// Flags that the controller sets, or that would take the datastore out of its hands.
const RESERVED_FLAGS: &str = "advertise-address advertise-port cluster-cidr cluster-dns cluster-init cluster-reset d \
    data-dir datastore-endpoint disable-apiserver disable-etcd etcd-advertise-address https-listen-port node-name s \
    server service-cidr t token token-file url with-node-id";

fn refuse<T>(field: impl Into<String>, why: impl Into<String>) -> Result<T, Invalid> {
    Err(Invalid::new(field, why))
}

/// Checks the spec of a cluster in a namespace, whatever that has for a policy.
///
/// # Errors
/// The first field that is refused.
pub fn cluster(namespace: &str, spec: &ClusterSpec) -> Result<(), Invalid> {
    mode("mode", spec.mode)?;
    if !(1..=MAX_SERVERS).contains(&spec.servers) {
        return refuse("servers", format!("must be between 1 and {MAX_SERVERS}"));
    }
    if spec.agents > MAX_AGENTS {
        return refuse("agents", format!("must be at most {MAX_AGENTS}"));
    }
    let is_tag = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | '+');
    if spec.version.len() > MAX_TAG
        || !spec.version.chars().all(is_tag)
        || spec.version.starts_with(['.', '-', '+'])
    {
        return refuse("version", "must be a release of Skiff, such as v1.36.0+skiff1");
    }
    network(spec)?;
    expose(spec)?;
    secrets(namespace, spec)?;
    sync(&spec.sync)?;
    for (field, arguments) in [("serverArgs", &spec.server_args), ("agentArgs", &spec.agent_args)] {
        for word in pods::words(arguments) {
            let Some(flag) = word.strip_prefix('-') else { continue };
            let flag = flag.trim_start_matches('-').split('=').next().unwrap_or_default();
            if RESERVED_FLAGS.split_whitespace().any(|reserved| reserved == flag) {
                return refuse(field, format!("--{flag} is not supported: the controller decides on it"));
            }
        }
    }
    match spec.mode {
        Mode::Shared => shared(spec),
        _ if spec.mirror_host_nodes => refuse("mirrorHostNodes", "is for shared mode"),
        _ => Ok(()),
    }
}

/// Checks a policy's spec.
pub(super) fn policy(spec: &PolicySpec) -> Result<(), Invalid> {
    mode("allowedMode", spec.allowed_mode)?;
    sync(&spec.sync)
}

fn mode(field: &str, mode: Mode) -> Result<(), Invalid> {
    match mode {
        Mode::Hcp => refuse(field, "hcp is not supported; use shared or virtual"),
        _ => Ok(()),
    }
}

fn sync(sync: &SyncConfig) -> Result<(), Invalid> {
    match sync.priority_classes.enabled {
        true => refuse("sync.priorityClasses", "is not supported: a tenant could preempt the host's pods"),
        false => Ok(()),
    }
}

fn shared(spec: &ClusterSpec) -> Result<(), Invalid> {
    let unsupported = [
        ("clusterCIDR", !spec.cluster_cidr.is_empty(), "its pods have the host's addresses"),
        ("clusterDNS", !spec.cluster_dns.is_empty(), "the host allocates the address of its DNS"),
        ("agentArgs", !spec.agent_args.is_empty(), "it has no agents"),
    ];
    match unsupported.into_iter().find(|(_, is_set, _)| *is_set) {
        Some((field, _, why)) => refuse(field, format!("is not supported in shared mode: {why}")),
        None => Ok(()),
    }
}

fn network(spec: &ClusterSpec) -> Result<(), Invalid> {
    for (field, cidrs) in [("clusterCIDR", &spec.cluster_cidr), ("serviceCIDR", &spec.service_cidr)] {
        if let Some(bad) = cidrs.split_terminator(',').find(|cidr| cidr.parse::<IpNet>().is_err()) {
            return refuse(field, format!("{bad:?} is not a CIDR"));
        }
    }
    if let Some(bad) = spec.cluster_dns.split_terminator(',').find(|ip| ip.parse::<IpAddr>().is_err()) {
        return refuse("clusterDNS", format!("{bad:?} is not an IP address"));
    }
    let is_name =
        |name: &str| validation::dns1123_subdomain(&name.trim_start_matches("*.").to_lowercase()).is_empty();
    match spec.tls_sans.iter().find(|name| name.parse::<IpAddr>().is_err() && !is_name(name)) {
        Some(bad) => refuse("tlsSANs", format!("{bad:?} is neither a DNS name nor an IP address")),
        None => Ok(()),
    }
}

fn expose(spec: &ClusterSpec) -> Result<(), Invalid> {
    let expose = &spec.expose;
    if expose.ingress.is_some() && ingress_hosts(spec).next().is_none() {
        return refuse("expose.ingress", "needs a DNS name in spec.tlsSANs to route by");
    }
    for (field, ports) in [("loadBalancer", &expose.load_balancer), ("nodePort", &expose.node_port)] {
        let Some(ports) = ports else { continue };
        let is_port = |port: i32| validation::port_number(port).is_empty();
        // For k3k, a number that is no port turns the port off.
        if ports.etcd_port.is_some_and(is_port) {
            return refuse(
                format!("expose.{field}.etcdPort"),
                "is not supported: the datastore is never exposed",
            );
        }
        if ports.server_port.is_some_and(|port| !is_port(port)) {
            return refuse(format!("expose.{field}.serverPort"), "must be between 1 and 65535");
        }
    }
    Ok(())
}

fn secrets(namespace: &str, spec: &ClusterSpec) -> Result<(), Invalid> {
    let token =
        spec.token_secret_ref.iter().map(|secret| ("tokenSecretRef.namespace", secret.namespace.as_deref()));
    let addons =
        spec.addons.iter().map(|addon| ("addons.secretNamespace", Some(addon.secret_namespace.as_str())));
    for (field, named) in token.chain(addons) {
        if named.is_some_and(|named| !named.is_empty() && named != namespace) {
            return refuse(
                field,
                "must be the cluster's own: its author may have no right to another's Secrets",
            );
        }
    }
    if spec.addons.iter().any(|addon| !validation::dns1123_subdomain(&addon.secret_ref).is_empty()) {
        return refuse("addons.secretRef", "must be the name of a Secret");
    }
    if spec
        .secret_mounts
        .iter()
        .any(|mount| mount.secret_name.is_empty() || !mount.mount_path.starts_with('/'))
    {
        return refuse("secretMounts", "each needs a secretName and an absolute mountPath");
    }
    let mut sources = spec.custom_cas.iter().flat_map(|custom| custom.sources.keys());
    match sources.find(|source| SOURCES.iter().all(|(known, _)| known != source)) {
        Some(unknown) => refuse(format!("customCAs.sources.{unknown}"), "unknown field"),
        None => Ok(()),
    }
}

/// Whether it names a release of K3s, as the manifests of k3k's users do.
pub(super) fn is_k3s_version(version: &str) -> bool {
    version.contains("k3s")
}

/// The fields that are accepted, so that k3k's manifests work, but not followed.
pub(super) fn warnings(spec: &ClusterSpec, policy: Option<&PolicySpec>, version: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    if is_k3s_version(&spec.version) {
        warnings.push(format!(
            "spec.version: {} is a release of K3s; the cluster runs Skiff {version}",
            spec.version
        ));
    }
    if spec.mode == Mode::Shared && spec.agents > 0 {
        warnings.push("spec.agents: has no effect in shared mode, whose nodes are the host's".to_owned());
    }
    if policy.is_some_and(|policy| ![&policy.sync, &SyncConfig::default()].contains(&&spec.sync)) {
        warnings.push("spec.sync: the policy's replaces it".to_owned());
    }
    warnings
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::object;

    #[test]
    fn what_is_not_honoured_is_refused_by_name() {
        for (field, spec) in [
            ("mode", json!({"mode": "hcp"})),
            ("servers", json!({"servers": 8})),
            ("version", json!({"version": "x@sha256:00"})),
            ("clusterCIDR", json!({"clusterCIDR": "10.30.0.0/16"})),
            ("serviceCIDR", json!({"mode": "virtual", "serviceCIDR": "10.30.0.0"})),
            ("tlsSANs", json!({"tlsSANs": ["a,b"]})),
            ("expose.ingress", json!({"expose": {"ingress": {}}, "tlsSANs": ["10.0.0.1"]})),
            ("expose.nodePort.etcdPort", json!({"expose": {"nodePort": {"etcdPort": 30002}}})),
            (
                "tokenSecretRef.namespace",
                json!({"tokenSecretRef": {"name": "a", "namespace": "kube-system"}}),
            ),
            ("addons.secretNamespace", json!({"addons": [{"secretRef": "a", "secretNamespace": "other"}]})),
            ("sync.priorityClasses", json!({"sync": {"priorityClasses": {"enabled": true}}})),
            ("serverArgs", json!({"serverArgs": ["--data-dir /tmp"]})),
            ("agentArgs", json!({"mode": "virtual", "agentArgs": ["-token=x"]})),
            ("mirrorHostNodes", json!({"mode": "virtual", "mirrorHostNodes": true})),
            ("customCAs.sources.server", json!({"customCAs": {"sources": {"server": {"secretName": "a"}}}})),
        ] {
            assert_eq!(
                cluster("team", &object(spec)).map_err(|invalid| invalid.field),
                Err(field.to_owned())
            );
        }
    }

    #[test]
    fn a_manifest_for_k3k_passes_with_warnings() {
        let spec = object(json!({
            "mode": "shared", "servers": 3, "agents": 3, "version": "v1.33.1-k3s1", "tlsSANs": ["Api.Example.test"],
            "serverArgs": ["--write-kubeconfig-mode=777"], "expose": {"nodePort": {"etcdPort": 0}},
            "tokenSecretRef": {"name": "a", "namespace": "team"},
        }));
        assert_eq!(cluster("team", &spec), Ok(()));
        let warnings = warnings(&spec, None, "v1.36.0-skiff1");
        let fields: Vec<_> = warnings.iter().filter_map(|warning| warning.split(':').next()).collect();
        assert_eq!(fields, ["spec.version", "spec.agents"]);
    }
}
