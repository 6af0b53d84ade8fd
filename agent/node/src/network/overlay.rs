//! The pod network and the overlay. K3s: `pkg/agent/flannel`.

use std::convert::Infallible;
use std::path::{Path, PathBuf};

use skiff_kube::Api;
use skiff_network::{Config, flannel};

use super::Context;

/// WireGuard's private key, in the agent's directory.
const KEY_FILE: &str = "wgkey";
const SUBNET_FILE: &str = "/run/flannel/subnet.env";

/// Loads the kernel modules and sets the sysctls that any CNI plugin needs.
pub(super) async fn prepare_host(context: &Context) {
    let mut host = Config::new(PathBuf::new(), PathBuf::new(), Vec::new());
    // The built-in pod network sets its own, once it knows its interface.
    if context.pod_network.is_none() {
        host.cluster_cidrs.clone_from(&context.cluster.cluster_cidrs);
        host.node_ips.clone_from(&context.node_ips);
    }
    skiff_network::prepare_host(&host, context.cluster.service_proxy).await;
}

/// Runs them once the Node has podCIDRs. A failure leaves the kubelet running, and is named in the Node's
/// NetworkUnavailable condition.
pub(super) async fn run(context: &Context, cni_bin_dir: &Path) -> Infallible {
    tokio::select! {
        never = run_flannel(context, cni_bin_dir) => never,
        never = skiff_network::keep_iptables_hint() => never,
    }
}

async fn run_flannel(context: &Context, cni_bin_dir: &Path) -> Infallible {
    let api = Api::all(&context.kubelet_client);
    let Some(network) = &context.pod_network else {
        flannel::remove(api, context.node.clone()).await;
        if context.cluster.service_proxy {
            let (api, failure) = (Api::all(&context.kubelet_client), context.proxy_failure.subscribe());
            return flannel::report_proxy_failure(api, context.nodes(), &context.node_name, failure).await;
        }
        return std::future::pending().await;
    };
    let mut pods = Config::new(context.cni_conf_dir.clone(), cni_bin_dir.to_owned(), Vec::new());
    pods.cluster_cidrs.clone_from(&network.cluster_cidrs);
    pods.node_ips.clone_from(&context.node_ips);
    pods.interface.clone_from(&network.interface);
    pods.ipv6_masquerade = network.ipv6_masquerade;
    pods.local_dns.clone_from(&context.local_dns);
    pods.cni_conf.clone_from(&context.options.flannel_cni_conf);

    let (name, backend) = (context.node_name.clone(), context.cluster.flannel_backend.clone());
    let mut settings = flannel::Settings::new(name, backend, pods, context.options.dir.join(KEY_FILE));
    settings.conf_file.clone_from(&context.options.flannel_conf);
    settings.subnet_file = Some(SUBNET_FILE.into());
    settings.proxy_failure = context.proxy_failure.subscribe();
    if context.cluster.service_proxy {
        settings.service_cidrs.clone_from(&context.cluster.service_cidrs);
    }
    if context.cluster.flannel_external_ip {
        if context.external_ips.is_empty() {
            tracing::warn!(
                "--flannel-external-ip has no effect on this node, which has no --node-external-ip"
            );
        }
        settings.external_ips.clone_from(&context.external_ips);
    }
    let recorder = context.recorder.for_component("flannel");
    flannel::run(settings, api, context.nodes(), recorder, context.node_reference()).await
}
