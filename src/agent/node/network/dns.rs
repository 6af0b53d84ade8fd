//! Runs the node's DNS server, unless CoreDNS or nothing serves the cluster.

use std::convert::Infallible;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use skiff_agent::NodeSettings;
use skiff_agent::join::Node;
use skiff_dns::{CONFIG_MAP, CONFIG_MAP_NAMESPACE, Config, InvalidDomain, NodeDns, Sources};
use skiff_health::{Area, Check};
use skiff_kube::core::ConfigMap;
use skiff_kube::recovery::supervise;
use skiff_kube::shared_informer::SharedInformer;
use skiff_kube::{Api, Selector, Task};
use tokio::sync::Mutex;

use super::Context;
use super::cluster::Cluster;
use crate::agent::node::Options;
use crate::agent::{EMBEDDED_MARK, PASSWORD_FILE};

/// The saved copy of the records, under the agent's directory.
const SNAPSHOT_FILE: &str = "etc/skiff-dns.json";

/// The DNS server of this process. Running pods need it before the node has started, and between its attempts.
#[derive(Default)]
pub(crate) struct ManagedDns(Mutex<Option<Running>>);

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
    config.resolv_conf = resolv_conf.unwrap_or(config.resolv_conf);
    config.snapshot = Some(options.dir.join(SNAPSHOT_FILE));
    config
}

/// Answers from the saved copy of a server's own node, which cannot join before the datastore is available. Invalid
/// settings are left for the node to report.
pub(crate) async fn serve_saved_dns(
    options: &Options,
    name: &str,
    node_ips: &[IpAddr],
    settings: &NodeSettings,
) {
    // Without the mark, the directory is that of a separate agent.
    if ![EMBEDDED_MARK, SNAPSHOT_FILE].iter().all(|file| options.dir.join(file).exists()) {
        return;
    }
    let password_file = options.node_dir.join(PASSWORD_FILE);
    let node = Node { name: name.to_owned(), addresses: node_ips.to_vec(), password_file };
    let resolv_conf = options.config(&node, &settings.cluster).map(|config| config.kubelet.resolv_conf);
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
        // Usually it does not exist.
        let _ = tokio::fs::remove_file(options.dir.join(SNAPSHOT_FILE)).await;
        return std::future::pending().await;
    }
    let config = config(options, cluster, local_dns.clone(), node_ips, resolv_conf.clone());
    let config_maps = Api::namespaced(&context.controller_client, CONFIG_MAP_NAMESPACE);
    let config_map = SharedInformer::start(config_maps, Selector::name(CONFIG_MAP), |map: &mut ConfigMap| {
        map.metadata.annotations = None;
    });
    let sources = Sources {
        services: context.services().subscribe(),
        endpoint_slices: context.endpoint_slices().subscribe(),
        nodes: context.nodes().subscribe(),
        config_map: config_map.subscribe(),
    };
    let (recorder, node) = (context.recorder.for_component("skiff-dns"), context.node_reference());
    match options.dns.ensure(config).await {
        Ok(dns) => dns.sync(sources, &recorder, &node).await,
        Err(error) => {
            tracing::error!(%error, "pods on this node have no DNS");
            let check = Check::new(Area::Node);
            check.fail(format!("pods on this node have no DNS: {error}"));
            recorder.warning(&node, "ClusterDNSUnavailable", error.to_string());
            std::future::pending().await
        }
    }
}
