//! `/metrics/slis`: the results of a component's health checks.
//!
//! Upstream: `component-base/metrics/prometheus/slis`.

use prometheus::{IntCounterVec, IntGaugeVec, Opts, Registry, TextEncoder};

/// The health check metrics of one component. They are not in the shared registry.
pub struct Slis {
    registry: Registry,
    last: IntGaugeVec,
    total: IntCounterVec,
}

impl Default for Slis {
    fn default() -> Slis {
        Slis::new().expect("names and labels are constants")
    }
}

impl Slis {
    fn new() -> prometheus::Result<Slis> {
        let last = Opts::new("kubernetes_healthcheck", "1 if a health check last succeeded, else 0.");
        let total = Opts::new("kubernetes_healthchecks_total", "Health checks, by their result.");
        let last = IntGaugeVec::new(last, &["name", "type"])?;
        let total = IntCounterVec::new(total, &["name", "type", "status"])?;
        let registry = Registry::new();
        registry.register(Box::new(last.clone()))?;
        registry.register(Box::new(total.clone()))?;
        Ok(Slis { registry, last, total })
    }

    /// Records the result of a check. `probe` is `healthz`, `livez` or `readyz`.
    pub fn observe(&self, probe: &str, check: &str, succeeded: bool) {
        self.last.with_label_values(&[check, probe]).set(i64::from(succeeded));
        self.total.with_label_values(&[check, probe, if succeeded { "success" } else { "error" }]).inc();
    }

    /// The page, in Prometheus's text format.
    pub fn render(&self) -> String {
        let mut page = TextEncoder::new().encode_to_string(&self.registry.gather()).unwrap_or_default();
        page.push_str(&crate::render(|name| name == "process_start_time_seconds"));
        page
    }
}
