//! The programs of the container runtime, where a node would find them.

use super::finding::Finding;
use super::finding::Need::Optional;

/// Optional, since the control plane needs none, nor does a node with a runtime of its own.
pub(super) fn findings() -> Vec<Finding> {
    let advice = "pods need it, unless --container-runtime-endpoint is given; install the packages containerd, runc \
                  and containernetworking-plugins";
    let finding = |(name, path): (&str, Option<std::path::PathBuf>)| {
        let found = path.as_ref().map_or("missing".to_owned(), |path| path.display().to_string());
        Finding::new(Optional, name, path.is_some(), found, advice)
    };
    skiff_containerd::required_programs().into_iter().map(finding).collect()
}
