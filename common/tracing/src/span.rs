//! Spans and sampling. A task-local holds the current span, as Go's context does upstream.
//!
//! A span that is not sampled is a null pointer: it allocates nothing, formats nothing and reads no clock.

use std::fmt::Display;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::future::Either;
use http::{HeaderMap, HeaderValue};
use tokio::task::futures::TaskLocalFuture;

use crate::config::{MILLION, TracingConfiguration};
use crate::otlp::{self, Exporter, Queue, pb};
use crate::traceparent::{TRACEPARENT, TraceParent};

/// Names and attribute values are truncated to this many characters.
const MAX_CHARS: usize = 1024;

tokio::task_local! {
    static CURRENT: SpanContext;
}

/// A span's role, with OTLP's numbers.
#[derive(Clone, Copy, Debug)]
pub enum SpanKind {
    /// Work within the process.
    Internal = 1,
    /// An incoming request.
    Server = 2,
    /// An outgoing request.
    Client = 3,
}

/// Starts the top-level spans of a component.
pub struct Tracer {
    queue: Arc<Queue>,
    per_million: u32,
}

impl Tracer {
    /// The caller runs the exporter. It needs a Tokio runtime.
    pub fn new(config: &TracingConfiguration, service: &str, instance: &str) -> (Tracer, Exporter) {
        let (queue, exporter) = otlp::connect((*config.collector).clone(), service, instance);
        (Tracer { queue: Arc::new(queue), per_million: config.sampling_rate_per_million() }, exporter)
    }

    /// The span is sampled if its parent is; without a parent, at the configured rate.
    pub fn start(&self, kind: SpanKind, parent: Option<TraceParent>, name: impl FnOnce() -> String) -> Span {
        let is_sampled = match parent {
            Some(parent) => parent.is_sampled,
            None => rand::random_range(0..MILLION) < self.per_million,
        };
        if is_sampled { Span::new(self.queue.clone(), kind, parent, &name()) } else { Span::default() }
    }
}

/// What the children of a sampled span inherit.
#[derive(Clone)]
pub struct SpanContext {
    ids: TraceParent,
    queue: Arc<Queue>,
}

/// An operation, which ends when this is dropped. The default is not sampled.
#[derive(Default)]
#[must_use]
pub struct Span(Option<Box<Recording>>);

struct Recording {
    context: SpanContext,
    data: pb::Span,
}

impl Span {
    fn new(queue: Arc<Queue>, kind: SpanKind, parent: Option<TraceParent>, name: &str) -> Span {
        let trace_id: [u8; 16] = parent.map_or_else(rand::random, |parent| parent.trace_id);
        let ids = TraceParent { trace_id, span_id: rand::random(), is_sampled: true };
        let data = pb::Span {
            trace_id: trace_id.to_vec(),
            span_id: ids.span_id.to_vec(),
            parent_span_id: parent.map(|parent| parent.span_id.to_vec()).unwrap_or_default(),
            name: truncated(name),
            kind: kind as i32,
            start_time_unix_nano: otlp::nanos(SystemTime::now()),
            ..pb::Span::default()
        };
        Span(Some(Box::new(Recording { context: SpanContext { ids, queue }, data })))
    }

    /// Starts a child of the current span. Outside a [`scope`] it is not sampled.
    pub fn child(kind: SpanKind, name: impl FnOnce() -> String) -> Span {
        match current() {
            Some(SpanContext { ids, queue }) => Span::new(queue, kind, Some(ids), &name()),
            None => Span::default(),
        }
    }

    /// For [`scope`]; `None` if it is not sampled.
    #[inline]
    pub fn context(&self) -> Option<SpanContext> {
        self.0.as_ref().map(|span| span.context.clone())
    }

    /// For an outgoing request; `None` if it is not sampled.
    pub fn traceparent(&self) -> Option<TraceParent> {
        self.0.as_ref().map(|span| span.context.ids)
    }

    /// Adds a text attribute.
    pub fn set(&mut self, key: &str, value: impl Display) {
        if let Some(span) = &mut self.0 {
            span.data.attributes.push(otlp::text(key, &truncated(&value.to_string())));
        }
    }

