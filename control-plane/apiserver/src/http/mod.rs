//! The HTTP filter chain (authentication, tracing, impersonation, audit, flow control, authorization) and the handlers.
//!
//! * `request_info`, `path`, `options`, `timeout`, `negotiate`, `body`, `encode`, `list_body`, `pacing`, `pretty`, `response`: parsing requests and encoding responses.
//! * `handlers`, `watch`: the verbs of resources.
//! * `non_persisted`, `binding`, `eviction`, `token_request`, `reviews`: POSTs whose body is not stored.
//! * `component_status`: the one resource that is computed on request.
//! * `connect`: logs, exec, attach, port-forward and the proxies.
//! * `apiservice_proxy`, `in_process`: aggregated APIs.
//! * `loopback`, `loopback_filters`: requests from this process.
//! * `non_resource`, `discovery`, `openapi`, `health`, `metrics`: non-resource URLs.
//!
//! Upstream: `k8s.io/apiserver/pkg/endpoints`.

mod apiservice_path;
mod apiservice_proxy;
mod binding;
mod body;
mod component_port;
mod component_status;
mod connect;
mod discovery;
mod drain;
mod encode;
mod eviction;
mod gzip;
mod handlers;
mod health;
mod in_process;
mod list_body;
mod loopback;
mod loopback_filters;
mod metrics;
mod negotiate;
mod non_persisted;
mod non_resource;
mod openapi;
mod options;
mod pacing;
mod path;
mod peer_discovery;
mod pretty;
mod request_info;
mod response;
mod reviews;
mod timeout;
mod token_request;
mod traces;
mod unauthenticated;
mod watch;

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use futures::FutureExt;
use futures::future::BoxFuture;
use http_body_util::{BodyExt, Limited};
use serde_json::Value;
use skiff_apimachinery::json;
use skiff_apimachinery::limits::Meter;
use skiff_tracing::Span;

use self::body::read;
use self::connect::{Route, Session, WatchSocket};
pub use self::drain::with_body_drain;
use self::handlers::ResourceRequest;
use self::metrics::{Counted, RequestLabels};
use self::negotiate::ResponseFormat;
use self::path::{Parameters, Verb};
use self::request_info::RequestInfo;
use self::response::{add_warnings, error_response, plain, with_etag, with_hash, with_share};
use crate::aggregation::{ApiService, Backend};
use crate::audit::AuditEvent;
use crate::auth::{AuthorizerAttributes, User, X509Identity, impersonated};
use crate::error::{Error, Result};
use crate::flowcontrol::{Flow, Seat};
use crate::request::{deadline, tracker};
use crate::server::ApiServer;
use crate::{budget, object, offload};
use skiff_kube::recovery::recover;

/// Timeout and size limit for the response to a loopback request.
const LOOPBACK_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_LOOPBACK_RESPONSE_BYTES: usize = 64 << 20;

/// What the filters record about a request, for metrics, audit and response headers.
struct RequestState {
    metric_labels: RequestLabels,
    audit_event: Option<AuditEvent>,
    impersonation_mode: Option<&'static str>,
    flow: Option<Arc<Flow>>,
    /// They are sent with an error too.
    warnings: Vec<String>,
    /// Whether a large response is compressed.
    gzip: bool,
    /// Whether JSON is indented.
    pretty: bool,
    /// `None` while tracing is off.
    span: Option<Span>,
}

impl ApiServer {
    /// The router of the whole API. The listener adds a verified client certificate to a request's extensions as an
    /// [`X509Identity`].
    pub fn router(self: &Arc<Self>) -> Router {
        Router::new().fallback(handle).with_state(self.clone())
    }

