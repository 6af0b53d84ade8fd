//! The pod network. K3s: `pkg/agent/flannel`.

use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use skiff_network::PodNetwork;
use tokio::time::sleep;

use super::{Context, changed, pod_cidrs};

/// Delay before retrying a failed pod network setup.
const NETWORK_RETRY: Duration = Duration::from_secs(10);

/// Sets the pod network up once the Node has podCIDRs, and again for a Node that was registered
/// again and got others. A failure leaves the kubelet running, and the Node not ready.
pub(super) async fn run(context: &Context, cni_bin_dir: &Path) -> Infallible {
    let Some(network) = &context.pod_network else { return std::future::pending().await };
    let mut nodes = context.node.clone();
    let (mut applied, mut _network, mut logged) = (Vec::new(), None, None);
    loop {
        let cidrs = nodes.borrow_and_update().as_deref().map(pod_cidrs).unwrap_or_default();
        if cidrs.is_empty() || cidrs == applied {
            changed(&mut nodes).await;
            continue;
        }
        let mut wanted =
            skiff_network::Config::new(context.cni_conf_dir.clone(), cni_bin_dir.to_owned(), cidrs.clone());
        wanted.cluster_cidrs.clone_from(&network.cluster_cidrs);
        wanted.node_ips.clone_from(&context.node_ips);
        wanted.interface.clone_from(&network.interface);
        wanted.ipv6_masquerade = network.ipv6_masquerade;
        match PodNetwork::set_up(&wanted).await.map_err(|error| error.to_string()) {
            Ok(network) => (_network, logged, applied) = (Some(network), None, cidrs),
            Err(error) => {
                if logged.as_ref() != Some(&error) {
                    tracing::warn!("failed to configure the pod network: {error}. Retrying");
                }
                logged = Some(error);
                sleep(NETWORK_RETRY).await;
            }
        }
    }
}
