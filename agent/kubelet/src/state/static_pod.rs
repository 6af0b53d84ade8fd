//! Static and critical pods. Upstream: `pkg/kubelet/types/pod_update.go`.

use std::path::Path;
use std::{fs, io};

use skiff_kube::core::Pod;
use skiff_kube::{Object, pod};

pub(crate) const SOURCE: &str = "kubernetes.io/config.source";
/// In the directory of a static pod: the pod as it was started.
pub(crate) const REMEMBERED: &str = "static-pod.json";
/// The priority of `system-cluster-critical`.
pub(crate) const CRITICAL_PRIORITY: i32 = 2_000_000_000;

/// Whether a pod comes from a file. One from the API server has a resourceVersion, whatever it says of itself.
pub(crate) fn is_static(pod: &Pod) -> bool {
    pod.annotation(SOURCE) == Some("file") && pod.metadata.resource_version.is_none()
}

/// Whether a pod is never evicted.
pub(crate) fn is_critical(pod: &Pod) -> bool {
    is_static(pod) || pod::spec(pod).priority.unwrap_or(0) >= CRITICAL_PRIORITY
}

/// Keeps a static pod's JSON in its directory, for a kubelet that finds its file changed, gone or broken. It blocks.
pub(crate) fn remember_static(pod_dir: &Path, json: &[u8]) -> io::Result<()> {
    let file = pod_dir.join(REMEMBERED);
    if fs::read(&file).is_ok_and(|known| known == json) {
        return Ok(());
    }
    crate::files::replace(&file, json)
}