    /// Adds an integer attribute.
    #[inline]
    pub fn set_int(&mut self, key: &str, value: i64) {
        if let Some(span) = &mut self.0 {
            span.data.attributes.push(otlp::attribute(key, pb::value::Value::IntValue(value)));
        }
    }

    /// Includes the time that the operation took before it could be sampled.
    pub fn backdate(&mut self, elapsed: Duration) {
        if let Some(span) = &mut self.0 {
            let start = &mut span.data.start_time_unix_nano;
            *start = start.saturating_sub(u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX));
        }
    }

    /// Marks it as failed. There is no message, since an error may quote a Secret.
    pub fn fail(&mut self) {
        if let Some(span) = &mut self.0 {
            span.data.status =
                Some(pb::Status { message: String::new(), code: pb::status::Code::Error as i32 });
        }
    }

    /// Ends it with the operation's result, and passes that on.
    pub fn end<T, E>(mut self, result: Result<T, E>) -> Result<T, E> {
        result.inspect_err(|_| self.fail())
    }
}

impl Drop for Recording {
    fn drop(&mut self) {
        // The clock may have been set back.
        self.data.end_time_unix_nano = otlp::nanos(SystemTime::now()).max(self.data.start_time_unix_nano);
        self.context.queue.push_encoded(std::mem::take(&mut self.data));
    }
}

fn truncated(text: &str) -> String {
    text.chars().take(MAX_CHARS).collect()
}

#[inline]
fn current() -> Option<SpanContext> {
    CURRENT.try_with(SpanContext::clone).ok()
}

type Scoped<F> = Either<TaskLocalFuture<SpanContext, F>, F>;

/// Makes a span the current one while `work` runs.
pub fn scope<F: Future>(context: Option<SpanContext>, work: F) -> Scoped<F> {
    match context {
        Some(context) => Either::Left(CURRENT.scope(context, work)),
        None => Either::Right(work),
    }
}

/// Keeps the current span for work that another task will run.
pub fn in_current_span<F: Future>(work: F) -> Scoped<F> {
    scope(current(), work)
}

/// Sets `traceparent` to the current span, if there is one.
pub fn inject(headers: &mut HeaderMap) {
    if let Some(value) = current().and_then(|context| HeaderValue::from_str(&context.ids.to_string()).ok()) {
        headers.insert(TRACEPARENT, value);
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    fn tracer(per_million: u32) -> (Tracer, mpsc::Receiver<pb::Span>) {
        let (sender, spans) = mpsc::channel(8);
        (Tracer { queue: Arc::new(Queue(sender)), per_million }, spans)
    }

    #[test]
    fn a_parent_overrides_the_rate() {
        for (rate, parent, expected) in
            [(0, None, false), (0, Some(true), true), (MILLION, None, true), (MILLION, Some(false), false)]
        {
            let (tracer, mut spans) = tracer(rate);
            let parent =
                parent.map(|is_sampled| TraceParent { trace_id: [1; 16], span_id: [2; 8], is_sampled });
            drop(tracer.start(SpanKind::Server, parent, String::new));
            assert_eq!(spans.try_recv().is_ok(), expected, "{rate} {parent:?}");
        }
    }

    #[test]
    fn outside_a_trace_nothing_is_formatted_or_propagated() {
        let (span, mut headers) = (Span::child(SpanKind::Client, || panic!("formatted")), HeaderMap::new());
        inject(&mut headers);
        assert!(span.traceparent().is_none() && headers.is_empty());
    }

    #[tokio::test]
    async fn a_child_in_another_task_has_its_parent_its_failure_and_a_bounded_name() {
        let (tracer, mut spans) = tracer(MILLION);
        let root = tracer.start(SpanKind::Internal, None, String::new);
        let work = async { Span::child(SpanKind::Client, || "ä".repeat(5000)).end(Err::<(), u8>(7)) };
        let result = scope(root.context(), async { tokio::spawn(in_current_span(work)).await }).await;
        assert_eq!(result.unwrap(), Err(7));
        drop(root);
        let (child, root) = (spans.try_recv().unwrap(), spans.try_recv().unwrap());
        assert_eq!((child.trace_id, child.parent_span_id), (root.trace_id, root.span_id));
        assert_eq!(child.name, "ä".repeat(1024));
        assert_eq!((child.status.unwrap().code(), root.status), (pb::status::Code::Error, None));
    }
}
