//! `pods/proxy`, `services/proxy` and `nodes/proxy`. Upstream: `UpgradeAwareHandler` in apimachinery/pkg/util/proxy.

use std::net::SocketAddr;

use axum::body::Body;
use axum::extract::ConnectInfo;
use axum::http::header::{self, HeaderMap, HeaderName, HeaderValue};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::Response;
use bytes::{Bytes, BytesMut};
use futures::{StreamExt, stream};
use skiff_streaming::rewrite::{MAX_PAGE, Rewriter};

use super::options::ProxyOptions;
use super::streams::{client_upgrade, relay_upgrade};
use super::transport::{forwarded, remove_hop_by_hop};
use super::{Route, Session};
use crate::error::{Error, Result};
use crate::resource::Connector;
use crate::server::ApiServer;

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
/// A backend must not open the API server's origin to other sites.
const CORS: [HeaderName; 4] = [
    header::ACCESS_CONTROL_ALLOW_CREDENTIALS,
    header::ACCESS_CONTROL_ALLOW_HEADERS,
    header::ACCESS_CONTROL_ALLOW_METHODS,
    header::ACCESS_CONTROL_ALLOW_ORIGIN,
];

impl ApiServer {
    pub(super) async fn proxy_request(
        &self,
        route: &Route,
        options: &ProxyOptions,
        session: &Session,
        mut parts: Parts,
        body: Body,
    ) -> Result<Response> {
        let backend = match route.connector {
            Connector::ServiceProxy => self.service_location(&route.target).await?,
            Connector::NodeProxy => self.node_location(&route.target).await?,
            _ => self.pod_location(&route.target).await?,
        };
        let query = parts.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        let (path, client) = (options.path(&route.path), client_upgrade(&mut parts).ok());
        // Relative links need the final slash.
        if path.is_empty() && client.is_none() && matches!(parts.method, Method::GET | Method::HEAD) {
            let response = Response::builder().status(StatusCode::MOVED_PERMANENTLY);
            let response = response.header(header::LOCATION, format!("{}/{query}", route.prefix));
            return response.body(Body::empty()).map_err(Error::internal);
        }
        let headers = request_headers(&parts, &format!("{}{path}", route.prefix))?;
        let host = text(&headers, &header::HOST).to_owned();
        let rewriter = Rewriter { prefix: route.prefix.clone(), backend: backend.authority(), host };
        let path = format!("{}{query}", if path.is_empty() { "/" } else { &path });
        let is_head = parts.method == Method::HEAD;
        let mut response = self.round_trip(&backend, (parts.method, &path), headers, body).await?;
        for name in CORS {
            response.headers_mut().remove(name);
        }
        if let Some(client) = client {
            return relay_upgrade(response, session, client).await;
        }
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            return Err(Error::new(
                502,
                "InternalError",
                "the backend switched protocols without an upgrade request",
            ));
        }
        // The backend's HTTP version and reason phrase are not relayed.
        *response.version_mut() = Default::default();
        response.extensions_mut().clear();
        remove_hop_by_hop(response.headers_mut());
        if let Some(location) = rewriter.url(text(response.headers(), &header::LOCATION)) {
            let location = HeaderValue::try_from(location).map_err(Error::internal)?;
            response.headers_mut().insert(header::LOCATION, location);
        }
        let media_type =
            text(response.headers(), &header::CONTENT_TYPE).split(';').next().unwrap_or_default();
        let is_whole = !is_head && !matches!(response.status().as_u16(), 204 | 206 | 304);
        match is_whole && media_type.trim().eq_ignore_ascii_case("text/html") {
            true => rewrite_page(response, rewriter).await,
            false => Ok(response),
        }
    }
}

fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

fn request_headers(parts: &Parts, uri: &str) -> Result<HeaderMap> {
    let value = |text: &str| HeaderValue::from_bytes(text.as_bytes()).map_err(Error::internal);
    let mut headers = forwarded(&parts.headers);
    headers.insert("x-forwarded-uri", value(uri)?);
    // HTTP/2 has the host in the URI, and may split cookies.
    if let Some(authority) = parts.uri.authority() {
        headers.insert(header::HOST, value(authority.as_str())?);
    }
    let cookies: Vec<&[u8]> =
        parts.headers.get_all(header::COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if cookies.len() > 1 {
        headers.insert(
            header::COOKIE,
            HeaderValue::try_from(cookies.join(&b"; "[..])).map_err(Error::internal)?,
        );
    }
    if let Some(ConnectInfo(remote)) = parts.extensions.get::<ConnectInfo<SocketAddr>>() {
        let own = remote.ip().to_canonical().to_string();
        let chain = skiff_streaming::websocket::tokens(&parts.headers, &FORWARDED_FOR).chain([own.as_str()]);
        headers.insert(FORWARDED_FOR, value(&chain.collect::<Vec<_>>().join(", "))?);
    }
    Ok(headers)
}

/// Rewrites the links of a page; one over the limit is passed on as it is.
async fn rewrite_page(response: Response, rewriter: Rewriter) -> Result<Response> {
    let (mut parts, body) = response.into_parts();
    let (mut rest, mut page) = (body.into_data_stream(), BytesMut::new());
    while let Some(piece) = rest.next().await {
        let failed =
            |error| Error::new(503, "ServiceUnavailable", format!("error trying to reach service: {error}"));
        page.extend_from_slice(&piece.map_err(failed)?);
        if page.len() > MAX_PAGE {
            let whole = stream::iter([Ok(page.freeze())]).chain(rest);
            return Ok(Response::from_parts(parts, Body::from_stream(whole)));
        }
    }
    let (page, encoding) = (page.freeze(), text(&parts.headers, &header::CONTENT_ENCODING).to_owned());
    let original = page.clone();
    let rewritten = tokio::task::spawn_blocking(move || rewriter.page(&original, &encoding)).await;
    let page = match rewritten.map_err(Error::internal)? {
        Some(rewritten) => {
            parts.headers.remove(header::CONTENT_ENCODING);
            Bytes::from(rewritten)
        }
        None => page,
    };
    parts.headers.insert(header::CONTENT_LENGTH, page.len().into());
    Ok(Response::from_parts(parts, page.into()))
}
