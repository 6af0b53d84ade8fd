//! Runs [`skiff_preflight::node`] with a node's configuration.

use std::net::SocketAddr;

use skiff_agent::ClusterSettings;
use skiff_agent::join::Node;
use skiff_preflight::node::{Error, Requirements};
use tokio::net::TcpListener;

use super::options::Config;
use super::{Fault, Options};

/// Checks that the node could start, without side effects.
pub(crate) async fn check(options: &Options, node: &Node, cluster: &ClusterSettings) -> Result<(), Fault> {
    prepare(options, node, cluster).await.map(drop)
}

/// Returns the node's validated configuration and the kubelet's listener.
pub(super) async fn prepare(
    options: &Options,
    node: &Node,
    cluster: &ClusterSettings,
) -> Result<(Config, TcpListener), Fault> {
    let config = options.config(node, cluster).map_err(Fault::Permanent)?;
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
