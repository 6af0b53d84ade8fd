//! The resource metrics API, `metrics.k8s.io`, for `kubectl top` and the HorizontalPodAutoscaler. Kubelets are
//! scraped only when their metrics are requested.
//!
//! * `decode`: a kubelet's `/metrics/resource`.
//! * `storage`: CPU rates from successive scrapes.
//! * `scraper`: when a node is scraped, and how long a request waits for it.
//! * `types`, `protobuf`: the API's kinds. `api`: get and list.
//!
//! Upstream: `sigs.k8s.io/metrics-server`.

mod api;
mod decode;
mod protobuf;
mod scraper;
mod storage;
mod types;

use skiff_addons::Packaged;

pub use api::{MetricsServer, Predicate, Read};
pub use types::{Metrics, NodeMetrics, PodMetrics};

/// The API's group.
pub const GROUP: &str = "metrics.k8s.io";
/// Its version.
pub const VERSION: &str = "v1beta1";
const API_SERVICE: &str = "v1beta1.metrics.k8s.io";

/// The APIService and the ClusterRole, under K3s's file names. They yield to a real metrics-server.
pub fn manifests() -> Vec<Packaged> {
    let files = [
        (
            "metrics-server/aggregated-metrics-reader.yaml",
            include_str!("../manifests/aggregated-metrics-reader.yaml"),
        ),
        ("metrics-server/metrics-apiservice.yaml", include_str!("../manifests/metrics-apiservice.yaml")),
    ];
    files.map(|(file, text)| Packaged::new(file, text, &[]).yielding_to_api_service(API_SERVICE)).into()
}
