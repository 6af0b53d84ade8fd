//! Enters mounted volumes into the Summary API. Upstream: `pkg/kubelet/server/stats/volume_stat_calculator.go`.

use std::path::Path;

use skiff_kube::Object;
use skiff_kube::jiff::Timestamp;
use skiff_kube::meta::Time;
use skiff_stats::{FsStats, Meter, Tracked};

use super::Source;
use super::set_up::Operation;

pub(super) fn track_filesystem(operation: &Operation, path: &Path) -> Tracked {
    track(operation, Meter::filesystem(path.to_owned()))
}

pub(super) fn track_csi(operation: &Operation) -> Tracked {
    let (csi, uid, name) =
        (operation.context.csi.clone(), operation.pod.uid().to_owned(), operation.name.clone());
    let reported = move || {
        let stats = csi.stats(&uid).into_iter().find(|stats| stats.name == name)?;
        Some(FsStats {
            time: Time(Timestamp::try_from(stats.time).ok()?),
            available_bytes: stats.bytes.map(|bytes| bytes.available),
            capacity_bytes: stats.bytes.map(|bytes| bytes.total),
            used_bytes: stats.bytes.map(|bytes| bytes.used),
            inodes_free: stats.inodes.map(|inodes| inodes.available),
            inodes: stats.inodes.map(|inodes| inodes.total),
            inodes_used: stats.inodes.map(|inodes| inodes.used),
        })
    };
    track(operation, Meter::reported(reported))
}

fn track(operation: &Operation, meter: Meter) -> Tracked {
    let claim = match &operation.source {
        Source::Claim { name, .. } => Some(name.as_str()),
        Source::Csi(_) | Source::Nfs(_) => None,
    };
    operation.context.stats.persistent_volumes().track(&operation.pod, &operation.name, claim, meter)
}
