//! VolumeZone: the zone and region labels of a pod's PVs must match the node's. Upstream: `plugins/volumezone`.

use crate::framework::{FilterResult, NodeInfo, Rejection};
use crate::storage::VolumeInfo;

const ZONE: &str = "topology.kubernetes.io/zone";
const REGION: &str = "topology.kubernetes.io/region";
/// Each label, and the one that a node may have in its place.
const LABELS: [(&str, &str); 4] = [
    (ZONE, ZONE),
    (REGION, REGION),
    ("failure-domain.beta.kubernetes.io/zone", ZONE),
    ("failure-domain.beta.kubernetes.io/region", REGION),
];
/// Separates the zones of a PV that is in several.
const DELIMITER: &str = "__";

pub(crate) fn filter(volumes: &[&VolumeInfo], node: &NodeInfo) -> FilterResult {
    let matches = |volume: &&VolumeInfo| {
        LABELS.iter().all(|(label, fallback)| {
            let Some(values) = volume.labels.get(*label) else { return true };
            let value = node.label(label).or_else(|| node.label(fallback));
            // A malformed label constrains nothing.
            values.split(DELIMITER).any(|listed| listed.is_empty() || Some(listed) == value)
        })
    };
    // A cluster with a single zone need not label its nodes.
    match volumes.iter().all(matches) || LABELS.iter().all(|(label, _)| node.label(label).is_none()) {
        true => Ok(()),
        false => Err(Rejection::unresolvable("node(s) had no available volume zone")),
    }
}
