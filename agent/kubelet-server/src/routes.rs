//! Authenticates and authorizes each request, then finds its handler.
//!
//! Upstream: `pkg/kubelet/server/server.go`.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use http::header::CONNECTION;
use http::{HeaderValue, Method, StatusCode};
use skiff_cri::Cri;
use skiff_local_path::{Volumes, api};
use skiff_stats::Provider;

use crate::auth::Auth;
use crate::listener::{Connection, Transport};
use crate::request::{self, Query, Request};
use crate::response::{HttpError, JSON, Response, Result, whole};
use crate::streams::{self, Target};
use crate::{
    Host, Options, checkpoint, healthz, local_path, log_query, logs, metrics, node_logs, pods, summary,
};

/// What all connections share.
pub(crate) struct Server {
    auth: Auth,
    pub(crate) host: Arc<dyn Host>,
    pub(crate) cri: Cri,
    pub(crate) watcher: logs::Watcher,
    node_logs_dir: PathBuf,
    transport: Transport,
    local_path: Option<Arc<Volumes>>,
}

impl Server {
    pub(crate) fn new(
        options: Options,
        transport: Transport,
        host: Arc<dyn Host>,
        local_path: Option<Arc<Volumes>>,
    ) -> Server {
        let Options { node_name, client, cri, client_ca, node_logs_dir, .. } = options;
        let auth = Auth::new(node_name, client, client_ca);
        Server { auth, host, cri, watcher: logs::Watcher::default(), node_logs_dir, transport, local_path }
    }

    pub(crate) async fn handle(&self, request: Request, connection: &Connection) -> Response {
        let mut response = self.route(request, connection).await.unwrap_or_else(HttpError::into_response);
        if response.status() == StatusCode::UNAUTHORIZED {
            // A client whose certificate is no longer trusted presents its new one only in a new handshake.
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    async fn route(&self, request: Request, connection: &Connection) -> Result {
        let user = self.auth.authenticate(&connection.certificates, request.headers()).await?;
        let segments = request::segments(request.uri())?;
        let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
        let (&root, rest) = segments.split_first().unwrap_or((&"", &[]));
        self.auth.authorize(&user, request.method(), root).await?;
        connection.authorized.store(true, Ordering::Relaxed);

        let method = request.method();
        let is_allowed = match root {
            "exec" | "attach" | "portForward" => method == Method::GET || method == Method::POST,
            "run" | "checkpoint" | api::ROUTE => method == Method::POST,
            _ => method == Method::GET,
        };
        if !is_allowed {
            return Err(HttpError::new(StatusCode::METHOD_NOT_ALLOWED, "405: Method Not Allowed"));
        }
        let query = Query::parse(request.uri())?;
        match (root, rest) {
            ("pods", []) => Ok(pods::list(self.host.pods().iter().map(|pod| &**pod))),
            ("runningpods", []) => pods::running(&self.cri).await,
            ("healthz", []) => healthz::all(&*self.host, &query),
            ("healthz", [check]) => healthz::one(&*self.host, check),
            ("configz", []) => Ok(whole(JSON, self.host.configz().to_string())),
            ("stats", ["summary"]) => {
                summary::get(&*self.stats()?, &self.host.pods(), query.flag("only_cpu_and_memory")).await
            }
            ("metrics", []) => Ok(metrics::kubelet(&*self.host).await),
            ("metrics", ["slis"]) => Ok(whole(metrics::CONTENT_TYPE, healthz::slis(&*self.host))),
            ("metrics", ["probes"]) => Ok(whole(metrics::CONTENT_TYPE, self.host.probe_metrics())),
            ("metrics", ["resource"]) => Ok(metrics::resource(&*self.stats()?, &self.host.pods()).await),
            ("metrics", ["cadvisor"]) => Ok(metrics::cadvisor(&*self.stats()?, &self.host.pods()).await),
            ("logs", path) if query.get("query").is_none() => {
                node_logs::get(&self.node_logs_dir, path, request.uri()).await
            }
            ("logs", []) if self.transport.system_log_query => {
                log_query::get(&self.node_logs_dir, request.uri(), &query).await
            }
            ("logs", _) => Err(HttpError::bad_request("query requires enableSystemLogQuery, and no path")),
            ("checkpoint", [_, _, container]) => {
                checkpoint::post(self, Target::container(rest)?, container, &query).await
            }
            ("statusz" | "flagz", []) => self.zpage(root, &request),
            ("containerLogs", [namespace, pod, container]) => {
                logs::get(self, namespace, pod, container, &query).await
            }
            ("run", path) => streams::run(self, Target::container(path)?, &query).await,
            ("exec", path) => {
                streams::exec(self, Target::container(path)?, &query, request, connection).await
            }
            ("attach", path) => {
                streams::attach(self, Target::container(path)?, &query, request, connection).await
            }
            ("portForward", path) => {
                streams::port_forward(self, Target::pod(path)?, &query, request, connection).await
            }
            (api::ROUTE, []) => {
                local_path::post(self.local_path.as_ref().ok_or_else(HttpError::no_route)?, request).await
            }
            _ => Err(HttpError::no_route()),
        }
    }

    fn zpage(&self, name: &str, request: &Request) -> Result {
        let pages = self.transport.zpages.as_ref().ok_or_else(HttpError::no_route)?;
        let accept = request.headers().get("accept").and_then(|value| value.to_str().ok()).unwrap_or("");
        let (content_type, text) = match name {
            "flagz" => pages.flagz(accept),
            _ => pages.statusz(accept, &["/configz", "/flagz", "/healthz", "/metrics"]),
        };
        Ok(whole(content_type, text))
    }

    fn stats(&self) -> Result<Arc<Provider>> {
        let waiting =
            || HttpError::new(StatusCode::SERVICE_UNAVAILABLE, "the container runtime is not up yet");
        self.host.stats().ok_or_else(waiting)
    }
}
