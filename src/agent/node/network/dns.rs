//! Runs the node's DNS server, unless CoreDNS or nothing serves the cluster.

use std::convert::Infallible;

use skiff_dns::{CONFIG_MAP, CONFIG_MAP_NAMESPACE, Config, Sources};
use skiff_health::{Area, Check};
use skiff_kube::core::ConfigMap;
use skiff_kube::shared_informer::SharedInformer;
use skiff_kube::{Api, Selector};

use super::Context;

/// The saved copy of the records, under the agent's directory.
const SNAPSHOT_FILE: &str = "etc/skiff-dns.json";

pub(super) async fn run(context: &Context) -> Infallible {
    let snapshot = context.options.dir.join(SNAPSHOT_FILE);
    if context.local_dns.is_empty() {
        skiff_dns::remove().await;
        // Usually it does not exist.
        let _ = tokio::fs::remove_file(snapshot).await;
        return std::future::pending().await;
    }
    let mut config = Config::new(context.local_dns.clone(), &context.cluster.domain);
    config.cluster_cidrs.clone_from(&context.cluster.cluster_cidrs);
    config.service_cidrs.clone_from(&context.cluster.service_cidrs);
    config.node_ips.clone_from(&context.node_ips);
    config.resolv_conf = context.resolv_conf.clone().unwrap_or(config.resolv_conf);
    config.snapshot = Some(snapshot);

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
    let Err(error) = skiff_dns::run(config, sources, &recorder, &node).await;
    tracing::error!(%error, "pods on this node have no DNS");
    let check = Check::new(Area::Node);
    check.fail(format!("pods on this node have no DNS: {error}"));
    recorder.warning(&node, "ClusterDNSUnavailable", error.to_string());
    std::future::pending().await
}
