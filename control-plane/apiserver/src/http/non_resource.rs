//! Routes the non-resource URLs: discovery, OpenAPI, health, metrics and the version.
//!
//! Upstream: `k8s.io/apiserver/pkg/server/routes`.

use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::Response;
use serde_json::Value;
use skiff_kube::zpages::{Format, ZPages};

use super::discovery::{self, Served};
use super::negotiate::ResponseFormat;
use super::path::Parameters;
use super::response::add_warnings;
use super::{encode, plain, with_etag};
use crate::error::{Error, Result};
use crate::server::ApiServer;

impl ApiServer {
    /// Serves a non-resource URL.
    pub(super) async fn serve_non_resource(
        &self,
        parts: &Parts,
        path: &str,
        parameters: &Parameters,
    ) -> Result<Response> {
        if parts.method != Method::GET && parts.method != Method::HEAD {
            return Err(Error::method_not_allowed());
        }
        let segments: Vec<&str> = path.trim_matches('/').split('/').collect();
        let (registry, api_services) = (&*self.published(), &*self.api_services.borrow().clone());
        let served = Served { registry, api_services };
        let document = match segments.as_slice() {
            [probe @ ("healthz" | "livez" | "readyz"), check @ ..] => {
                return Ok(self.health(&super::health::API_SERVER, probe, check, parameters).await);
            }
            ["openapi", ..] => return self.openapi(&segments, parts).await,
            ["metrics"] => return Ok(self.metrics_page()),
            ["metrics", "slis"] => return Ok(self.slis(&super::health::API_SERVER).await),
            ["debug", "api_priority_and_fairness", name] => {
                let table = self.flow_control.dump(name).ok_or_else(Error::unknown_resource)?;
                return Ok(plain(StatusCode::OK, "text/plain; charset=utf-8", table));
            }
            [page @ ("statusz" | "flagz")] => {
                let paths = ["/flagz", "/healthz", "/livez", "/metrics", "/readyz", "/version"];
                return zpage(&self.zpages, page, parts, &paths);
            }
            ["version"] => Some(self.version.clone()),
            ["openid", "v1", "jwks"] => Some(self.tokens.public()),
            [".well-known", "openid-configuration"] => Some(self.issuer()),
            ["api" | "apis"] => {
                let core = segments == ["api"];
                if let Some(version) = discovery::aggregated_version(&parts.headers) {
                    let registry = match discovery::excludes_peers(&parts.headers) {
                        true => self.published(),
                        false => Box::pin(self.published_with_peers()).await,
                    };
                    let all = discovery::aggregated(Served { registry: &registry, ..served }, version, core);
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
                // Some documents have no protobuf encoding.
                let text = encode::encode(answer.media, &document).map(|text| (answer, text));
                let (answer, text) =
                    text.unwrap_or_else(|_| (ResponseFormat::PLAIN, document.to_string().into_bytes()));
                Ok(plain(StatusCode::OK, answer.content_type(false), text))
            }
            None => Ok(plain(StatusCode::NOT_FOUND, "text/plain; charset=utf-8", "404 page not found\n")),
        }
    }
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
        "/metrics/slis",
        "/openapi/v2",
        "/openapi/v3",
        "/openid/v1/jwks",
        "/readyz",
        "/version",
    ];
    paths.extend(own.map(str::to_owned));
    serde_json::json!({ "paths": paths })
}

/// `/flagz` or `/statusz`, which lists `paths`.
pub(super) fn zpage(zpages: &ZPages, page: &str, parts: &Parts, paths: &[&str]) -> Result<Response> {
    let accept = parts.headers.get("accept").and_then(|value| value.to_str().ok()).unwrap_or("");
    let format = Format::negotiate(page, accept)
        .ok_or_else(|| Error::not_acceptable("application/json, application/yaml, text/plain"))?;
    let (content_type, text) = match page {
        "flagz" => zpages.flagz(accept),
        _ => zpages.statusz(accept, paths),
    };
    let mut response = plain(StatusCode::OK, content_type, text);
    if format.is_deprecated() {
        add_warnings(&mut response, &[format!("v1alpha1 of {page} is deprecated; use v1beta1")]);
    }
    Ok(response)
}
