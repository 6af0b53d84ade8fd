//! The spans of calls within a trace. Upstream: the `otelgrpc` handler of `k8s.io/cri-client`.

use skiff_tracing::{Span, SpanKind, TRACEPARENT};
use tonic::metadata::AsciiMetadataValue;

/// Starts the span of a call, and propagates it to the runtime.
pub(crate) fn start<T>(method: &str, request: &mut tonic::Request<T>) -> Span {
    let span = Span::child(SpanKind::Client, || name(method));
    if let Some(parent) = span.traceparent()
        && let Ok(value) = parent.to_string().parse::<AsciiMetadataValue>()
    {
        request.metadata_mut().insert(TRACEPARENT, value);
    }
    span
}

/// The full name of an RPC, from its own or from that of the generated client's method.
fn name(method: &str) -> String {
    let mut rpc = String::new();
    for mut letters in method.split('_').map(str::chars) {
        rpc.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        rpc.extend(letters);
    }
    let service = if rpc.contains("Image") { "ImageService" } else { "RuntimeService" };
    format!("runtime.v1.{service}/{rpc}")
}
