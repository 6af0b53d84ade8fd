//! ImageLocality: prefers nodes that already have a pod's images. Upstream: `plugins/imagelocality`.

use crate::framework::{MAX_NODE_SCORE, NodeInfo, PodInfo};

/// Fewer bytes score nothing.
const MIN_THRESHOLD: i64 = 23 << 20;
/// More bytes per container score no higher.
const MAX_CONTAINER_THRESHOLD: i64 = 1000 << 20;

/// An image's name as nodes list it: with `:latest` if it has neither a tag nor a digest.
pub(crate) fn normalized_image_name(image: &str) -> String {
    let name = image.rsplit('/').next().unwrap_or(image);
    if name.contains([':', '@']) { image.to_owned() } else { format!("{image}:latest") }
}

pub(crate) fn score(pod: &PodInfo, node: &NodeInfo) -> i64 {
    let sizes = pod.images.iter().filter_map(|image| node.image_sizes.get(image).copied());
    let total = sizes.fold(0, i64::saturating_add);
    let max = MAX_CONTAINER_THRESHOLD * pod.images.len().max(1) as i64;
    (total.clamp(MIN_THRESHOLD, max) - MIN_THRESHOLD) * MAX_NODE_SCORE / (max - MIN_THRESHOLD)
}
