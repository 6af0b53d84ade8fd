//! The empty chain by which the images of CNI plugins and service meshes choose between iptables-nft and
//! iptables-legacy. Upstream: `pkg/kubelet/kubelet_network_linux.go`.

use std::convert::Infallible;
use std::time::Duration;

use super::generation;
use super::iptables::Iptables;
use crate::blocking;

const TABLE: &str = "mangle";
const CHAIN: &str = "KUBE-IPTABLES-HINT";
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);

/// Keeps the chain `KUBE-IPTABLES-HINT` in the host's variant of iptables, if it has one.
#[doc(hidden)]
pub async fn keep_iptables_hint() -> Infallible {
    let mut settled = None;
    loop {
        let generation = blocking(generation).await;
        if generation.is_none() || generation != settled {
            ensure().await;
            settled = generation;
        }
        tokio::time::sleep(RESYNC_INTERVAL).await;
    }
}

pub(super) async fn ensure() {
    for iptables in blocking(|| ["iptables", "ip6tables"].map(Iptables::find)).await.into_iter().flatten() {
        if iptables.run(TABLE, &["-S", CHAIN]).await.is_err()
            && let Err(error) = iptables.run(TABLE, &["-N", CHAIN]).await
        {
            tracing::debug!(%error, "cannot create the chain {CHAIN}");
        }
    }
}
