//! Distributed tracing: spans, W3C Trace Context and the OTLP exporter.
//!
//! Upstream: `k8s.io/component-base/tracing`.
//!
//! Only sampled traces are propagated, and without `tracestate` or `baggage`, so that other work carries no context.

mod config;
pub mod otlp;
mod span;
mod traceparent;

pub use config::{ConfigError, TracingConfiguration};
pub use span::{Span, SpanContext, SpanKind, Tracer, in_current_span, inject, scope};
pub use traceparent::{TRACEPARENT, TraceParent};
