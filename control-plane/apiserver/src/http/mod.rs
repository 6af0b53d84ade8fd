//! The API over HTTP: finds out who asks, whether he may, and what he wants.
//!
//! * `path`, `negotiate`, `body`, `encode`: requests and answers.
//! * `objects`, `watch`: what is done with objects.
//! * `special`: what is not kept: reviews, tokens, bindings, evictions.
//! * `connect`: logs, exec, attach, port-forward and the proxies.
//! * `remote`: what another program answers.
//! * `discovery`, `openapi`, `health`, `metrics`: what the server says of itself.

mod apiservice_path;
mod apiservice_proxy;
mod body;
mod connect;
mod discovery;
mod drain;
mod encode;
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
use self::handlers::Asked;
use self::metrics::{Asks, Counted};
use self::negotiate::{Answer, Media};
use self::path::{Parameters, Verb};
use self::request_info::RequestInfo;
use crate::aggregation::Remote;
use crate::audit::Trail;
use crate::auth::{Certified, Question, User, impersonated};
use crate::error::{Error, Result};
use crate::flowcontrol::{Flow, Seat};
use crate::server::ApiServer;
use crate::{object, offload};
use skiff_kube::recovery::recover;

/// How long this server waits for an answer to a question of its own, and how long that may be.
const PATIENCE: Duration = Duration::from_secs(60);
const MAX_ANSWER: usize = 64 << 20;

/// What is found out about a request while it is answered.
struct Seen {
    asks: Asks,
    trail: Option<Trail>,
    flow: Option<Arc<Flow>>,
}

impl ApiServer {
    /// Everything it serves. Requests carry the client's certificate among their extensions,
    /// where the port has checked one.
    pub fn router(self: &Arc<Self>) -> Router {
        Router::new().fallback(handle).with_state(self.clone())
    }