    /// Serves an in-process request through the whole filter chain, and parses the response.
    ///
    /// # Errors
    /// The API's error; 500 if the response is not a JSON object.
    pub(crate) fn ask<'a>(
        &'a self,
        user: &'a User,
        request: skiff_kube::Request,
    ) -> BoxFuture<'a, Result<Value>> {
        async move {
            let path = request.path.clone();
            let (parts, body) = self.respond_as(user, request).await?.into_parts();
            let document = tokio::time::timeout(
                LOOPBACK_TIMEOUT,
                Limited::new(body, MAX_LOOPBACK_RESPONSE_BYTES).collect(),
            )
            .await;
            let document =
                document.map_err(|_| Error::new(504, "Timeout", format!("timed out waiting for {path}")))?;
            let document = document.map_err(Error::internal)?.to_bytes();
            let document = json::parse(&document, &Meter::envelope()).unwrap_or_default();
            match parts.status.as_u16() {
                200..300 if document.is_object() => Ok(document),
                200..300 => Err(Error::internal(format!("the response from {path} is not a JSON object"))),
                code => Err(Error::from_code(code, object::text(&document, "message"))),
            }
        }
        .boxed()
    }

    /// Serves a request as if a client certificate had named the user.
    async fn respond_as(&self, user: &User, request: skiff_kube::Request) -> Result<Response> {
        let mut builder = Request::builder().method(request.method).uri(request.path);
        if !request.body.is_empty() {
            builder = builder.header(header::CONTENT_TYPE, request.content_type);
        }
        let mut request = builder.body(Body::from(request.body)).map_err(Error::internal)?;
        request
            .extensions_mut()
            .insert(X509Identity { name: user.name.clone(), groups: user.groups.clone() });
        Ok(crate::auth::in_process::scope(user, pin!(self.respond(request))).await)
    }

    async fn respond(&self, request: Request) -> Response {
        let (mut parts, body) = request.into_parts();
        let (body, unread) = drain::track(&mut parts, body);
        let wanted = ResponseFormat::wanted(&parts.headers).unwrap_or(ResponseFormat::PLAIN);
        let mut state = RequestState {
            metric_labels: RequestLabels::path(&parts.method),
            audit_event: None,
            impersonation_mode: None,
            flow: None,
            warnings: Vec::new(),
            gzip: false,
            pretty: pretty::is_wanted(&parts),
            span: None,
        };
        let began = Instant::now();
        let is_patch = parts.method == "PATCH";
        let ((answer, tracked), annotations) = {
            // Pinned, or each wrapper would hold copies of this future.
            let answer = pin!(self.answer(parts, body, &mut state));
            let answer = tracker::track(recover(answer));
            crate::admission::annotated(crate::admission::verb::scope(is_patch, answer)).await
        };
        if let Some(audit_event) = &mut state.audit_event {
            if let Some(mode) = state.impersonation_mode {
                audit_event.constrained(mode);
            }
            audit_event.annotate(annotations);
        }
        let failure = state.audit_event.as_ref().and(answer.as_ref().err()).cloned();
        let mut answer = answer.unwrap_or_else(|error| match error.code() {
            // As upstream, it is not labelled as a Status: client-go then says that the request may still be running.
            504 if tracked.is_terminated => {
                plain(StatusCode::GATEWAY_TIMEOUT, "text/plain; charset=utf-8", error.status().to_string())
            }
            _ => error_response(&error, wanted),
        });
        if let Some(span) = state.span.take() {
            traces::end(span, answer.status(), state.audit_event.as_ref());
        }
        add_warnings(&mut answer, &state.warnings);
        if let Some(directives) = &self.strict_transport_security {
            answer.headers_mut().insert(header::STRICT_TRANSPORT_SECURITY, directives.clone());
        }
        if let Some(flow) = &state.flow {
            flow.set_response_headers(answer.headers_mut());
        }
        let answer = match state.audit_event {
            Some(audit_event) => {
                audit_response(audit_event, state.metric_labels.is_long_running(), answer, failure).await
            }
            None => answer,
        };
        let answer = if state.pretty { pretty::indent(answer) } else { answer };
        let answer = if state.gzip { gzip::compress(answer) } else { answer };
        let mut answer = state.metric_labels.answered(began.elapsed(), tracked, answer);
        if let Some(unread) = unread {
            unread.drain(&mut answer).await;
        }
        answer
    }

    /// Starts the audit event, waits for a flow-control seat, and authorizes. The request may run while it holds
    /// the seat.
    async fn admit(
        &self,
        parts: &Parts,
        real: Option<&User>,
        authz: &AuthorizerAttributes<'_>,
        version: &str,
        parameters: &Parameters,
        state: &mut RequestState,
    ) -> Result<Seat<'_>> {
        let audit = self.audit.as_ref().zip(real);
        state.audit_event = audit.and_then(|(audit, real)| audit.begin(parts, real, authz, version));
        let seat = self.flow_control.enter(authz, parameters.get("timeout"), &mut state.flow).await?;
        crate::audit::confirm(&mut state.audit_event).await?;
        self.authorizer.check_version(authz, version).await?;
        state.audit_event.iter_mut().for_each(AuditEvent::allow);
        Ok(seat)
    }

    /// Serves a request for an aggregated API.
    async fn serve_aggregated(
        &self,
        api_service: &ApiService,
        info: &RequestInfo,
        users: (&User, Option<&User>),
        parts: Parts,
        body: Body,
        state: &mut RequestState,
    ) -> Result<Response> {
        let endpoint = match &api_service.backend {
            Backend::Service(endpoint) => endpoint,
            Backend::InProcess(api) => {
                return self.serve_in_process(api, info, users, parts, state).boxed().await;
            }
        };
        let parameters = Parameters::of(&parts.uri)?;
        apiservice_path::check(&parts.method, info)?;
        let authz = info.authorizer_attributes(users.0);
        let is_long_running = authz.verb == Verb::Watch.name();
        state.metric_labels = RequestLabels::api_service(
            &parts.method,
            &api_service.group,
            &api_service.version,
            is_long_running,
        );
        let _seat = self.admit(&parts, users.1, &authz, &api_service.version, &parameters, state).await?;
        let body = audit_request_body(body, &mut state.audit_event).await?;
        if !api_service.is_available {
            return Err(apiservice_proxy::unavailable(endpoint, "the APIService is unavailable"));
        }
        self.forward(endpoint, users.0, parts, body, is_long_running).await
    }

    /// Authenticates a request and serves it within its timeout.
    async fn answer(&self, parts: Parts, body: Body, state: &mut RequestState) -> Result<Response> {
        let began = tokio::time::Instant::now();
        let user = self
            .authenticator
            .identify(&self.engine, parts.uri.path(), &parts.headers, &parts.extensions)
            .await;
        let user = user.inspect_err(|error| state.audit_event = self.audit_failed_login(&parts, error))?;
        let real = self.audit.as_ref().map(|_| user.clone());
        let real = real.as_ref();
        let info = RequestInfo::new(&parts.method, &parts.uri)?;
        if let Some(tracer) = self.tracer.get() {
            state.span.insert(traces::start(tracer, &parts, &info, &user)).backdate(began.elapsed());
        }
        let (user, mode) = impersonated(&info.authorizer_attributes(&user), &parts.headers, &self.authorizer)
            .await
            .inspect_err(|_| {
                // A forbidden impersonation is audited too.
                let audit = self.audit.as_ref().zip(real);
                state.audit_event = audit.and_then(|(audit, real)| {
                    audit.begin(&parts, real, &info.authorizer_attributes(real), &info.version)
                });
            })?;
        state.impersonation_mode = mode;
        let timeout = match timeout::is_long_running(&info) {
            true => None,
            false => Some(timeout::parse(Parameters::of(&parts.uri)?.get("timeout"), self.request_timeout)?),
        };
        // A watch has an event on each line, and what a pod answers is passed on as it is.
        state.pretty &= timeout.is_some();
        let traced = state.span.as_ref().and_then(Span::context);
        let routed = pin!(self.route(&info, (user, real), parts, body, state));
        let routed = skiff_tracing::scope(traced, routed);
        match timeout {
            Some(timeout) => deadline::until(began + timeout, routed).await,
            None => routed.await,
        }
    }

    /// Whether a path below `/apis` names a group or version that the registry lacks.
    fn has_unknown_group_version(&self, path: &str) -> bool {
        let mut segments = path.split('/').filter(|segment| !segment.is_empty());
        let (Some("apis"), Some(group)) = (segments.next(), segments.next()) else { return false };
        let (version, registry) = (segments.next(), self.registry());
        let mut of_group = registry.iter().filter(|resource| resource.group == group);
        !of_group.any(|resource| version.is_none_or(|version| resource.version == version))
    }

    /// Authorizes a request and passes it to its handler. `users` are the effective and the authenticated user.
    async fn route(
        &self,
        info: &RequestInfo,
        (user, real): (User, Option<&User>),
        mut parts: Parts,
        body: Body,
        state: &mut RequestState,
    ) -> Result<Response> {
        let path = parts.uri.path().to_owned();
        let is_too_early = self.is_loading_apis() && self.has_unknown_group_version(&path);
        let api_services = self.api_services.borrow().clone();
        if let Some(api_service) = api_services.at(&path) {
            return self.serve_aggregated(api_service, info, (&user, real), parts, body, state).boxed().await;
        }
        let call = match Route::parse(&self.registry, &parts.method, &path) {
            Ok(Some(route)) => {
                return self.serve_connect(route, (user, real), parts, body, state).boxed().await;
            }
            Ok(None) => path::parse(&self.registry(), &parts.method, info),
            Err(error) => Err(error),
        };
        let parameters = Parameters::of(&parts.uri)?;
        if let Ok(Some(call)) = &call {
            state.metric_labels = RequestLabels::of(call, &parts.method, &parameters);
        }
        // Authorization comes first: a forbidden user does not learn what is served.
        let _seat = self
            .admit(&parts, real, &info.authorizer_attributes(&user), &info.version, &parameters, state)
            .await?;
        // A 404 would tell a controller that its objects are gone.
        if is_too_early {
            let why = "the server is still loading its CustomResourceDefinitions and APIServices; try again";
            return Err(Error::new(503, "ServiceUnavailable", why).retry_after(1));
        }
        let Some(call) = call? else { return self.serve_non_resource(&parts, &info.path, &parameters).await };
        if !self.runtime_config.serves(&call.target.resource) {
            let is_watch = call.verb == Verb::Watch;
            return self.forward_to_peer(&call.target.resource, &user, parts, body, is_watch).boxed().await;
        }
        state.gzip = matches!(call.verb, Verb::Get | Verb::List) && gzip::is_wanted(&parts);
        let socket = if call.verb == Verb::Watch { WatchSocket::accept(&mut parts)? } else { None };
        // No handler needs the extensions.
        parts.extensions.clear();
        let _counted = (call.verb != Verb::Watch).then(|| Counted::in_flight(call.verb.writes()));
        let is_privileged = user.is_in("system:masters") || user.is_in("system:nodes");
        let flow = budget::Flow::new(&call.target.namespace, &user.name, is_privileged);
        offload::authorized(call.verb.writes(), flow);
        let body = audit_request_body(body, &mut state.audit_event).await?;
        let mut ctx = options::context(user, &parts);
        let response = self.serve(call, ResourceRequest { parts, parameters, body, ctx: &mut ctx }).await;
        state.warnings = ctx.warnings.into_inner();
        match socket {
            Some(socket) => Ok(socket.serve(self, response?)),
            None => response,
        }
    }
}

