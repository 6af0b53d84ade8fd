//! Request metrics, under upstream's names so that existing dashboards work.
//!
//! Upstream: `k8s.io/apiserver/pkg/endpoints/metrics`.

use std::sync::LazyLock;
use std::time::{Duration, SystemTime};

use axum::body::Body;
use axum::http::{Method, StatusCode};
use axum::response::Response;
use http_body_util::BodyExt;
use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounterVec, IntGauge, IntGaugeVec, Opts, TEXT_FORMAT,
};
use skiff_metrics::{counters, histogram, histograms, register};

use super::connect::Session;
use super::path::{Parameters, ResourceCall, Verb};
use super::plain;
use crate::request::tracker::Tracked;
use crate::resource::{Connector, Resource};
use crate::server::ApiServer;

const COMPONENT: &str = "apiserver";
const KNOWN: [Method; 7] =
    [Method::GET, Method::HEAD, Method::POST, Method::PUT, Method::PATCH, Method::DELETE, Method::OPTIONS];
/// Upstream's bounds, in seconds.
const BUCKETS: [f64; 22] = [
    0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 1.25, 1.5, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 15.0,
    20.0, 30.0, 60.0,
];
const LABELS: [&str; 8] =
    ["verb", "dry_run", "group", "version", "resource", "subresource", "scope", "component"];
const SLI_LABELS: [&str; 7] = ["verb", "group", "version", "resource", "subresource", "scope", "component"];
/// Upstream's bounds, in hours.
const CERTIFICATE_BUCKETS: [f64; 14] =
    [0.0, 0.5, 1.0, 2.0, 6.0, 12.0, 24.0, 48.0, 96.0, 168.0, 720.0, 2160.0, 4320.0, 8640.0];

static REQUESTS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    let options =
        Opts::new("apiserver_request_total", "Number of API requests, by verb, resource and response code.");
    register(IntCounterVec::new(options, &[&LABELS[..], &["code"]].concat()))
});
static SECONDS: LazyLock<HistogramVec> = LazyLock::new(|| {
    let help = "Response latency in seconds, excluding long-running requests such as watches.";
    let options = HistogramOpts::new("apiserver_request_duration_seconds", help).buckets(BUCKETS.into());
    register(HistogramVec::new(options, &LABELS))
});
static SLI_SECONDS: LazyLock<HistogramVec> = LazyLock::new(|| {
    let help = "Response latency in seconds, without the time in admission webhooks and flow-control queues.";
    histograms("apiserver_request_sli_duration_seconds", help, &BUCKETS[2..], &SLI_LABELS)
});
static TERMINATIONS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    let help = "Number of requests that timed out or that flow control rejected.";
    counters("apiserver_request_terminations_total", help, &[&SLI_LABELS[..], &["code"]].concat())
});
static CERTIFICATE_LIFETIME: LazyLock<Histogram> = LazyLock::new(|| {
    let help = "Remaining lifetime of the client certificate of each request, in seconds.";
    let buckets = CERTIFICATE_BUCKETS.map(|hours| hours * 3600.0);
    histogram("apiserver_client_certificate_expiration_seconds", help, &buckets)
});
static IN_FLIGHT: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    let help = "Number of requests in flight, by kind, excluding watches.";
    register(IntGaugeVec::new(Opts::new("apiserver_current_inflight_requests", help), &["request_kind"]))
});
static LONG: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    let help = "Number of active long-running requests, such as watches.";
    register(IntGaugeVec::new(Opts::new("apiserver_longrunning_requests", help), &LABELS))
});
static OBJECTS: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    let help = "Number of stored objects, by resource, for the resources in this server's watch cache.";
    register(IntGaugeVec::new(Opts::new("apiserver_storage_objects", help), &["resource"]))
});

/// The labels of a request's metrics.
#[derive(Default)]
pub(super) struct RequestLabels {
    verb: String,
    dry_run: &'static str,
    group: String,
    version: String,
    resource: String,
    subresource: &'static str,
    scope: &'static str,
    is_long_running: bool,
}

impl RequestLabels {
    /// A non-resource request.
    pub(super) fn path(method: &Method) -> RequestLabels {
        // Clients can send any method, so unknown ones share a label to bound the cardinality.
        let verb = if KNOWN.contains(method) { method.as_str() } else { "OTHER" };
        RequestLabels { verb: verb.to_owned(), ..RequestLabels::default() }
    }

    pub(super) fn of(call: &ResourceCall, method: &Method, parameters: &Parameters) -> RequestLabels {
        let target = &call.target;
        RequestLabels {
            verb: match call.verb {
                Verb::Create | Verb::Update => method.as_str().to_owned(),
                verb => verb.name().to_uppercase(),
            },
            dry_run: if parameters.get("dryRun").is_empty() { "" } else { "All" },
            group: target.resource.group.clone(),
            version: target.resource.version.clone(),
            resource: target.resource.plural.clone(),
            subresource: target.part.as_ref().map_or("", |part| part.name),
            scope: match (target.name.is_empty(), target.namespace.is_empty()) {
                (false, _) => "resource",
                (true, false) => "namespace",
                (true, true) => "cluster",
            },
            is_long_running: call.verb == Verb::Watch,
        }
    }

