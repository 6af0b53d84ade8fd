//! The HTTPS port of the controller manager or the scheduler: health for everybody, and metrics, `/statusz`,
//! `/flagz` and the scheduler's `/configz` for the users that the API server authorizes.
//!
//! Upstream: `k8s.io/controller-manager/app/serve.go`, with delegated authentication and authorization.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::Response;
use serde_json::{Value, json};
use skiff_kube::zpages::ZPages;

use super::health::{Checks, TEXT};
use super::metrics;
use super::negotiate::{JSON, ResponseFormat};
use super::non_resource::zpage;
use super::path::Parameters;
use super::request_info::RequestInfo;
use super::response::{error_response, plain};
use crate::error::Result;
use crate::request::deadline;
use crate::server::ApiServer;

struct ComponentPort {
    server: Arc<ApiServer>,
    prefixes: &'static [&'static str],
    checks: Checks,
    zpages: ZPages,
    configz: Option<Value>,
}

impl ApiServer {
    /// The router of a component whose own metrics have these prefixes. It gets client certificates as
    /// [`ApiServer::router`] does.
    pub fn component_router(self: &Arc<Self>, prefixes: &'static [&'static str], zpages: ZPages) -> Router {
        let port = ComponentPort {
            server: self.clone(),
            prefixes,
            checks: Checks::of_component(),
            zpages,
            configz: None,
        };
        Router::new().fallback(handle).with_state(Arc::new(port))
    }

    /// The same for the scheduler, with its KubeSchedulerConfiguration.
    pub fn scheduler_router(
        self: &Arc<Self>,
        prefixes: &'static [&'static str],
        zpages: ZPages,
        config: Value,
    ) -> Router {
        let configz = Some(json!({ "componentconfig": config }));
        let port =
            ComponentPort { server: self.clone(), prefixes, checks: Checks::of_scheduler(), zpages, configz };
        Router::new().fallback(handle).with_state(Arc::new(port))
    }
}

async fn handle(State(port): State<Arc<ComponentPort>>, request: Request) -> Response {
    let (parts, _) = request.into_parts();
    let ends = tokio::time::Instant::now() + port.server.request_timeout;
    let response = deadline::until(ends, Box::pin(port.respond(&parts))).await;
    response.unwrap_or_else(|error| error_response(&error, ResponseFormat::PLAIN))
}

impl ComponentPort {
    async fn respond(&self, parts: &Parts) -> Result<Response> {
        let segments: Vec<&str> = parts.uri.path().trim_matches('/').split('/').collect();
        match segments.as_slice() {
            [probe @ ("healthz" | "livez" | "readyz"), check @ ..] => {
                let parameters = Parameters::of(&parts.uri)?;
                Ok(self.server.health(&self.checks, probe, check, &parameters).await)
            }
            ["metrics"] => {
                self.authorize(parts).await?;
                self.server.update_component_metrics();
                Ok(metrics::page(skiff_metrics::component::render(self.prefixes)))
            }
            ["metrics", "slis"] => {
                self.authorize(parts).await?;
                Ok(self.server.slis(&self.checks).await)
            }
            [page @ ("statusz" | "flagz")] => {
                self.authorize(parts).await?;
                let paths = ["/configz", "/flagz", "/healthz", "/livez", "/metrics", "/readyz"];
                zpage(&self.zpages, page, parts, &paths[usize::from(self.configz.is_none())..])
            }
            ["configz"] if self.configz.is_some() => {
                self.authorize(parts).await?;
                Ok(plain(StatusCode::OK, JSON, json!(self.configz).to_string()))
            }
            _ => Ok(plain(StatusCode::NOT_FOUND, TEXT, "404 page not found\n")),
        }
    }

    async fn authorize(&self, parts: &Parts) -> Result<()> {
        let ApiServer { authenticator, authorizer, engine, .. } = &*self.server;
        let user =
            authenticator.identify(engine, parts.uri.path(), &parts.headers, &parts.extensions).await?;
        let info = RequestInfo::new(&parts.method, &parts.uri)?;
        authorizer.check(&info.authorizer_attributes(&user)).await?;
        Ok(())
    }
}