    /// What the API answers this server itself, or a program in it.
    ///
    /// # Errors
    /// What it refuses with. 500: the answer is no JSON.
    pub(crate) fn ask<'a>(
        &'a self,
        user: &'a User,
        method: Method,
        path: &'a str,
    ) -> BoxFuture<'a, Result<Value>> {
        async move {
            let (parts, body) = self.respond_as(user, method, path).await?.into_parts();
            let told = tokio::time::timeout(PATIENCE, Limited::new(body, MAX_ANSWER).collect()).await;
            let told =
                told.map_err(|_| Error::new(504, "Timeout", format!("{path} did not answer in time")))?;
            let told = told.map_err(Error::internal)?.to_bytes();
            let told = json::parse(&told, &Meter::envelope()).unwrap_or_default();
            match parts.status.as_u16() {
                200..300 if told.is_object() => Ok(told),
                200..300 => Err(Error::internal(format!("{path} answers with no JSON object"))),
                code => Err(Error::from_code(code, object::text(&told, "message"))),
            }
        }
        .boxed()
    }

    /// Serves a request without a body as if a client certificate had named the user.
    async fn respond_as(&self, user: &User, method: Method, path: &str) -> Result<Response> {
        let request = Request::builder().method(method).uri(path).body(Body::empty());
        let mut request = request.map_err(Error::internal)?;
        request.extensions_mut().insert(Certified { name: user.name.clone(), groups: user.groups.clone() });
        Ok(self.respond(request).await)
    }

    async fn respond(&self, request: Request) -> Response {
        let (parts, body) = request.into_parts();
        let body = drain::on_drop(&parts.headers, body);
        let wanted = Answer::wanted(&parts.headers).unwrap_or(Answer::PLAIN);
        let mut seen = Seen { asks: Asks::path(&parts.method), trail: None, flow: None };
        let began = Instant::now();
        let (answer, annotations) =
            crate::admission::annotated(recover(self.answer(parts, body, &mut seen))).await;
        if let Some(trail) = &mut seen.trail {
            trail.annotate(annotations);
        }
        let mut answer = answer.unwrap_or_else(|error| refuse(&error, wanted));
        if let Some(flow) = &seen.flow {
            flow.tell(answer.headers_mut());
        }
        let answer = match seen.trail {
            Some(trail) => followed(trail, seen.asks.goes_on(), answer).await,
            None => answer,
        };
        seen.asks.answered(began.elapsed(), answer)
    }

    /// Lets pass who may when it is his turn, and begins to write down what he does. He is served for as long as
    /// he has the seat.
    async fn admit(
        &self,
        parts: &Parts,
        real: Option<&User>,
        question: &Question<'_>,
        version: &str,
        parameters: &Parameters,
        seen: &mut Seen,
    ) -> Result<Seat<'_>> {
        let audit = self.audit.as_ref().zip(real);
        seen.trail = audit.and_then(|(audit, real)| audit.begin(parts, real, question, version));
        let seat = self.fairness.enter(question, parameters.get("timeout"), &mut seen.flow).await?;
        self.authorizer.check(question).await?;
        seen.trail.iter_mut().for_each(Trail::allow);
        Ok(seat)
    }

    /// Answers what another program serves.
    async fn answer_remote(
        &self,
        remote: &Remote,
        info: &RequestInfo,
        users: (&User, Option<&User>),
        parts: Parts,
        body: Body,
        seen: &mut Seen,
    ) -> Result<Response> {
        let parameters = Parameters::of(&parts.uri)?;
        apiservice_path::check(&parts.method, info)?;
        let question = info.question(users.0);
        let goes_on = question.verb == Verb::Watch.name();
        seen.asks = Asks::remote(&parts.method, &remote.group, &remote.version, goes_on);
        let _seat = self.admit(&parts, users.1, &question, &remote.version, &parameters, seen).await?;
        let body = noted(body, &mut seen.trail).await?;
        self.forward(remote, users.0, parts, body, goes_on).await
    }

    async fn answer(&self, mut parts: Parts, body: Body, seen: &mut Seen) -> Result<Response> {
        let path = parts.uri.path().to_owned();
        let user = self.authenticator.identify(&self.engine, &path, &parts.headers, &parts.extensions).await;
        let user = user.inspect_err(|error| seen.trail = self.audit_failed_login(&parts, error))?;
        let real = self.audit.as_ref().map(|_| user.clone());
        let real = real.as_ref();
        let info = RequestInfo::new(&parts.method, &parts.uri)?;
        let user = impersonated(&info.question(&user), &parts.headers, &self.authorizer).await.inspect_err(
            |_| {
                // A forbidden impersonation is audited too.
                let audit = self.audit.as_ref().zip(real);
                seen.trail = audit
                    .and_then(|(audit, real)| audit.begin(&parts, real, &info.question(real), &info.version));
            },
        )?;
        let remotes = self.remotes.borrow().clone();
        if let Some(remote) = remotes.at(&path) {
            return self.answer_remote(remote, &info, (&user, real), parts, body, seen).await;
        }
        let call = match Route::parse(&self.registry, &parts.method, &path) {
            Ok(Some(route)) => {
                return self.answer_connect(route, (user, real), parts, body, seen).boxed().await;
            }
            Ok(None) => path::parse(&self.registry(), &parts.method, &info),
            Err(error) => Err(error),
        };
        let parameters = Parameters::of(&parts.uri)?;
        if let Ok(Some(call)) = &call {
            seen.asks = Asks::of(call, &parts.method, &parameters);
        }
        // Authorization comes first: a forbidden user does not learn what is served.
        let _seat = self.admit(&parts, real, &info.question(&user), &info.version, &parameters, seen).await?;
        let Some(call) = call? else { return self.answer_path(&parts, &info.path, &parameters).await };
        // Nothing further on has a use for it.
        parts.extensions.clear();
        let _counted = (call.verb != Verb::Watch).then(|| Counted::in_flight(call.verb.writes()));
        offload::authorized(call.verb.writes());
        let body = noted(body, &mut seen.trail).await?;
        let writer = handlers::writer(user, &parts, &parameters)?;
        self.serve(call, Asked { parts, parameters, body, writer }).await
    }

    /// Answers what is no resource.
    async fn answer_path(&self, parts: &Parts, path: &str, parameters: &Parameters) -> Result<Response> {
        if parts.method != Method::GET && parts.method != Method::HEAD {
            return Err(Error::method_not_allowed());
        }
        let segments: Vec<&str> = path.trim_matches('/').split('/').collect();
        let (registry, remotes) = (&*self.registry(), &*self.remotes.borrow().clone());
        let served = Served { registry, remotes };
        let told = match segments.as_slice() {
            ["healthz" | "livez" | "readyz", ..] => return Ok(self.health(&segments, parameters).await),
            ["openapi", ..] => return self.openapi(&segments, parts),
            ["metrics"] => return metrics::page(&self.engine.caches),
            ["debug", "api_priority_and_fairness", name] => {
                let table = self.fairness.dump(name).ok_or_else(Error::unknown_resource)?;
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
                    return Ok(with_tag(&parts.headers, &kind, all.to_string().into_bytes()));
                }
                Some(if core { discovery::core_versions(&self.address) } else { discovery::groups(served) })
            }
            ["api", version] => discovery::resources(registry, "", version),
            ["apis", group] => discovery::group(served, group),
            ["apis", group, version] => discovery::resources(registry, group, version),
            [""] => Some(paths(served)),
            _ => None,
        };
        match told {
            Some(told) => {
                let answer = Answer::wanted(&parts.headers).unwrap_or(Answer::PLAIN);
                let text = match answer.media {
                    // Some of it has no binary form.
                    Media::Protobuf => encode::binary(&told).map(|text| (answer, text)),
                    _ => Ok((answer, told.to_string().into_bytes())),
                };
                let (answer, text) = text.unwrap_or_else(|_| (Answer::PLAIN, told.to_string().into_bytes()));
                Ok(plain(StatusCode::OK, answer.content_type(false), text))
            }
            None => Ok(plain(StatusCode::NOT_FOUND, "text/plain; charset=utf-8", "404 page not found\n")),
        }
    }
}

