//! The HTTP filter chain (authentication, impersonation, audit, flow control, authorization) and the handlers.
//!
//! * `request_info`, `path`, `negotiate`, `body`, `encode`: parsing requests and encoding responses.
//! * `handlers`, `watch`: the verbs of resources.
//! * `non_persisted`, `binding`, `eviction`, `token_request`, `reviews`: POSTs whose body is not stored.
//! * `connect`: logs, exec, attach, port-forward and the proxies.
//! * `apiservice_proxy`: aggregated APIs.
//! * `discovery`, `openapi`, `health`, `metrics`: non-resource URLs.
//!
//! Upstream: `k8s.io/apiserver/pkg/endpoints`.

mod apiservice_path;
mod apiservice_proxy;
mod binding;
mod body;
mod connect;
mod discovery;
mod drain;
mod encode;
mod eviction;
mod handlers;
mod health;
mod loopback;
mod metrics;
mod negotiate;
mod non_persisted;
mod openapi;
mod path;
mod request_info;
mod reviews;
mod token_request;
mod unauthenticated;
mod watch;

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, RETRY_AFTER, WARNING};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode};
use axum::response::Response;
use futures::FutureExt;
use futures::future::BoxFuture;
use http_body_util::{BodyExt, Limited};
use serde_json::Value;
use skiff_apimachinery::json;
use skiff_apimachinery::limits::Meter;

use self::body::read;
use self::connect::{Route, Session};
use self::discovery::Served;
use self::handlers::ResourceRequest;
use self::metrics::{Counted, RequestLabels};
use self::negotiate::{Media, ResponseFormat};
use self::path::{Parameters, Verb};
use self::request_info::RequestInfo;
use crate::aggregation::ApiService;
use crate::audit::AuditEvent;
use crate::auth::{AuthorizerAttributes, User, X509Identity, impersonated};
use crate::error::{Error, Result};
use crate::flowcontrol::{Flow, Seat};
use crate::server::ApiServer;
use crate::{object, offload};
use skiff_kube::recovery::recover;

/// Timeout and size limit for the response to a loopback request.
const LOOPBACK_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_LOOPBACK_RESPONSE_BYTES: usize = 64 << 20;

