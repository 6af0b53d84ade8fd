//! The `coredns_*` metrics, labelled as those of K3s's one server block. CoreDNS: `plugin/metrics`.

use std::net::{IpAddr, SocketAddr};
use std::sync::LazyLock;
use std::time::Duration;

use hickory_proto::op::ResponseCode;
use prometheus::{HistogramVec, IntCounterVec};
use skiff_metrics::{counters, exponential, histograms};

use crate::wire::{Answer, Request, Transport};

const SERVER: &str = "dns://:53";
const ZONE: &str = ".";
/// The record types that have a label of their own.
const TYPES: [&str; 15] = [
    "A", "AAAA", "ANY", "CNAME", "DNSKEY", "DS", "HTTPS", "MX", "NS", "NSEC", "PTR", "RRSIG", "SOA", "SRV",
    "TXT",
];
/// The response codes that have one, by number.
const CODES: [&str; 6] = ["NOERROR", "FORMERR", "SERVFAIL", "NXDOMAIN", "NOTIMP", "REFUSED"];
const SIZES: [f64; 14] =
    [0.0, 100.0, 200.0, 300.0, 400.0, 511.0, 1023.0, 2047.0, 4095.0, 8291.0, 16e3, 32e3, 48e3, 64e3];

static METRICS: LazyLock<Metrics> = LazyLock::new(Metrics::new);

struct Metrics {
    requests: IntCounterVec,
    dnssec_requests: IntCounterVec,
    responses: IntCounterVec,
    duration: HistogramVec,
    request_size: HistogramVec,
    response_size: HistogramVec,
    cache_requests: IntCounterVec,
    cache_hits: IntCounterVec,
    cache_misses: IntCounterVec,
    upstream_duration: HistogramVec,
}

impl Metrics {
    fn new() -> Metrics {
        let seconds = exponential(0.000_25, 2.0, 16);
        let (block, sized, cache) = (["server", "zone"], ["server", "zone", "proto"], ["server", "zones"]);
        Metrics {
            requests: counters(
                "coredns_dns_requests_total",
                "Queries.",
                &["server", "zone", "proto", "family", "type"],
            ),
            dnssec_requests: counters("coredns_dns_do_requests_total", "Queries with the DO bit.", &block),
            responses: counters("coredns_dns_responses_total", "Responses.", &["server", "zone", "rcode"]),
            duration: histograms("coredns_dns_request_duration_seconds", "Latency.", &seconds, &block),
            request_size: histograms("coredns_dns_request_size_bytes", "Query sizes.", &SIZES, &sized),
            response_size: histograms("coredns_dns_response_size_bytes", "Response sizes.", &SIZES, &sized),
            cache_requests: counters("coredns_cache_requests_total", "Lookups of forwarded names.", &cache),
            cache_hits: counters("coredns_cache_hits_total", "Cache hits.", &["server", "zones", "type"]),
            cache_misses: counters("coredns_cache_misses_total", "Cache misses.", &cache),
            upstream_duration: histograms(
                "coredns_proxy_request_duration_seconds",
                "Latency of the responses of upstream servers.",
                &seconds,
                &["proxy_name", "to", "rcode"],
            ),
        }
    }
}

fn rcode(code: ResponseCode) -> &'static str {
    CODES.get(usize::from(u16::from(code))).copied().unwrap_or("other")
}

/// Counts a query and its response.
pub(crate) fn responded(client: IpAddr, request: &Request, code: ResponseCode, bytes: usize) {
    let proto = if request.transport == Transport::Udp { "udp" } else { "tcp" };
    let family = if client.to_canonical().is_ipv4() { "1" } else { "2" };
    let kind: Option<&'static str> = request.query().ok().map(|query| query.query_type.into());
    let kind = kind.filter(|kind| TYPES.contains(kind)).unwrap_or("other");
    METRICS.requests.with_label_values(&[SERVER, ZONE, proto, family, kind]).inc();
    if request.dnssec_ok {
        METRICS.dnssec_requests.with_label_values(&[SERVER, ZONE]).inc();
    }
    METRICS.responses.with_label_values(&[SERVER, ZONE, rcode(code)]).inc();
    METRICS.duration.with_label_values(&[SERVER, ZONE]).observe(request.received.elapsed().as_secs_f64());
    METRICS.request_size.with_label_values(&[SERVER, ZONE, proto]).observe(request.bytes as f64);
    METRICS.response_size.with_label_values(&[SERVER, ZONE, proto]).observe(bytes as f64);
}

/// Counts a lookup in the cache.
pub(crate) fn looked_up(found: Option<&Answer>) {
    METRICS.cache_requests.with_label_values(&[SERVER, ZONE]).inc();
    match found.map(|answer| if answer.answers.is_empty() { "denial" } else { "success" }) {
        Some(kind) => METRICS.cache_hits.with_label_values(&[SERVER, ZONE, kind]).inc(),
        None => METRICS.cache_misses.with_label_values(&[SERVER, ZONE]).inc(),
    }
}

/// Counts a response of an upstream server.
pub(crate) fn forwarded(server: SocketAddr, code: ResponseCode, took: Duration) {
    let to = server.to_string();
    let labels = ["forward", to.as_str(), rcode(code)];
    METRICS.upstream_duration.with_label_values(&labels).observe(took.as_secs_f64());
}