    /// A request for an aggregated API. Its group and version are known; its resource is unbounded, and so is not a
    /// label.
    pub(super) fn api_service(
        method: &Method,
        group: &str,
        version: &str,
        is_long_running: bool,
    ) -> RequestLabels {
        RequestLabels {
            group: group.to_owned(),
            version: version.to_owned(),
            is_long_running,
            ..RequestLabels::path(method)
        }
    }

    /// A CONNECT request, served by a kubelet or a pod.
    pub(super) fn connect(resource: &Resource, connector: Connector) -> RequestLabels {
        RequestLabels {
            verb: "CONNECT".to_owned(),
            version: resource.version.clone(),
            resource: resource.plural.clone(),
            subresource: connector.name(),
            scope: "resource",
            is_long_running: true,
            ..RequestLabels::default()
        }
    }

    /// Whether the request is long-running, like a watch.
    pub(super) fn is_long_running(&self) -> bool {
        self.is_long_running
    }

    fn labels(&self) -> [&str; 8] {
        let RequestLabels { verb, dry_run, group, version, resource, subresource, scope, .. } = self;
        [verb, dry_run, group, version, resource, subresource, scope, COMPONENT]
    }

    fn sli_labels(&self) -> [&str; 7] {
        let [verb, _dry_run, group, version, resource, subresource, scope, component] = self.labels();
        [verb, group, version, resource, subresource, scope, component]
    }

    /// Records the response. A long-running request also counts in a gauge until it ends.
    pub(super) fn answered(&self, took: Duration, tracked: Tracked, response: Response) -> Response {
        let labels = self.labels();
        REQUESTS.with_label_values(&[&labels[..], &[response.status().as_str()]].concat()).inc();
        let sli_labels = self.sli_labels();
        if tracked.is_terminated {
            TERMINATIONS.with_label_values(&[&sli_labels[..], &[response.status().as_str()]].concat()).inc();
        }
        if !self.is_long_running {
            let own = took.saturating_sub(tracked.waited);
            SLI_SECONDS.with_label_values(&sli_labels).observe(own.as_secs_f64());
            SECONDS.with_label_values(&labels).observe(took.as_secs_f64());
            return response;
        }
        if let Some(session) = response.extensions().get::<Session>() {
            session.hold(Counted::new(LONG.with_label_values(&labels)));
            return response;
        }
        if response.status() != StatusCode::OK {
            return response;
        }
        let counted = Counted::new(LONG.with_label_values(&labels));
        response.map(|body| {
            Body::new(body.map_frame(move |frame| {
                let _until_the_end = &counted;
                frame
            }))
        })
    }
}

/// Increments a gauge until dropped.
pub(super) struct Counted(IntGauge);

impl Counted {
    fn new(gauge: IntGauge) -> Counted {
        gauge.inc();
        Counted(gauge)
    }

    /// Counts a request in flight.
    pub(super) fn in_flight(writes: bool) -> Counted {
        Counted::new(IN_FLIGHT.with_label_values(&[if writes { "mutating" } else { "readOnly" }]))
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.dec();
    }
}

impl ApiServer {
    /// Records a request that came with a client certificate, by the end of that certificate's validity.
    pub fn observe_client_certificate(not_after: SystemTime) {
        let left = not_after.duration_since(SystemTime::now()).unwrap_or_default();
        CERTIFICATE_LIFETIME.observe(left.as_secs_f64());
    }

    /// `/metrics`: all metrics of this process.
    pub(super) fn metrics_page(&self) -> Response {
        for (resource, objects) in self.engine.caches.counts() {
            OBJECTS.with_label_values(&[&resource]).set(i64::try_from(objects).unwrap_or(i64::MAX));
        }
        self.update_component_metrics();
        let mut text = skiff_metrics::render(|_| true);
        text.extend(self.id.get().map(|id| self.authenticator.metrics(id)));
        page(text)
    }

    /// Sets the gauges that are also on the pages of the controller manager and the scheduler.
    pub(super) fn update_component_metrics(&self) {
        skiff_metrics::component::set_version(self.version["gitVersion"].as_str().unwrap_or_default());
        skiff_kube::leaderelection::update_metrics();
    }
}

/// A response in Prometheus's text format.
pub(super) fn page(text: String) -> Response {
    plain(StatusCode::OK, TEXT_FORMAT, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sli_leaves_out_waits_and_only_terminated_requests_count_as_such() {
        let request = RequestLabels::api_service(&Method::GET, "sli.test", "v1", false);
        for is_terminated in [false, true] {
            let tracked = Tracked { waited: Duration::from_secs(2), is_terminated };
            let _ = request.answered(
                Duration::from_secs(3),
                tracked,
                plain(StatusCode::TOO_MANY_REQUESTS, "", ""),
            );
        }
        assert_eq!(SECONDS.with_label_values(&request.labels()).get_sample_sum(), 6.0);
        assert_eq!(SLI_SECONDS.with_label_values(&request.sli_labels()).get_sample_sum(), 2.0);
        assert_eq!(TERMINATIONS.with_label_values(&[&request.sli_labels()[..], &["429"]].concat()).get(), 1);
    }

    #[test]
    fn words_that_anybody_makes_up_are_one() {
        for (word, counted) in [("GET", "GET"), ("GETS", "OTHER"), ("X1", "OTHER")] {
            assert_eq!(RequestLabels::path(&Method::from_bytes(word.as_bytes()).unwrap()).verb, counted);
        }
    }
}
