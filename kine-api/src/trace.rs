//! Spans of requests, in traces that clients begin (W3C Trace Context).
//!
//! A request that comes with a `traceparent` is sampled if its trace is; one
//! without begins a trace of its own, so many in a million. Who takes the
//! spans must never block.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::SystemTime;

use http::HeaderMap;
use skiff_tracing::TraceParent;
pub use skiff_tracing::otlp::Span;
use tonic::Code;

/// Takes spans that have ended; must not block.
pub trait Spans: Send + Sync + 'static {
    /// Takes a span, or drops it.
    fn take(&self, span: Span);
}

/// Which requests leave a span, and who takes them.
#[derive(Clone)]
pub struct Tracing {
    per_million: u32,
    spans: Arc<dyn Spans>,
}

impl fmt::Debug for Tracing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tracing").field("per_million", &self.per_million).finish_non_exhaustive()
    }
}

/// Where a sampled request stands in its trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Place {
    trace_id: [u8; 16],
    parent_id: Option<[u8; 8]>,
}

/// A span that has not ended.
pub(crate) struct Open {
    place: Place,
    start: SystemTime,
    spans: Arc<dyn Spans>,
}

impl Tracing {
    /// Samples so many in a million of the requests that come without a trace.
    pub fn new(per_million: u32, spans: Arc<dyn Spans>) -> Self {
        Self { per_million, spans }
    }

    /// Begins a span, if the request is to leave one.
    pub(crate) fn begin(&self, headers: &HeaderMap) -> Option<Box<Open>> {
        let place = match TraceParent::extract(headers) {
            Some(TraceParent { trace_id, span_id, is_sampled }) => {
                is_sampled.then_some(Place { trace_id, parent_id: Some(span_id) })?
            }
            None if self.per_million > 0 && rand::random_range(0..1_000_000) < self.per_million => {
                Place { trace_id: rand::random(), parent_id: None }
            }
            None => return None,
        };
        Some(Box::new(Open { place, start: SystemTime::now(), spans: self.spans.clone() }))
    }
}

impl Open {
    /// Ends the span and hands it on.
    pub(crate) fn end(
        self,
        service: &'static str,
        method: &'static str,
        code: Code,
        remote: Option<SocketAddr>,
    ) {
        let Place { trace_id, parent_id } = self.place;
        self.spans.take(Span {
            trace_id,
            span_id: rand::random(),
            parent_id,
            service,
            method,
            start: self.start,
            end: SystemTime::now(),
            code,
            remote,
        });
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
    const PARENT: &str = "00f067aa0ba902b7";

    #[derive(Default)]
    struct Kept(Mutex<Vec<Span>>);

    impl Spans for Kept {
        fn take(&self, span: Span) {
            self.0.lock().push(span);
        }
    }

    #[test]
    fn a_trace_decides_and_the_rate_decides_for_requests_without_one() {
        let kept = Arc::new(Kept::default());
        let headers = |flags: &str| {
            let mut headers = HeaderMap::new();
            headers.insert("traceparent", format!("00-{TRACE}-{PARENT}-{flags}").parse().unwrap());
            headers
        };
        for rate in [0, 1_000_000] {
            let tracing = Tracing::new(rate, kept.clone());
            assert!(tracing.begin(&headers("01")).is_some());
            assert!(tracing.begin(&headers("00")).is_none());
            assert_eq!(tracing.begin(&HeaderMap::new()).is_some(), rate > 0);
        }
        let half = Tracing::new(500_000, kept.clone());
        let sampled = (0..1000).filter(|_| half.begin(&HeaderMap::new()).is_some()).count();
        assert!((300..700).contains(&sampled), "{sampled} of 1000");

        half.begin(&headers("01")).unwrap().end("s", "m", Code::NotFound, None);
        let span = kept.0.lock().pop().unwrap();
        assert_eq!((span.service, span.method, span.code), ("s", "m", Code::NotFound));
        assert_eq!(span.parent_id, Some(u64::from_str_radix(PARENT, 16).unwrap().to_be_bytes()));
        assert_ne!(span.span_id, span.parent_id.unwrap());
        assert!(span.end >= span.start);
    }
}
