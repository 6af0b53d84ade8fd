//! Checks for the container runtime's programs, with the search that a node uses.

use super::finding::Finding;
use super::finding::Need::Optional;

/// Optional, since neither the control plane nor a node with an external runtime needs them.
pub(super) fn findings() -> Vec<Finding> {
    let advice = "pods need it, unless --container-runtime-endpoint is given; install the packages containerd, runc \
                  and containernetworking-plugins";
    let finding = |(name, path): (&str, Option<std::path::PathBuf>)| {
        let found = path.as_ref().map_or("missing".to_owned(), |path| path.display().to_string());
        Finding::new(Optional, name, path.is_some(), found, advice)
    };
    skiff_containerd::required_programs().into_iter().map(finding).collect()
}
