//! The pinned images of all packaged manifests. They have K3s's names, so that its mirrors and archives serve.
//!
//! Upstream: `scripts/airgap/image-list.txt` of K3s.

/// CoreDNS, for `--cluster-dns-provider=coredns`.
pub const COREDNS: &str = "rancher/mirrored-coredns-coredns:1.14.6";
/// Helm, for the Jobs of the Helm controller.
pub const HELM: &str = "rancher/klipper-helm:v0.13.3-build20260727";
/// Traefik, the default ingress controller.
pub const TRAEFIK: &str = "rancher/mirrored-library-traefik:3.7.8";

/// Every image that a packaged component runs: the content of an air-gap archive.
pub const ALL: [&str; 3] = [COREDNS, HELM, TRAEFIK];

/// An image below `--system-default-registry`, which may be empty.
pub fn in_registry(image: &str, registry: &str) -> String {
    match registry.trim_end_matches('/') {
        "" => image.to_owned(),
        registry => format!("{registry}/{image}"),
    }
}