/// What the filters record about a request, for metrics, audit and response headers.
struct RequestState {
    metric_labels: RequestLabels,
    audit_event: Option<AuditEvent>,
    flow: Option<Arc<Flow>>,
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
        method: Method,
        path: &'a str,
    ) -> BoxFuture<'a, Result<Value>> {
        async move {
            let (parts, body) = self.respond_as(user, method, path).await?.into_parts();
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

    /// Serves a request without a body as if a client certificate had named the user.
    async fn respond_as(&self, user: &User, method: Method, path: &str) -> Result<Response> {
        let request = Request::builder().method(method).uri(path).body(Body::empty());
        let mut request = request.map_err(Error::internal)?;
        request
            .extensions_mut()
            .insert(X509Identity { name: user.name.clone(), groups: user.groups.clone() });
        Ok(self.respond(request).await)
    }

    async fn respond(&self, request: Request) -> Response {
        let (parts, body) = request.into_parts();
        let body = drain::on_drop(&parts.headers, body);
        let wanted = ResponseFormat::wanted(&parts.headers).unwrap_or(ResponseFormat::PLAIN);
        let mut state =
            RequestState { metric_labels: RequestLabels::path(&parts.method), audit_event: None, flow: None };
        let began = Instant::now();
        let (answer, annotations) =
            crate::admission::annotated(recover(self.answer(parts, body, &mut state))).await;
        if let Some(audit_event) = &mut state.audit_event {
            audit_event.annotate(annotations);
        }
        let mut answer = answer.unwrap_or_else(|error| error_response(&error, wanted));
        if let Some(flow) = &state.flow {
            flow.set_response_headers(answer.headers_mut());
        }
        let answer = match state.audit_event {
            Some(audit_event) => {
                audit_response(audit_event, state.metric_labels.is_long_running(), answer).await
            }
            None => answer,
        };
        state.metric_labels.answered(began.elapsed(), answer)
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
        self.authorizer.check(authz).await?;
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
        self.forward(api_service, users.0, parts, body, is_long_running).await
    }

    async fn answer(&self, mut parts: Parts, body: Body, state: &mut RequestState) -> Result<Response> {
        let path = parts.uri.path().to_owned();
        let user = self.authenticator.identify(&self.engine, &path, &parts.headers, &parts.extensions).await;
        let user = user.inspect_err(|error| state.audit_event = self.audit_failed_login(&parts, error))?;
        let real = self.audit.as_ref().map(|_| user.clone());
        let real = real.as_ref();
        let info = RequestInfo::new(&parts.method, &parts.uri)?;
        let user = impersonated(&info.authorizer_attributes(&user), &parts.headers, &self.authorizer)
            .await
            .inspect_err(|_| {
            // A forbidden impersonation is audited too.
            let audit = self.audit.as_ref().zip(real);
            state.audit_event = audit.and_then(|(audit, real)| {
                audit.begin(&parts, real, &info.authorizer_attributes(real), &info.version)
            });
        })?;
        let api_services = self.api_services.borrow().clone();
        if let Some(api_service) = api_services.at(&path) {
            return self.serve_aggregated(api_service, &info, (&user, real), parts, body, state).await;
        }
        let call = match Route::parse(&self.registry, &parts.method, &path) {
            Ok(Some(route)) => {
                return self.serve_connect(route, (user, real), parts, body, state).boxed().await;
            }
            Ok(None) => path::parse(&self.registry(), &parts.method, &info),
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
        let Some(call) = call? else { return self.serve_non_resource(&parts, &info.path, &parameters).await };
        // No handler needs the extensions.
        parts.extensions.clear();
        let _counted = (call.verb != Verb::Watch).then(|| Counted::in_flight(call.verb.writes()));
        offload::authorized(call.verb.writes());
        let body = audit_request_body(body, &mut state.audit_event).await?;
        let ctx = handlers::request_context(user, &parts, &parameters)?;
        self.serve(call, ResourceRequest { parts, parameters, body, ctx }).await
    }

    /// Serves a non-resource URL.
    async fn serve_non_resource(
        &self,
        parts: &Parts,
        path: &str,
        parameters: &Parameters,
    ) -> Result<Response> {
        if parts.method != Method::GET && parts.method != Method::HEAD {
            return Err(Error::method_not_allowed());
        }
        let segments: Vec<&str> = path.trim_matches('/').split('/').collect();
        let (registry, api_services) = (&*self.registry(), &*self.api_services.borrow().clone());
        let served = Served { registry, api_services };
        let document = match segments.as_slice() {
            ["healthz" | "livez" | "readyz", ..] => return Ok(self.health(&segments, parameters).await),
            ["openapi", ..] => return self.openapi(&segments, parts),
            ["metrics"] => return metrics::page(&self.engine.caches),
            ["debug", "api_priority_and_fairness", name] => {
                let table = self.flow_control.dump(name).ok_or_else(Error::unknown_resource)?;
                return Ok(plain(StatusCode::OK, "text/plain; charset=utf-8", table));
            }
            ["version"] => Some(self.version.clone()),
            ["openid", "v1", "jwks"] => Some(self.tokens.public()),
            [".well-known", "openid-configuration"] => Some(self.issuer()),
            ["api" | "apis"] => {
                let core = segments == ["api"];
                if let Some(version) = discovery::aggregated_version(&parts.headers) {
                    let all = discovery::aggregated(served, version, core);
                    let kind = format!(
                        "application/json;g=apidiscovery.k8s.io;v={version};as=APIGroupDiscoveryList"
                    );
                    return Ok(with_etag(&parts.headers, &kind, all.to_string().into_bytes()));
                }
                Some(if core { discovery::core_versions(&self.address) } else { discovery::groups(served) })
            }
            ["api", version] => discovery::resources(registry, "", version),
            ["apis", group] => discovery::group(served, group),
            ["apis", group, version] => discovery::resources(registry, group, version),
            [""] => Some(paths(served)),
            _ => None,
        };
        match document {
            Some(document) => {
                let answer = ResponseFormat::wanted(&parts.headers).unwrap_or(ResponseFormat::PLAIN);
                let text = match answer.media {
                    // Some documents have no protobuf encoding.
                    Media::Protobuf => encode::binary(&document).map(|text| (answer, text)),
                    _ => Ok((answer, document.to_string().into_bytes())),
                };
                let (answer, text) =
                    text.unwrap_or_else(|_| (ResponseFormat::PLAIN, document.to_string().into_bytes()));
                Ok(plain(StatusCode::OK, answer.content_type(false), text))
            }
            None => Ok(plain(StatusCode::NOT_FOUND, "text/plain; charset=utf-8", "404 page not found\n")),
        }
    }
}

async fn handle(State(server): State<Arc<ApiServer>>, request: Request) -> Response {
    let answer = offload::run(async move { server.respond(request).await });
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

/// Encodes an error as a Status in the negotiated format.
fn error_response(error: &Error, wanted: ResponseFormat) -> Response {
    if error.code() >= 500 {
        tracing::warn!(%error, code = error.code(), "API request failed");
    }
    let status = error.status();
    let (content_type, text) = match wanted.media {
        Media::Protobuf => match encode::binary(&status) {
            Ok(text) => (negotiate::PROTOBUF, text),
            Err(_) => (negotiate::JSON, status.to_string().into_bytes()),
        },
        _ => (negotiate::JSON, status.to_string().into_bytes()),
    };
    let code = StatusCode::from_u16(error.code()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = plain(code, content_type, text);
    if let Some(seconds) = error.retry_seconds() {
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
    }
    response
}

/// A response with the request's warnings.
fn respond(
    code: u16,
    answer: ResponseFormat,
    text: Vec<u8>,
    ctx: &crate::request::RequestContext,
) -> Response {
    let code = StatusCode::from_u16(code).unwrap_or(StatusCode::OK);
    let mut response = plain(code, answer.content_type(false), text);
    add_warnings(&mut response, ctx);
    response
}

fn add_warnings(response: &mut Response, ctx: &crate::request::RequestContext) {
    for warning in ctx.warnings.lock().iter() {
        let quoted: String = warning.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
        let quoted = quoted.replace('\\', "\\\\").replace('"', "\\\"");
        if let Ok(value) = HeaderValue::from_str(&format!("299 - \"{quoted}\"")) {
            response.headers_mut().append(WARNING, value);
        }
    }
}

fn plain(code: StatusCode, content_type: &str, text: impl Into<Body>) -> Response {
    let mut response = Response::new(text.into());
    *response.status_mut() = code;
    let headers = response.headers_mut();
    if let Ok(value) = HeaderValue::from_str(content_type) {
        headers.insert(CONTENT_TYPE, value);
    }
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache, private"));
    response
}

/// A response with an ETag; 304 if it matches `If-None-Match`.
fn with_etag(headers: &axum::http::HeaderMap, content_type: &str, text: Vec<u8>) -> Response {
    use axum::http::header::{ETAG, IF_NONE_MATCH, VARY};
    use sha2::{Digest, Sha256};
    let hash: String = Sha256::digest(&text).iter().map(|byte| format!("{byte:02X}")).collect();
    let tag = format!("\"{hash}\"");
    let known = headers.get(IF_NONE_MATCH).is_some_and(|known| known.as_bytes() == tag.as_bytes());
    let mut response = match known {
        true => plain(StatusCode::NOT_MODIFIED, content_type, Vec::new()),
        false => plain(StatusCode::OK, content_type, text),
    };
    if let Ok(tag) = HeaderValue::from_str(&tag) {
        response.headers_mut().insert(ETAG, tag);
    }
    response.headers_mut().insert(VARY, HeaderValue::from_static("Accept"));
    response
}

/// `/`: the list of paths.
fn paths(served: Served<'_>) -> Value {
    let mut paths = vec!["/api".to_owned(), "/api/v1".to_owned(), "/apis".to_owned()];
    for (group, versions) in served.groups().iter().filter(|(group, _)| !group.is_empty()) {
        paths.push(format!("/apis/{group}"));
        paths.extend(versions.iter().map(|version| format!("/apis/{group}/{version}")));
    }
    let own = [
        "/healthz",
        "/livez",
        "/metrics",
        "/openapi/v2",
        "/openapi/v3",
        "/openid/v1/jwks",
        "/readyz",
        "/version",
    ];
    paths.extend(own.map(str::to_owned));
    serde_json::json!({ "paths": paths })
}