async fn handle(State(server): State<Arc<ApiServer>>, request: Request) -> Response {
    let answer =
        offload::run(async move { with_share(server.respond(request).await, offload::take_held()) }.boxed());
    answer.await.unwrap_or_else(|error| error_response(&error, ResponseFormat::PLAIN))
}

/// Records the request body in the audit event, if its level requires that.
async fn audit_request_body(body: Body, audit_event: &mut Option<AuditEvent>) -> Result<Body> {
    let Some(audit_event) = audit_event.as_mut().filter(|audit_event| audit_event.wants_request()) else {
        return Ok(body);
    };
    let sent = read(body).await?;
    let weight = offload::weigh(&sent, offload::weight).await?;
    if offload::is_heavy(weight) {
        // The event keeps a parsed copy. A request reserves once, and its other needs are not known yet.
        offload::reserve(weight.max(offload::EXPANDS)).await?;
    }
    audit_event.request(&sent);
    Ok(sent.into())
}

/// Completes the audit event: at once, or when a long-running response ends.
async fn audit_response(
    mut audit_event: AuditEvent,
    is_long_running: bool,
    mut answer: Response,
    failure: Option<Error>,
) -> Response {
    if let Ok(id) = HeaderValue::from_str(audit_event.id()) {
        answer.headers_mut().insert("audit-id", id);
    }
    let code = answer.status().as_u16();
    if let Some(session) = answer.extensions().get::<Session>() {
        audit_event.started(code);
        session.hold(audit_event);
        return answer;
    }
    if is_long_running && answer.status() == StatusCode::OK {
        audit_event.started(code);
        return answer.map(|body| {
            Body::new(body.map_frame(move |frame| {
                let _until_the_end = &audit_event;
                frame
            }))
        });
    }
    audit_event.answered(code);
    if let Some(error) = &failure {
        audit_event.failed(error);
    }
    if !audit_event.wants_response() {
        return answer;
    }
    let (parts, body) = answer.into_parts();
    match body::whole(body).await {
        Ok(body) => {
            audit_event.response(&body);
            Response::from_parts(parts, body.into())
        }
        Err(error) => error_response(&error, ResponseFormat::PLAIN),
    }
}
