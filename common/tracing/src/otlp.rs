//! Exports spans to an OpenTelemetry collector by OTLP over gRPC, without TLS as etcd and Kubernetes do.
//! Upstream: etcd's `server/embed/config_tracing.go`.
//!
//! Requests push their spans to a bounded queue and never block. Spans that do not fit, or that the collector
//! rejects, are dropped and counted.

use std::net::SocketAddr;
use std::sync::LazyLock;
use std::time::{Duration, SystemTime};

use prometheus::{IntCounter, register_int_counter};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout_at};
use tonic::Code;
use tonic::transport::{Channel, Endpoint};

use self::pb::trace_service_client::TraceServiceClient;

/// The generated OTLP messages and client; the server is for tests.
#[allow(missing_docs, clippy::all, unreachable_pub)]
pub mod pb {
    tonic::include_proto!("opentelemetry.proto.collector.trace.v1");
}

/// Capacity of the queue.
const QUEUE: usize = 2048;
/// Maximum number of spans per export.
const BATCH: usize = 512;
/// How long a span waits for its batch to fill.
const LINGER: Duration = Duration::from_secs(1);
/// Timeout of one export.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of the final export at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// The settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TracingOptions {
    /// `host:port` of the collector.
    pub address: String,
    /// Name of the service in the traces.
    pub service_name: String,
    /// The `service.instance.id` attribute; may be empty.
    pub instance_id: String,
    /// Samples per million requests that arrive without a trace.
    pub per_million: u32,
}

static DROPPED: LazyLock<IntCounter> = LazyLock::new(|| {
    counter(
        "skiff_tracing_dropped_spans_total",
        "Spans dropped because the queue was full or the collector did not accept them.",
    )
});
static EXPORTED: LazyLock<IntCounter> =
    LazyLock::new(|| counter("skiff_tracing_exported_spans_total", "Spans accepted by the collector."));

fn counter(name: &str, help: &str) -> IntCounter {
    register_int_counter!(name, help).unwrap_or_else(|error| {
        tracing::warn!(name, %error, "failed to register a metric");
        IntCounter::new("unregistered", "not exported").expect("a constant name")
    })
}

/// A finished gRPC server call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Span {
    /// The trace ID.
    pub trace_id: [u8; 16],
    /// The span ID.
    pub span_id: [u8; 8],
    /// The client's span, if it sent a `traceparent`.
    pub parent_id: Option<[u8; 8]>,
    /// The gRPC service.
    pub service: &'static str,
    /// The gRPC method.
    pub method: &'static str,
    /// When the request arrived.
    pub start: SystemTime,
    /// When the response was sent.
    pub end: SystemTime,
    /// The gRPC status code.
    pub code: Code,
    /// The client's address.
    pub remote: Option<SocketAddr>,
}

/// The sending end of the exporter's queue.
pub struct Queue(pub(crate) mpsc::Sender<pb::Span>);

impl Queue {
    /// Queues a span, or drops and counts it if the queue is full. Never blocks.
    pub fn push(&self, span: Span) {
        self.push_encoded(encode(span));
    }

    pub(crate) fn push_encoded(&self, span: pb::Span) {
        if self.0.try_send(span).is_err() {
            DROPPED.inc();
        }
    }
}

/// Exports the queued spans in batches.
pub struct Exporter {
    spans: mpsc::Receiver<pb::Span>,
    client: TraceServiceClient<Channel>,
    resource: pb::Resource,
    /// The last export failed; logged once until one succeeds.
    failing: bool,
}

/// Creates the queue and its exporter. The exporter connects lazily, and reconnects as needed.
///
/// # Errors
/// The address is invalid.
pub fn start(options: &TracingOptions) -> Result<(Queue, Exporter), String> {
    let endpoint = Endpoint::from_shared(format!("http://{}", options.address))
        .map_err(|error| format!("--distributed-tracing-address {:?}: {error}", options.address))?;
    Ok(connect(endpoint, &options.service_name, &options.instance_id))
}

pub(crate) fn connect(endpoint: Endpoint, service_name: &str, instance_id: &str) -> (Queue, Exporter) {
    let endpoint = endpoint.timeout(SEND_TIMEOUT).connect_timeout(SEND_TIMEOUT);
    LazyLock::force(&DROPPED);
    LazyLock::force(&EXPORTED);
    let (sender, spans) = mpsc::channel(QUEUE);
    let mut attributes = vec![text("service.name", service_name)];
    if !instance_id.is_empty() {
        attributes.push(text("service.instance.id", instance_id));
    }
    let exporter = Exporter {
        spans,
        client: TraceServiceClient::new(endpoint.connect_lazy()),
        resource: pb::Resource { attributes },
        failing: false,
    };
    (Queue(sender), exporter)
}

