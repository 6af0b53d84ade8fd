//! Which pod is evicted first. Upstream: `rank*Pressure` in `pkg/kubelet/eviction/helpers.go`.

use std::cmp::Reverse;
use std::sync::Arc;

use skiff_kube::core::Pod;
use skiff_kube::pod::{requests, spec};
use skiff_kube::{Object, quantity};
use skiff_stats::{FsStats, PodStats};

use crate::Signal;

/// The index of the pod to evict.
pub(super) fn first(
    pods: &[Arc<Pod>],
    stats: &[PodStats],
    signal: Signal,
    dedicated_image_fs: bool,
) -> Option<usize> {
    let used = |pod: &Pod| {
        let stats = stats.iter().find(|stats| stats.pod_ref.uid == pod.uid());
        stats.and_then(|stats| usage(stats, signal, dedicated_image_fs)).unwrap_or(0)
    };
    (0..pods.len()).min_by_key(|at| rank(&pods[*at], signal, used(&pods[*at])))
}

/// Pods that use more than they request go first, then those of low priority, then those that exceed it most.
fn rank(pod: &Pod, signal: Signal, used: u64) -> (bool, i32, Reverse<i128>) {
    let resource = match signal {
        Signal::MemoryAvailable => Some("memory"),
        Signal::NodeFsAvailable | Signal::ImageFsAvailable => Some("ephemeral-storage"),
        _ => None,
    };
    let requested =
        resource.and_then(|resource| requests(pod).get(resource).map(quantity::value)).unwrap_or(0);
    let excess = i128::from(used) - i128::from(requested);
    (excess <= 0, spec(pod).priority.unwrap_or(0), Reverse(excess))
}

fn usage(stats: &PodStats, signal: Signal, dedicated_image_fs: bool) -> Option<u64> {
    let figure: fn(&FsStats) -> Option<u64> = match signal {
        Signal::MemoryAvailable => return stats.memory.as_ref()?.working_set_bytes,
        Signal::PidAvailable => return stats.process_stats.as_ref()?.process_count,
        Signal::NodeFsAvailable | Signal::ImageFsAvailable => |fs| fs.used_bytes,
        Signal::NodeFsInodesFree | Signal::ImageFsInodesFree => |fs| fs.inodes_used,
    };
    let total = figure(stats.ephemeral_storage.as_ref()?)?;
    let layers = stats.containers.iter().filter_map(|container| figure(container.rootfs.as_ref()?)).sum();
    Some(match signal {
        _ if !dedicated_image_fs => total,
        Signal::ImageFsAvailable | Signal::ImageFsInodesFree => layers,
        _ => total.saturating_sub(layers),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::pod;

    #[test]
    fn exceeding_the_request_counts_before_priority_and_priority_before_size() {
        let of = |priority: i32, request: &str, used: u64| {
            let container = json!({"name": "c", "resources": {"requests": {"memory": request}}});
            rank(
                &pod(json!({"priority": priority, "containers": [container]})),
                Signal::MemoryAvailable,
                used,
            )
        };
        let in_order = [of(0, "0", 200), of(0, "1000", 1100), of(5, "0", 9000), of(-1, "1000", 999)];
        assert!(in_order.is_sorted_by(|a, b| a < b), "{in_order:?}");
    }
}