async fn handle(State(server): State<Arc<ApiServer>>, request: Request) -> Response {
    let answer = offload::run(async move { server.respond(request).await });
    answer.await.unwrap_or_else(|error| refuse(&error, Answer::PLAIN))
}

/// Writes down what is sent, where that is wanted.
async fn noted(body: Body, trail: &mut Option<Trail>) -> Result<Body> {
    let Some(trail) = trail.as_mut().filter(|trail| trail.wants_request()) else { return Ok(body) };
    let sent = read(body).await?;
    let weight = offload::weigh(&sent, offload::weight).await?;
    if offload::is_heavy(weight) {
        // The event keeps a parsed copy. A request reserves once, and what else it needs is not known yet.
        offload::reserve(weight.max(offload::EXPANDS)).await?;
    }
    trail.request(&sent);
    Ok(sent.into())
}

/// Writes down how a request was answered: now, or at the end of an answer that goes on.
async fn followed(mut trail: Trail, goes_on: bool, mut answer: Response) -> Response {
    if let Ok(id) = HeaderValue::from_str(trail.id()) {
        answer.headers_mut().insert("audit-id", id);
    }
    let code = answer.status().as_u16();
    if let Some(session) = answer.extensions().get::<Session>() {
        trail.started(code);
        session.hold(trail);
        return answer;
    }
    if goes_on && answer.status() == StatusCode::OK {
        trail.started(code);
        return answer.map(|body| {
            Body::new(body.map_frame(move |frame| {
                let _until_the_end = &trail;
                frame
            }))
        });
    }
    trail.answered(code);
    if !trail.wants_response() {
        return answer;
    }
    let (parts, body) = answer.into_parts();
    match body::whole(body).await {
        Ok(body) => {
            trail.response(&body);
            Response::from_parts(parts, body.into())
        }
        Err(error) => refuse(&error, Answer::PLAIN),
    }
}

/// Why a request failed, in the form that the client takes.
fn refuse(error: &Error, wanted: Answer) -> Response {
    if error.code() >= 500 {
        tracing::warn!(%error, code = error.code(), "a request to the API failed");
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

/// An answer about objects, with the warnings that came up.
fn respond(code: u16, answer: Answer, text: Vec<u8>, writer: &crate::request::Writer) -> Response {
    let code = StatusCode::from_u16(code).unwrap_or(StatusCode::OK);
    let mut response = plain(code, answer.content_type(false), text);
    add_warnings(&mut response, writer);
    response
}

fn add_warnings(response: &mut Response, writer: &crate::request::Writer) {
    for warning in writer.warnings.lock().iter() {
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

/// An answer that clients keep, and ask for again only if it has changed.
fn with_tag(headers: &axum::http::HeaderMap, content_type: &str, text: Vec<u8>) -> Response {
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

/// `/`: the paths there are.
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
