//! Runs the node's DNS server, unless CoreDNS or nothing serves the cluster.

use std::convert::Infallible;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use skiff_agent::NodeSettings;
use skiff_agent::join::Node;
use skiff_agent::layout::{EMBEDDED_MARK, PASSWORD_FILE};
use skiff_dns::{CONFIG_MAP, CONFIG_MAP_NAMESPACE, Config, CoreDnsSources, InvalidDomain, NodeDns, Sources};
use skiff_health::{Area, Check};
use skiff_kube::core::ConfigMap;
use skiff_kube::recovery::supervise;
use skiff_kube::shared_informer::SharedInformer;
use skiff_kube::{Api, Selector, Task};
use tokio::sync::Mutex;

use super::Context;
use super::cluster::Cluster;
use crate::Options;

/// The saved copy of the records, under the agent's directory.
const SNAPSHOT_FILE: &str = "etc/skiff-dns.json";
const CONTROL_SOCKET: &str = "/run/skiff/dns/control.sock";
const RESOLVED_CONF: &str = "/run/systemd/resolve/resolv.conf";

/// The DNS server of this process. Running pods need it before the node has started, and between its attempts.
#[derive(Default)]
pub struct ManagedDns(Mutex<Option<Running>>);

struct Running {
    config: Config,
    dns: Arc<NodeDns>,
    _serving: Task,
}

impl ManagedDns {
    /// Starts the server, unless it runs with these settings.
    async fn ensure(&self, config: Config) -> Result<Arc<NodeDns>, InvalidDomain> {
        let mut running = self.0.lock().await;
        running.take_if(|running| running.config != config);
        if let Some(running) = &*running {
            return Ok(running.dns.clone());
        }
        let dns = Arc::new(NodeDns::new(config.clone()).await?);
        let served = dns.clone();
        let serving = Task::spawn(supervise("dns", move || {
            let dns = served.clone();
            async move { match dns.serve().await {} }
        }));
        *running = Some(Running { config, dns: dns.clone(), _serving: serving });
        Ok(dns)
    }
}

fn config(
    options: &Options,
    cluster: &Cluster,
    addresses: Vec<IpAddr>,
    node_ips: &[IpAddr],
    resolv_conf: Option<PathBuf>,
) -> Config {
    let mut config = Config::new(addresses, &cluster.domain);
    config.cluster_cidrs.clone_from(&cluster.cluster_cidrs);
    config.service_cidrs.clone_from(&cluster.service_cidrs);
    config.node_ips = node_ips.to_vec();
    config.any_client = cluster.flannel_backend == "none";
    config.control_socket = Some(CONTROL_SOCKET.into());
    config.resolved_conf = resolv_conf.is_none().then(|| RESOLVED_CONF.into());
    config.resolv_conf = resolv_conf.unwrap_or(config.resolv_conf);
    config.snapshot = Some(options.dir.join(SNAPSHOT_FILE));
    config
}

/// Answers from the saved copy of a server's own node, which cannot join before the datastore is available. Invalid
/// settings are left for the node to report.
pub async fn serve_saved_dns(options: &Options, name: &str, node_ips: &[IpAddr], settings: &NodeSettings) {
    // Without the mark, the directory is that of a separate agent.
    if ![EMBEDDED_MARK, SNAPSHOT_FILE].iter().all(|file| options.dir.join(file).exists()) {
        return;
    }
    let password_file = options.node_dir.join(PASSWORD_FILE);
    let node = Node { name: name.to_owned(), addresses: node_ips.to_vec(), password_file };
    let resolv_conf =
        options.source.config(&node, &settings.cluster).map(|config| config.kubelet.resolv_conf);
    let (Ok(cluster), Ok(resolv_conf)) = (Cluster::parse(settings), resolv_conf) else { return };
    let addresses = cluster.local_dns();
    if !addresses.is_empty() {
        let _ = options.dns.ensure(config(options, &cluster, addresses, node_ips, resolv_conf)).await;
    }
}

pub(super) async fn run(context: &Context) -> Infallible {
    let Context { options, cluster, local_dns, node_ips, resolv_conf, .. } = context;
    if local_dns.is_empty() {
        options.dns.0.lock().await.take();
        skiff_dns::remove().await;
        skiff_dns::stop_process(CONTROL_SOCKET.as_ref()).await;
        // Usually it does not exist.
        let _ = tokio::fs::remove_file(options.dir.join(SNAPSHOT_FILE)).await;
        return std::future::pending().await;
    }
    let config = config(options, cluster, local_dns.clone(), node_ips, resolv_conf.clone());
    let watch = |name: &str| {
        let api = Api::namespaced(&context.controller_client, CONFIG_MAP_NAMESPACE);
        let strip = |map: &mut ConfigMap| map.metadata.annotations = None;
        SharedInformer::start(api, Selector::name(name), strip).subscribe()
    };
    let coredns = CoreDnsSources::new(watch);
    let sources = Sources {
        services: context.services().subscribe(),
        endpoint_slices: context.endpoint_slices().subscribe(),
        nodes: context.nodes().subscribe(),
        config_map: watch(CONFIG_MAP),
    };
    let (recorder, node) = (context.recorder.for_component("skiff-dns"), context.node_reference());
    match options.dns.ensure(config).await {
        Ok(dns) => dns.sync(sources, Some(coredns), &recorder, &node).await,
        Err(error) => {
            tracing::error!(%error, "pods on this node have no DNS");
            let check = Check::new(Area::Node);
            check.fail(format!("pods on this node have no DNS: {error}"));
            recorder.warning(&node, "ClusterDNSUnavailable", error.to_string());
            std::future::pending().await
        }
    }
}
