//! Request metrics, under upstream's names so that existing dashboards work.
//!
//! Upstream: `k8s.io/apiserver/pkg/endpoints/metrics`.

use std::sync::LazyLock;
use std::time::Duration;

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, Method, StatusCode};
use axum::response::Response;
use http_body_util::BodyExt;
use prometheus::{
    HistogramOpts, HistogramVec, IntCounterVec, IntGauge, IntGaugeVec, Opts, TEXT_FORMAT, TextEncoder,
};
use skiff_metrics::register;

use super::connect::Session;
use super::path::{Parameters, ResourceCall, Verb};
use super::plain;
use crate::cache::Caches;
use crate::error::{Error, Result};
use crate::resource::{Connector, Resource};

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

    /// Records the response. A long-running request also counts in a gauge until it ends.
    pub(super) fn answered(&self, took: Duration, response: Response) -> Response {
        let labels = self.labels();
        REQUESTS.with_label_values(&[&labels[..], &[response.status().as_str()]].concat()).inc();
        if !self.is_long_running {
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

/// `/metrics`: all metrics of this process.
pub(super) fn page(caches: &Caches) -> Result<Response> {
    for (resource, objects) in caches.counts() {
        OBJECTS.with_label_values(&[&resource]).set(i64::try_from(objects).unwrap_or(i64::MAX));
    }
    let text = TextEncoder::new().encode_to_string(&prometheus::gather()).map_err(Error::internal)?;
    let mut response = plain(StatusCode::OK, "", text);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(TEXT_FORMAT));
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_that_anybody_makes_up_are_one() {
        for (word, counted) in [("GET", "GET"), ("GETS", "OTHER"), ("X1", "OTHER")] {
            assert_eq!(RequestLabels::path(&Method::from_bytes(word.as_bytes()).unwrap()).verb, counted);
        }
    }
}
