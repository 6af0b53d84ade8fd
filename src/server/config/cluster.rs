//! The flags that apply to the whole cluster. K3s: `CriticalControlArgs` of `pkg/daemons/config`.

use skiff_agent::{ClusterSettings, NetworkSettings, NodeSettings};
use skiff_control_plane::join::critical;
use skiff_controllers::PodNetworks;

use crate::cli::Settings;

/// Flags whose values must be the same on every server, and whose order in lists
/// does not count.
pub(super) const CRITICAL: &[&str] = &[
    "service-node-port-range",
    "cluster-domain",
    "cluster-dns-provider",
    "flannel-backend",
    "flannel-ipv6-masq",
    "flannel-external-ip",
    "egress-selector-mode",
    "disable-cloud-controller",
    "disable-kube-proxy",
    "disable-network-policy",
    "disable-helm-controller",
    "embedded-registry",
];
pub(super) const CRITICAL_LISTS: &[&str] = &["cluster-cidr", "service-cidr", "cluster-dns", "disable"];

/// The components that `--disable` accepts.
const PACKAGED: [&str; 6] =
    ["coredns", "servicelb", "traefik", "local-storage", "metrics-server", "runtimes"];

/// The CIDRs that nodes get their pod CIDRs from, excluding the Service CIDRs.
pub(super) fn pod_networks(settings: &Settings) -> Result<PodNetworks, String> {
    let networks = PodNetworks::new(&settings.list("cluster-cidr"));
    let networks = networks.map_err(|problem| format!("--cluster-cidr: {problem}"))?;
    let networks = networks.without(&settings.list("service-cidr"));
    networks.map_err(|problem| format!("--service-cidr: {problem}"))
}

pub(super) fn critical(settings: &Settings, agent_token: Option<&str>) -> Result<critical::Settings, String> {
    let disabled = settings.list("disable");
    if let Some(unknown) = disabled.iter().find(|name| !PACKAGED.contains(&name.as_str())) {
        return Err(format!(
            "--disable: unknown component {unknown:?}; expected one of {}",
            PACKAGED.join(", ")
        ));
    }
    let mut critical = critical::Settings::default();
    for flag in CRITICAL {
        critical.set(flag, settings.text(flag));
    }
    for flag in CRITICAL_LISTS {
        critical.set_list(flag, &settings.list(flag));
    }
    critical.set_agent_token(agent_token);
    // For agents; servers do not compare it.
    critical.set("system-default-registry", settings.text("system-default-registry"));
    Ok(critical)
}

pub(super) fn cluster_settings(settings: &Settings) -> NodeSettings {
    let text = |flag| settings.text(flag).to_owned();
    let mut network = NetworkSettings::default();
    network.service_cidr = text("service-cidr");
    network.service_node_port_range = text("service-node-port-range");
    network.cluster_dns_provider = text("cluster-dns-provider");
    network.flannel_external_ip = text("flannel-external-ip");
    network.egress_selector_mode = text("egress-selector-mode");
    network.disable = text("disable");
    network.disable_kube_proxy = text("disable-kube-proxy");
    network.disable_network_policy = text("disable-network-policy");
    let cluster = ClusterSettings {
        cluster_dns: text("cluster-dns"),
        cluster_domain: text("cluster-domain"),
        cluster_cidr: text("cluster-cidr"),
        flannel_backend: text("flannel-backend"),
        flannel_ipv6_masq: text("flannel-ipv6-masq"),
        system_default_registry: text("system-default-registry"),
    };
    NodeSettings { cluster, network }
}
