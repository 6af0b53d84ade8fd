//! The packaged Traefik: two charts, which the server serves below `/static/`, and the manifest with their HelmCharts.
//!
//! The charts are Skiff's own. They have the object names, labels and common values of Traefik's chart, and report
//! the values that they do not know.
//!
//! Upstream: `manifests/traefik.yaml` and `pkg/static` of K3s.

mod chart;

use serde_json::Value;
use skiff_addons::{Packaged, images};

pub use crate::chart::{CHART, CRD_CHART, Chart};

/// The manifest with both HelmCharts. `registry` is `--system-default-registry`, which may be empty.
pub fn manifest(registry: &str) -> Packaged {
    let (repository, tag) = images::TRAEFIK.rsplit_once(':').unwrap_or((images::TRAEFIK, "latest"));
    let quoted = |text: &str| Value::from(text).to_string();
    Packaged::new(
        "traefik.yaml",
        include_str!("../manifests/traefik.yaml"),
        &[
            ("CRD_CHART", &CRD_CHART.path()),
            ("CHART", &CHART.path()),
            ("REPOSITORY", &quoted(repository)),
            ("TAG", &quoted(tag)),
            ("REGISTRY", &quoted(registry)),
        ],
    )
}
