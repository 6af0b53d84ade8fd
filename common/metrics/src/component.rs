//! The metrics that each of Kubernetes's components has, and its share of the process's others.
//!
//! Upstream: `component-base/metrics/prometheus/version`.

use std::sync::LazyLock;

use prometheus::IntGaugeVec;

/// The prefixes of the names that are on every component's page.
const COMMON: [&str; 3] = ["kubernetes_build_info", "process_", "rest_client_"];

static BUILD_INFO: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    let labels = ["git_version", "major", "minor"];
    crate::gauges("kubernetes_build_info", "The version, in its labels; always 1.", &labels)
});

/// Exports `kubernetes_build_info` for a version such as `v1.36.0+skiff1`.
pub fn set_version(version: &str) {
    let mut numbers = version.trim_start_matches('v').split('.');
    let (major, minor) = (numbers.next().unwrap_or_default(), numbers.next().unwrap_or_default());
    BUILD_INFO.with_label_values(&[version, major, minor]).set(1);
}

/// The page of a component whose own metrics have these prefixes.
pub fn render(prefixes: &[&str]) -> String {
    crate::render(|name| prefixes.iter().copied().chain(COMMON).any(|prefix| name.starts_with(prefix)))
}
