//! A mock OpenTelemetry collector, for the tests of each component that exports spans.

use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use skiff_test_support::wait::Poll;
use skiff_tracing::otlp::pb as otlp;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};

use otlp::trace_service_server::{TraceService, TraceServiceServer};
use otlp::value::Value;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Keeps what it receives.
#[derive(Clone, Default)]
pub(crate) struct Collector(pub(crate) Arc<Mutex<Vec<otlp::ExportTraceServiceRequest>>>);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<otlp::ExportTraceServiceRequest>,
    ) -> Result<Response<otlp::ExportTraceServiceResponse>, Status> {
        self.0.lock().unwrap().push(request.into_inner());
        Ok(Response::new(otlp::ExportTraceServiceResponse::default()))
    }
}

impl Collector {
    pub(crate) fn serve(listener: TcpListener) -> Collector {
        listener.set_nonblocking(true).unwrap();
        let incoming = TcpIncoming::from(tokio::net::TcpListener::from_std(listener).unwrap());
        let collector = Collector::default();
        let server = Server::builder().add_service(TraceServiceServer::new(collector.clone()));
        tokio::spawn(server.serve_with_incoming(incoming));
        collector
    }

    pub(crate) fn spans(&self) -> Vec<otlp::Span> {
        let requests = self.0.lock().unwrap();
        let scopes = requests.iter().flat_map(|r| &r.resource_spans).flat_map(|r| &r.scope_spans);
        scopes.flat_map(|scope| scope.spans.clone()).collect()
    }

    /// Waits for the spans with a name.
    pub(crate) async fn wait_for(&self, name: &str, count: usize) -> Vec<otlp::Span> {
        Poll::new(TIMEOUT, Duration::from_millis(10))
            .until_async(&format!("there are {count} spans of {name}"), async || {
                let found: Vec<_> = self.spans().into_iter().filter(|span| span.name == name).collect();
                if found.len() >= count { Ok(found) } else { Err(format!("found {}", found.len())) }
            })
            .await
    }
}

pub(crate) fn attribute<'a>(attributes: &'a [otlp::KeyValue], key: &str) -> Option<&'a Value> {
    attributes.iter().find(|a| a.key == key)?.value.as_ref()?.value.as_ref()
}
