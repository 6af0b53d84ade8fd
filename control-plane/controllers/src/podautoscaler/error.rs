//! Why an HPA cannot get a scale or a metric. The messages are upstream's, and appear in events and conditions.

use skiff_apimachinery::selector::SelectorError;

/// The cluster serves no such kind. Upstream: `meta.NoKindMatchError`.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error("no matches for kind {kind:?} in group {group:?}")]
pub(super) struct NoKindMatch {
    pub(super) kind: String,
    pub(super) group: String,
}

/// Why the scale of the target cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum ScaleError {
    #[error(transparent)]
    NoKindMatch(#[from] NoKindMatch),
    #[error("the server could not find the requested resource")]
    NoSubresource,
    #[error(transparent)]
    Api(#[from] skiff_kube::Error),
}

/// Why the pods of the target cannot be determined.
#[derive(Debug, thiserror::Error)]
pub(super) enum SelectionError {
    #[error("selector is required")]
    Missing,
    #[error("couldn't convert selector into a corresponding internal selector object: {0}")]
    Invalid(#[from] SelectorError),
    #[error("pods by selector {selector} are controlled by multiple HPAs: [{}]", .hpas.join(" "))]
    Ambiguous { selector: String, hpas: Vec<String> },
    #[error(transparent)]
    Decode(#[from] skiff_kube::Error),
}

/// Why a metrics API returned nothing usable.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum FetchError {
    #[error("unable to fetch metrics from {api} metrics API: {}", describe(.error, .resource))]
    Request { api: &'static str, resource: String, error: skiff_status::Error },
    #[error(
        "unable to fetch metrics from custom metrics API: no custom metrics API (custom.metrics.k8s.io) registered"
    )]
    NoCustomMetricsApi,
    #[error(
        "unable to fetch metrics from custom metrics API: the custom metrics API server returned {0} results when \
         we asked for exactly one"
    )]
    NotExactlyOne(usize),
    #[error("the metrics API returned a value that is no quantity")]
    InvalidValue,
    #[error("no metrics returned from {0} metrics API")]
    Empty(&'static str),
    #[error(transparent)]
    NoKindMatch(#[from] NoKindMatch),
}

/// As client-go does, names the resource where no server has handled the request.
fn describe(error: &skiff_status::Error, resource: &str) -> String {
    match error.code() {
        503 => format!("the server is currently unable to handle the request (get {resource})"),
        _ if *error == skiff_status::Error::unknown_resource() => format!("{error} (get {resource})"),
        _ => error.to_string(),
    }
}

/// Why a metric yields no replica count.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum MetricError {
    #[error("unknown metric source type {0:?}")]
    UnknownType(String),
    #[error(
        "invalid resource metric source: neither an average utilization target nor an average value (usage) target \
         was set"
    )]
    NoResourceTarget,
    #[error("invalid {0} metric source: neither a value target nor an average value target was set")]
    NoValueTarget(&'static str),
    #[error("no pods returned by selector while calculating replica count")]
    NoPods,
    #[error("unable to calculate ready pods: no pods returned by selector while calculating replica count")]
    NoPodsToCount,
    #[error("did not receive metrics for targeted pods (pods might be unready)")]
    NoReadyPodMetrics,
    #[error("no metrics returned matched known pods")]
    NoMatchingPods,
    #[error("missing pod-level request for {resource} in Pod {pod}")]
    MissingPodRequest { resource: String, pod: String },
    #[error("missing request for {resource} in container {container} of Pod {pod}")]
    MissingContainerRequest { resource: String, container: String, pod: String },
    #[error("container {container} not found in Pod {pod}")]
    ContainerNotFound { container: String, pod: String },
    /// `metric` describes what was requested: `metrics for resource cpu`.
    #[error("unable to get {metric}: {source}")]
    Fetch { metric: String, source: FetchError },
    /// `measure` is `usage` or `utilization`.
    #[error("failed to get {resource} {measure}: {source}")]
    Resource { resource: String, measure: &'static str, source: Box<MetricError> },
}
