//! Connects the etcd API (`skiff-kine-api`) to `skiff-net` and `skiff-telemetry`, which do not import it.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::http::{Extensions, Request};
use skiff_kine_api::{Direct, PeerIdentity, Span, Spans, Tracing};
use skiff_net::serve::{ClientIdentity, FastPath, ResponseFuture};
use skiff_telemetry::otlp::{self, Exporter, TracingOptions};

/// Passes the common name of the client certificate to the etcd API.
pub(crate) fn identify(client: &ClientIdentity, extensions: &mut Extensions) {
    if client.common_name.is_some() {
        extensions.insert(PeerIdentity { common_name: client.common_name.clone() });
    }
}

/// The KV service as a port's fast path.
pub(crate) fn fast_path(direct: Direct) -> Arc<dyn FastPath> {
    Arc::new(KvFastPath(direct))
}

struct KvFastPath(Direct);

impl FastPath for KvFastPath {
    fn serves(&self, path: &str) -> bool {
        Direct::serves(path)
    }

    fn call(&self, request: Request<Body>, remote: Option<SocketAddr>) -> ResponseFuture {
        self.0.call(request, remote)
    }
}

/// Creates the API's tracing configuration and the exporter that receives its spans.
pub(super) fn start_tracing(options: &TracingOptions) -> Result<(Tracing, Exporter), String> {
    let (queue, exporter) = otlp::start(options)?;
    Ok((Tracing::new(options.per_million, Arc::new(OtlpSpans(queue))), exporter))
}

struct OtlpSpans(otlp::Queue);

impl Spans for OtlpSpans {
    fn take(&self, span: Span) {
        self.0.push(span);
    }
}
