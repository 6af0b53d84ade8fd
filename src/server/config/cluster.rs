//! The flags that apply to the whole cluster. K3s: `CriticalControlArgs` of `pkg/daemons/config`.

use skiff_agent::{ClusterSettings, NetworkSettings, NodeSettings};
use skiff_control_plane::join::critical;
use skiff_controllers::PodNetworks;

use crate::cli::{Settings, nearest};
use crate::component_args::ControllerManagerArgs;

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

/// The packaged components. Any other name in `--disable` is that of a manifest on this server.
pub(super) const PACKAGED: [&str; 6] =
    ["coredns", "servicelb", "traefik", "local-storage", "metrics-server", "runtimes"];

/// The CIDRs that nodes get their pod CIDRs from, excluding the Service CIDRs.
pub(super) fn pod_networks(settings: &Settings, args: &ControllerManagerArgs) -> Result<PodNetworks, String> {
    let cidrs = settings.list("cluster-cidr");
    let (any, ipv4, ipv6) =
        (args.node_cidr_mask_size, args.node_cidr_mask_size_ipv4, args.node_cidr_mask_size_ipv6);
    if any.is_some() && (cidrs.len() > 1 || ipv4.or(ipv6).is_some()) {
        return Err(
            "--kube-controller-manager-arg: node-cidr-mask-size is for a single IP family, and excludes \
             node-cidr-mask-size-ipv4 and -ipv6; use only those"
                .to_owned(),
        );
    }
    let networks = PodNetworks::with_mask_sizes(&cidrs, ipv4.or(any), ipv6.or(any));
    let networks = networks.map_err(|problem| format!("--cluster-cidr: {problem}"))?;
    let networks = networks.without(&settings.list("service-cidr"));
    networks.map_err(|problem| format!("--service-cidr: {problem}"))
}

/// Names the component flags that have no effect, or may have none.
pub(super) fn warn_of_components(settings: &Settings, warnings: &mut Vec<String>) {
    for name in settings.list("disable").iter().filter(|name| !PACKAGED.contains(&name.as_str())) {
        let hint = match nearest(name, PACKAGED.into_iter()) {
            Some(meant) => format!("did you mean {meant}?"),
            None => format!("the packaged components are {}", PACKAGED.join(", ")),
        };
        warnings.push(format!("--disable {name} has no effect, except on a manifest of that name; {hint}"));
    }
    if settings.bool("embedded-registry") && settings.bool("disable-network-policy") {
        warnings.push(
            "--embedded-registry lets every pod read and offer images, unless your CNI enforces NetworkPolicies"
                .to_owned(),
        );
    }
    let cni_does_more = settings.text("flannel-backend") == "none"
        && (settings.bool("disable-network-policy") || settings.bool("disable-kube-proxy"));
    let dns_is_chosen = settings.given("cluster-dns-provider")
        || settings.list("disable").iter().any(|name| name == "coredns");
    if cni_does_more && !dns_is_chosen {
        warnings.push(
            "the built-in DNS has no pods, so your CNI blocks it where a NetworkPolicy allows only the pods of \
             kube-dns, and its service proxy finds no endpoints: set cluster-dns-provider on every server to \
             coredns, or to builtin to keep it without this warning"
                .to_owned(),
        );
    }
}

pub(super) fn critical(settings: &Settings, agent_token: Option<&str>) -> critical::Settings {
    let mut critical = critical::Settings::default();
    for flag in CRITICAL {
        critical.set(flag, settings.text(flag));
    }
    for flag in CRITICAL_LISTS {
        let mut items = settings.list(flag);
        items.retain(|item| *flag != "disable" || PACKAGED.contains(&item.as_str()));
        critical.set_list(flag, &items);
    }
    critical.set_agent_token(agent_token);
    // For agents; servers do not compare it.
    critical.set("system-default-registry", settings.text("system-default-registry"));
    critical
}

pub(super) fn cluster_settings(settings: &Settings) -> NodeSettings {
    let text = |flag| settings.text(flag).to_owned();
    let mut network = NetworkSettings::default();
    network.service_cidr = text("service-cidr");
    network.service_node_port_range = text("service-node-port-range");
    network.cluster_dns_provider = text("cluster-dns-provider");
    network.flannel_external_ip = text("flannel-external-ip");
    network.egress_selector_mode = text("egress-selector-mode");
    network.embedded_registry = text("embedded-registry");
    network.disable = text("disable");
    network.disable_cloud_controller = text("disable-cloud-controller");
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
