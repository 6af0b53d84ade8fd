//! ImageLocality: prefers nodes that already have a pod's images. Upstream: `plugins/imagelocality`.

use crate::cache::Cache;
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

/// The scores of the feasible nodes. An image counts by the share of all nodes that have it, so that the first
/// nodes to pull it do not attract every pod.
pub(crate) fn scores(pod: &PodInfo, cache: &Cache, feasible: &[&NodeInfo]) -> Vec<i64> {
    let images: Vec<_> =
        pod.images.iter().filter_map(|image| Some((image, cache.image_spread(image)?))).collect();
    let max = MAX_CONTAINER_THRESHOLD * pod.images.len().max(1) as i64;
    let score = |node: &&NodeInfo| {
        let sizes =
            images.iter().filter_map(|(image, spread)| Some(*node.image_sizes.get(*image)? as f64 * spread));
        ((sizes.sum::<f64>() as i64).clamp(MIN_THRESHOLD, max) - MIN_THRESHOLD) * MAX_NODE_SCORE
            / (max - MIN_THRESHOLD)
    };
    feasible.iter().map(score).collect()
}
