//! The span of a request. Upstream: `k8s.io/apiserver/pkg/endpoints/filters/traces.go`.

use axum::http::request::Parts;
use axum::http::{Method, StatusCode, header};
use futures::future::BoxFuture;
use skiff_tracing::{Span, SpanKind, TraceParent, Tracer, TracingConfiguration};

use super::request_info::RequestInfo;
use crate::audit::AuditEvent;
use crate::auth::User;
use crate::server::ApiServer;

impl ApiServer {
    /// Traces requests from now on. The future exports their spans until shutdown. Only the first call has an effect.
    pub fn start_tracing(&self, config: &TracingConfiguration, instance: &str) -> BoxFuture<'static, ()> {
        let (tracer, exporter) = Tracer::new(config, "apiserver", instance);
        let _ = self.tracer.set(tracer);
        Box::pin(exporter.run(self.stop.clone()))
    }
}

/// `user` is the authenticated user, before impersonation.
pub(super) fn start(tracer: &Tracer, parts: &Parts, info: &RequestInfo, user: &User) -> Span {
    // Other users must not force sampling, or add spans to a trace.
    let is_privileged = user.is_in("system:masters") || user.is_in("system:monitoring");
    let parent = TraceParent::extract(&parts.headers).filter(|_| is_privileged);
    let mut span = tracer.start(SpanKind::Server, parent, || name(&parts.method, info));
    span.set("http.request.method", &parts.method);
    // Not the query, which holds the command of an exec.
    span.set("url.path", &info.path);
    if let Some(agent) = parts.headers.get(header::USER_AGENT) {
        span.set("user_agent.original", agent.as_bytes().escape_ascii());
    }
    span
}

pub(super) fn end(mut span: Span, status: StatusCode, audit_event: Option<&AuditEvent>) {
    span.set_int("http.response.status_code", i64::from(status.as_u16()));
    if let Some(audit_event) = audit_event {
        span.set("audit-id", audit_event.id());
    }
    if status.is_server_error() {
        span.fail();
    }
}

fn name(method: &Method, info: &RequestInfo) -> String {
    let Some(resource) = info.parts.first() else { return method.to_string() };
    let segments: [&str; 7] = [
        if info.group.is_empty() { "api" } else { "apis" },
        &info.group,
        &info.version,
        if info.namespace.is_empty() { "" } else { "namespaces/{:namespace}" },
        resource,
        if info.parts.len() > 1 { "{:name}" } else { "" },
        info.parts.get(2).map_or("", String::as_str),
    ];
    let segments: Vec<&str> = segments.into_iter().filter(|segment| !segment.is_empty()).collect();
    format!("{method} /{}", segments.join("/"))
}

#[cfg(test)]
mod tests {
    use axum::http::Uri;

    use super::*;

    #[test]
    fn a_span_is_named_after_its_route() {
        for (path, expected) in [
            ("/version", "GET"),
            ("/api/v1/nodes?limit=1", "GET /api/v1/nodes"),
            (
                "/apis/apps/v1/namespaces/a/deployments/b/scale",
                "GET /apis/apps/v1/namespaces/{:namespace}/deployments/{:name}/scale",
            ),
        ] {
            let info = RequestInfo::new(&Method::GET, &Uri::from_static(path)).unwrap();
            assert_eq!(name(&Method::GET, &info), expected);
        }
    }
}