impl Exporter {
    /// Runs until `stop`, then exports the remaining spans.
    pub async fn run(mut self, mut stop: watch::Receiver<bool>) {
        loop {
            let first = tokio::select! {
                () = stopped(&mut stop) => break,
                first = self.spans.recv() => match first {
                    Some(first) => first,
                    None => return,
                },
            };
            let mut batch = vec![first];
            let deadline = Instant::now() + LINGER;
            while batch.len() < BATCH {
                let room = BATCH - batch.len();
                let more = tokio::select! {
                    () = stopped(&mut stop) => break,
                    more = timeout_at(deadline, self.spans.recv_many(&mut batch, room)) => more,
                };
                if !matches!(more, Ok(1..)) {
                    break;
                }
            }
            self.send(batch).await;
        }
        self.spans.close();
        let mut rest = Vec::new();
        while let Ok(span) = self.spans.try_recv() {
            rest.push(span);
        }
        if !rest.is_empty() && tokio::time::timeout(SHUTDOWN_TIMEOUT, self.send(rest)).await.is_err() {
            tracing::warn!("timed out exporting the remaining spans to the tracing collector");
        }
    }

    async fn send(&mut self, spans: Vec<pb::Span>) {
        let count = spans.len() as u64;
        let scope = pb::Scope { name: "skiff".to_owned(), version: env!("CARGO_PKG_VERSION").to_owned() };
        let request = pb::ExportTraceServiceRequest {
            resource_spans: vec![pb::ResourceSpans {
                resource: Some(self.resource.clone()),
                scope_spans: vec![pb::ScopeSpans { scope: Some(scope), spans }],
            }],
        };
        match self.client.export(request).await {
            Ok(response) => {
                let rejected =
                    response.into_inner().partial_success.map_or(0, |partial| partial.rejected_spans);
                let rejected = u64::try_from(rejected).unwrap_or(0).min(count);
                DROPPED.inc_by(rejected);
                EXPORTED.inc_by(count - rejected);
                self.failing = false;
            }
            Err(status) => {
                DROPPED.inc_by(count);
                if !std::mem::replace(&mut self.failing, true) {
                    let error = status.message();
                    tracing::warn!(error, "failed to export spans to the tracing collector; dropping them");
                }
            }
        }
    }
}

async fn stopped(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}

pub(crate) fn text(key: &str, value: &str) -> pb::KeyValue {
    attribute(key, pb::value::Value::StringValue(value.to_owned()))
}

pub(crate) fn attribute(key: &str, value: pb::value::Value) -> pb::KeyValue {
    pb::KeyValue { key: key.to_owned(), value: Some(pb::Value { value: Some(value) }) }
}

pub(crate) fn nanos(time: SystemTime) -> u64 {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

/// A span in OTLP's form, with the attributes OpenTelemetry gives gRPC servers.
fn encode(span: Span) -> pb::Span {
    let mut attributes = vec![
        text("rpc.system", "grpc"),
        text("rpc.service", span.service),
        text("rpc.method", span.method),
        attribute("rpc.grpc.status_code", pb::value::Value::IntValue(span.code as i64)),
    ];
    if let Some(remote) = span.remote {
        attributes.push(text("client.address", &remote.ip().to_string()));
        attributes.push(attribute("client.port", pb::value::Value::IntValue(remote.port().into())));
    }
    // Client errors do not mark the span as failed.
    let failed = matches!(
        span.code,
        Code::Unknown
            | Code::DeadlineExceeded
            | Code::Unimplemented
            | Code::Internal
            | Code::Unavailable
            | Code::DataLoss
    );
    let status = if failed { pb::status::Code::Error } else { pb::status::Code::Unset };
    pb::Span {
        trace_id: span.trace_id.to_vec(),
        span_id: span.span_id.to_vec(),
        parent_span_id: span.parent_id.map(Vec::from).unwrap_or_default(),
        name: format!("{}/{}", span.service, span.method),
        kind: pb::span::Kind::Server as i32,
        start_time_unix_nano: nanos(span.start),
        end_time_unix_nano: nanos(span.end),
        attributes,
        status: Some(pb::Status { message: String::new(), code: status as i32 }),
    }
}
