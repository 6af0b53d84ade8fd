//! The swap that the node, its pods and their containers use. Upstream: `SwapStats` of the Summary API.

use std::collections::HashMap;

use skiff_cgroups::Cgroups;

use crate::{Summary, procfs};

/// Bytes of swap in use. Pods and containers have figures on cgroup v2 alone.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct SwapUsage {
    /// Of the whole node.
    pub node: Option<u64>,
    /// What the node has left.
    pub node_available: Option<u64>,
    /// By the UID of a pod or the id of a container.
    pub by_id: HashMap<String, u64>,
}

/// Blocks.
pub(crate) fn usage(cgroups: &Cgroups, summary: &Summary) -> SwapUsage {
    let mut by_id = HashMap::new();
    for pod in &summary.pods {
        let Some((own, children)) = cgroups.swap_usage(&pod.cgroup) else { continue };
        by_id.insert(pod.pod_ref.uid.clone(), own);
        for container in &pod.containers {
            // Each driver and runtime adds something else to the id.
            let child = children.iter().filter(|(name, _)| name.contains(&container.id));
            by_id.extend(child.map(|(_, bytes)| (container.id.clone(), *bytes)).max());
        }
    }
    let level = procfs::swap().ok();
    SwapUsage {
        node: level.map(|swap| swap.capacity.saturating_sub(swap.available)),
        node_available: level.map(|swap| swap.available),
        by_id,
    }
}
