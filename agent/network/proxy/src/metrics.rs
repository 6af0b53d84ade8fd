//! kube-proxy's metrics, under their names. Upstream: `pkg/proxy/metrics`.

use std::time::Duration;

use prometheus::core::Collector;
use prometheus::{
    GaugeVec, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGaugeVec, Opts, Registry,
    TextEncoder,
};
use skiff_kube::jiff::Timestamp;
use skiff_nftables::Family;

use crate::route::Kind;
use crate::table::Table;

const FAMILY: &str = "ip_family";

/// The metrics, in a registry of their own: a server's process has others, which this port must not show.
pub(crate) struct Metrics {
    registry: Registry,
    sync: HistogramVec,
    full_sync: HistogramVec,
    partial_sync: HistogramVec,
    last_synced: GaugeVec,
    last_queued: GaugeVec,
    failures: IntCounterVec,
    no_local_endpoints: IntGaugeVec,
    conntrack_duration: HistogramVec,
    conntrack_deleted: IntCounterVec,
    pub(crate) service_changes: IntCounter,
    pub(crate) endpoint_changes: IntCounter,
    pub(crate) healthz: IntCounterVec,
    pub(crate) livez: IntCounterVec,
}

/// A family as the API spells it.
pub(crate) fn label(family: Family) -> &'static str {
    if family == Family::V4 { "IPv4" } else { "IPv6" }
}

fn register<M: Collector + Clone + 'static>(registry: &Registry, made: prometheus::Result<M>) -> M {
    let metric = made.expect("names and buckets are constants");
    registry.register(Box::new(metric.clone())).expect("names are distinct");
    metric
}

fn now() -> f64 {
    Timestamp::now().as_duration().as_secs_f64()
}

impl Metrics {
    pub(crate) fn new() -> Metrics {
        let registry = Registry::new();
        let opts = |name: &str, help: &str| Opts::new(name, help).subsystem("kubeproxy");
        let histogram = |name, help| {
            let buckets = (0..15).map(|power| 0.001 * f64::from(1 << power)).collect();
            register(
                &registry,
                HistogramVec::new(HistogramOpts::from(opts(name, help)).buckets(buckets), &[FAMILY]),
            )
        };
        let gauge = |name, help| register(&registry, GaugeVec::new(opts(name, help), &[FAMILY]));
        let counters =
            |name, help, label| register(&registry, IntCounterVec::new(opts(name, help), &[label]));
        let counter = |name, help| register(&registry, IntCounter::with_opts(opts(name, help)));
        let no_local_endpoints = opts(
            "sync_proxy_rules_no_local_endpoints_total",
            "Ports of Services with a traffic policy Local whose endpoints are all on other nodes.",
        );
        Metrics {
            sync: histogram("sync_proxy_rules_duration_seconds", "Time that a sync took."),
            full_sync: histogram("sync_full_proxy_rules_duration_seconds", "Time that a full sync took."),
            partial_sync: histogram(
                "sync_partial_proxy_rules_duration_seconds",
                "Time that a partial sync took.",
            ),
            last_synced: gauge("sync_proxy_rules_last_timestamp_seconds", "When rules were last committed."),
            last_queued: gauge(
                "sync_proxy_rules_last_queued_timestamp_seconds",
                "When a sync was last needed.",
            ),
            failures: counters(
                "sync_proxy_rules_nftables_sync_failures_total",
                "Failed transactions.",
                FAMILY,
            ),
            no_local_endpoints: register(
                &registry,
                IntGaugeVec::new(no_local_endpoints, &["traffic_policy", FAMILY]),
            ),
            conntrack_duration: histogram(
                "conntrack_reconciler_sync_duration_seconds",
                "Time that a conntrack clean-up took.",
            ),
            conntrack_deleted: counters(
                "conntrack_reconciler_deleted_entries_total",
                "Stale conntrack entries that were deleted.",
                FAMILY,
            ),
            service_changes: counter("sync_proxy_rules_service_changes_total", "Changes of Services."),
            endpoint_changes: counter(
                "sync_proxy_rules_endpoint_changes_total",
                "Changes of EndpointSlices.",
            ),
            healthz: counters("proxy_healthz_total", "Answers of /healthz.", "code"),
            livez: counters("proxy_livez_total", "Answers of /livez.", "code"),
            registry,
        }
    }

    pub(crate) fn queued(&self, family: Family) {
        self.last_queued.with_label_values(&[label(family)]).set(now());
    }

    pub(crate) fn synced(&self, table: &Table, full: bool, elapsed: Duration) {
        let family = label(table.family);
        for histogram in [&self.sync, if full { &self.full_sync } else { &self.partial_sync }] {
            histogram.with_label_values(&[family]).observe(elapsed.as_secs_f64());
        }
        self.last_synced.with_label_values(&[family]).set(now());
        self.failures.with_label_values(&[family]).inc_by(0);

        // A port's frontends share its backends.
        let mut ports = [("internal", Vec::new()), ("external", Vec::new())];
        for (_, route) in table.routes().filter(|(_, route)| route.local) {
            if route.backends.local.is_empty() && !route.backends.cluster.is_empty() {
                ports[usize::from(route.kind != Kind::ClusterIp)]
                    .1
                    .push(std::sync::Arc::as_ptr(&route.backends));
            }
        }
        for (policy, mut ports) in ports {
            ports.sort_unstable();
            ports.dedup();
            self.no_local_endpoints.with_label_values(&[policy, family]).set(ports.len() as i64);
        }
    }

    pub(crate) fn sync_failed(&self, family: Family) {
        self.failures.with_label_values(&[label(family)]).inc();
    }

    pub(crate) fn cleaned(&self, family: Family, deleted: usize, elapsed: Duration) {
        self.conntrack_duration.with_label_values(&[label(family)]).observe(elapsed.as_secs_f64());
        self.conntrack_deleted.with_label_values(&[label(family)]).inc_by(deleted as u64);
    }

    /// These and the metrics that every component has, in Prometheus's text format.
    pub(crate) fn encode(&self) -> String {
        TextEncoder::new().encode_to_string(&self.registry.gather()).unwrap_or_default()
            + skiff_metrics::component::render(&[]).as_str()
    }
}
