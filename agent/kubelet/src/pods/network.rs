//! Reports the sandboxes that exist at the start to the [`NetworkHook`].

use std::net::IpAddr;
use std::time::Duration;

use skiff_cri::{labels, pb};
use skiff_kube::Backoff;
use skiff_kube::core::Pod;
use skiff_kube::meta::ObjectMeta;
use tokio::time::sleep;

use crate::NetworkHook;
use crate::context::Context;
use crate::names::is_uid;

const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

/// Tells the hook of the sandboxes that exist already. It must end before a worker starts.
pub(super) async fn restore(context: &Context) {
    let Some(hook) = &context.network_hook else { return };
    let mut backoff = RETRY;
    while let Err(error) = try_restore(context, &**hook).await {
        tracing::debug!(%error, "cannot list the addresses of sandboxes; trying again");
        sleep(backoff.delay()).await;
    }
    hook.restored();
}

async fn try_restore(context: &Context, hook: &dyn NetworkHook) -> skiff_cri::Result<()> {
    let is_ready = |sandbox: &pb::PodSandbox| sandbox.state() == pb::PodSandboxState::SandboxReady;
    let mut sandboxes = context.cri.sandboxes(None).await?;
    // Of two claims to a pod or an address, the later counts.
    sandboxes.sort_by_key(|sandbox| (is_ready(sandbox), sandbox.created_at));
    for sandbox in sandboxes {
        let addresses = match context.cri.sandbox_status(&sandbox.id).await {
            Ok(status) => {
                let network = status.network.unwrap_or_default();
                let texts = [network.ip].into_iter().chain(network.additional_ips.into_iter().map(|a| a.ip));
                let mut addresses: Vec<IpAddr> = texts.filter_map(|text| text.parse().ok()).collect();
                // Some runtimes give a hostNetwork sandbox the node's address.
                if addresses.iter().any(|address| context.config.node_ips.contains(address)) {
                    addresses.clear();
                }
                if addresses.is_empty() {
                    continue;
                }
                addresses
            }
            Err(error) if error.is_unavailable() => return Err(error),
            Err(error) if error.is_not_found() || !is_ready(&sandbox) => continue,
            Err(_) => Vec::new(),
        };
        if let Some(pod) = pod_of(sandbox) {
            hook.assigned(&pod, &addresses);
        }
    }
    Ok(())
}

fn pod_of(sandbox: pb::PodSandbox) -> Option<Pod> {
    let mut all: std::collections::BTreeMap<_, _> = sandbox.labels.into_iter().collect();
    let uid = all.remove(labels::POD_UID).filter(|uid| is_uid(uid))?;
    let (name, namespace) = (all.remove(labels::POD_NAME), all.remove(labels::POD_NAMESPACE));
    let metadata = ObjectMeta { uid: Some(uid), name, namespace, labels: Some(all), ..ObjectMeta::default() };
    Some(Pod { metadata, ..Pod::default() })
}
