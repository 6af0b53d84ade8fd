//! Runs [`skiff_preflight::node`] with a node's configuration.

use std::net::SocketAddr;

use skiff_agent::ClusterSettings;
use skiff_agent::join::Node;
use skiff_files::try_blocking;
use skiff_preflight::node::{Error, Requirements};
use tokio::net::TcpListener;

use crate::options::Config;
use crate::{Fault, Options};

/// Checks that the node could start. Its only side effect is that, after a takeover, K3s's kubelet directory is adopted.
pub async fn check(options: &Options, node: &Node, cluster: &ClusterSettings) -> Result<(), Fault> {
    prepare(options, node, cluster).await.map(drop)
}

/// Returns the node's validated configuration and the kubelet's listener.
pub(crate) async fn prepare(
    options: &Options,
    node: &Node,
    cluster: &ClusterSettings,
) -> Result<(Config, TcpListener), Fault> {
    let config = options.source.config(node, cluster).map_err(Fault::Permanent)?;
    let (takeover, root) = (options.finished_takeover.clone(), config.kubelet.root_dir.clone());
    // Not by `skiff takeover` itself, during which K3s's pods may still run.
    let adopted = try_blocking(move || match takeover.exists() {
        true => skiff_kubelet::adopt_root(&root).map_err(|error| error.to_string()),
        false => Ok(()),
    });
    adopted.await.map_err(Fault::Temporary)?;
    let required = Requirements {
        runtime_socket: config.runtime_socket.clone(),
        cni_plugins: config.network.is_some(),
        kubelet_root: config.kubelet.root_dir.clone(),
        kubelet_address: SocketAddr::new(config.kubelet.address, config.kubelet.port),
        protect_kernel_defaults: config.protect_kernel_defaults,
    };
    match skiff_preflight::node::check(required).await {
        Ok(listener) => Ok((config, listener)),
        Err(error @ Error::NotRoot) => Err(Fault::Permanent(error.to_string())),
        Err(error) => Err(Fault::temporary(error)),
    }
}
