//! The pinned images of all packaged manifests. They have K3s's names, so that its mirrors and archives serve.
//!
//! Upstream: `scripts/airgap/image-list.txt` of K3s.

/// CoreDNS, for `--cluster-dns-provider=coredns`.
pub const COREDNS: &str = "rancher/mirrored-coredns-coredns:1.14.3";

/// An image below `--system-default-registry`, which may be empty.
pub fn in_registry(image: &str, registry: &str) -> String {
    match registry.trim_end_matches('/') {
        "" => image.to_owned(),
        registry => format!("{registry}/{image}"),
    }
}
