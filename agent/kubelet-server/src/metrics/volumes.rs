//! The `kubelet_volume_stats_*` families of `/metrics`. Upstream: `pkg/kubelet/metrics/collectors/volume_stats.go`.

use std::collections::BTreeMap;

use skiff_stats::FsStats;

use super::{CONTENT_TYPE, Exposition, labels};
use crate::Host;
use crate::response::{Response, whole};

type Figure = fn(&FsStats) -> Option<u64>;

const FAMILIES: [(&str, &str, Figure); 6] = [
    ("kubelet_volume_stats_available_bytes", "Free bytes of a claim's volume.", |fs| fs.available_bytes),
    ("kubelet_volume_stats_capacity_bytes", "The size of a claim's volume.", |fs| fs.capacity_bytes),
    ("kubelet_volume_stats_inodes", "All inodes of a claim's volume.", |fs| fs.inodes),
    ("kubelet_volume_stats_inodes_free", "Free inodes of a claim's volume.", |fs| fs.inodes_free),
    ("kubelet_volume_stats_inodes_used", "Used inodes of a claim's volume.", |fs| fs.inodes_used),
    ("kubelet_volume_stats_used_bytes", "Used bytes of a claim's volume.", |fs| fs.used_bytes),
];

/// The kubelet's own metrics, and those of the claims that its pods have mounted.
pub(crate) async fn kubelet(host: &dyn Host) -> Response {
    let volumes = match host.stats() {
        Some(stats) => stats.persistent_volumes().stats().await,
        None => Vec::new(),
    };
    // Pods may share a claim, which has one series.
    let mut claims = BTreeMap::new();
    for stats in &volumes {
        if let Some(claim) = &stats.pvc_ref {
            let labels = labels(&[("namespace", &claim.namespace), ("persistentvolumeclaim", &claim.name)]);
            claims.insert(labels, &stats.volume.fs);
        }
    }
    let mut exposition = Exposition(host.metrics());
    for (name, help, figure) in FAMILIES {
        let series = claims.iter().map(|(labels, fs)| (labels, figure(fs).map(|value| (value as f64, None))));
        exposition.family(name, help, series);
    }
    whole(CONTENT_TYPE, exposition.0)
}
