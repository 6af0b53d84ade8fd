//! The HTTPS client for admission webhooks, conversion webhooks and aggregated API servers.
//!
//! Upstream: `k8s.io/apiserver/pkg/util/webhook`.

mod discovery;
mod front_proxy;
mod tls;
mod transport;

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, header};
use bytes::Bytes;
use futures::StreamExt;
use parking_lot::Mutex;
use reqwest::Url;
use serde_json::Value as Json;
use skiff_apimachinery::json;
use skiff_apimachinery::limits::{self, Meter};
use skiff_strategy::core::service::IpFamily;

pub use front_proxy::FrontProxy;
pub(crate) use front_proxy::RetiredCas;
pub(crate) use tls::client_tls;
pub(crate) use transport::Transport;

use crate::cache::{Caches, ConversionClient};
use crate::client_config::{Location, WebhookClientConfig, is_loopback};
use crate::egress::{Dialer, Dialers, EgressSelector, EgressSelectorMode, NodeDialer};
use crate::error::{Error, Result};
use crate::object;
use crate::request::deadline;
use crate::resource::{Registry, Resource};

/// Cached HTTP clients: one for each client config and set of endpoints.
const MAX_CLIENTS: usize = 64;
/// Maximum size of a response, in bytes.
const MAX_RESPONSE_BYTES: usize = limits::BYTES;
/// Maximum endpoints of a Service that are tried.
const MAX_ENDPOINTS: usize = 8;
/// Whom this server asks an aggregated API server as.
const AGGREGATOR: &[(&str, &str)] =
    &[("x-remote-user", "system:kube-aggregator"), ("x-remote-group", "system:masters")];
/// Timeout for establishing a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Calls webhooks and aggregated API servers over pooled connections.
pub(crate) struct WebhookClient {
    services: Arc<Resource>,
    slices: Arc<Resource>,
    clients: Mutex<HashMap<(WebhookClientConfig, Vec<ReadyEndpoint>), Transport>>,
    proxy: Mutex<Option<FrontProxy>>,
    dialer: Mutex<Option<Arc<dyn NodeDialer>>>,
    mode: EgressSelectorMode,
    dialers: Dialers,
}

/// An address at which a Service is served.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct ReadyEndpoint {
    pub(crate) address: SocketAddr,
    /// The node that its EndpointSlice names; for a [`Transport`], the node whose tunnel leads to it.
    pub(crate) node: Option<String>,
    /// The pod that it names, where that is in the Service's namespace.
    pub(crate) pod: Option<String>,
}

/// Why a backend is unavailable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Unreachable {
    /// The reason of the `Available` condition.
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

impl Unreachable {
    fn failed_check(url: &str, problem: &str) -> Unreachable {
        Unreachable {
            reason: "FailedDiscoveryCheck",
            message: format!("failing or missing response from {url}: {problem}"),
        }
    }
}

impl WebhookClient {
    pub(crate) fn new(
        registry: &Registry,
        mode: EgressSelectorMode,
        dialers: Dialers,
    ) -> Result<WebhookClient> {
        let get =
            |group, plural| registry.get(group, "v1", plural).cloned().ok_or_else(Error::unknown_resource);
        let (services, slices) = (get("", "services")?, get("discovery.k8s.io", "endpointslices")?);
        Ok(WebhookClient {
            services,
            slices,
            clients: Mutex::default(),
            proxy: Mutex::default(),
            dialer: Mutex::default(),
            mode: if dialers.cluster.is_some() { EgressSelectorMode::Disabled } else { mode },
            dialers,
        })
    }

    pub(crate) fn set_dialer(&self, dialer: Arc<dyn NodeDialer>) {
        *self.dialer.lock() = Some(dialer);
        self.clients.lock().clear();
    }

    pub(crate) fn egress(&self) -> Option<EgressSelector> {
        let direct = self.dialers.cluster.clone().unwrap_or_default();
        self.dialer.lock().clone().map(|nodes| EgressSelector { mode: self.mode, nodes, direct })
    }

    /// Replaces the front-proxy certificate presented to aggregated API servers.
    pub(crate) fn set_front_proxy(&self, proxy: Option<FrontProxy>) {
        *self.proxy.lock() = proxy;
        self.clients.lock().clear();
    }

    /// Posts a review and returns the answer. The parameter `timeout` tells the webhook how long it has, in whole
    /// seconds.
    ///
    /// # Errors
    /// The call failed, or the answer is not JSON.
    pub(crate) async fn post(
        &self,
        caches: &Caches,
        endpoint: &WebhookClientConfig,
        review: &Json,
        timeout: Duration,
    ) -> Result<Json, String> {
        let url = endpoint.url();
        // Earlier releases stored URLs with a query.
        let separator = if url.contains('?') { '&' } else { '?' };
        let seconds =
            deadline::remaining().map_or(timeout, |left| left.min(timeout)).as_millis().div_ceil(1000);
        let url = format!("{url}{separator}timeout={}s", seconds.max(1));
        let with_url = |problem: String| format!("Post {url:?}: {problem}");
        let client = self.transport(caches, endpoint).await.map_err(|why| with_url(why.message))?;
        let mut headers = headers(&[("content-type", "application/json")]);
        if let Some(value) = endpoint.credentials.as_ref().and_then(|own| own.authorization.clone()) {
            headers.insert(header::AUTHORIZATION, value);
        }
        skiff_tracing::inject(&mut headers);
        let call = client.send(Method::POST, &url, headers, review.to_string().into());
        read_response(call, timeout).await.map_err(&with_url)
    }

    /// GETs a path from an aggregated API server, as `system:kube-aggregator`.
    ///
    /// # Errors
    /// The call failed, or the response is invalid.
    pub(crate) async fn get(
        &self,
        caches: &Caches,
        endpoint: &WebhookClientConfig,
        path: &str,
        timeout: Duration,
    ) -> Result<Json, Unreachable> {
        let url = format!("{}{path}", endpoint.url().trim_end_matches('/'));
        let client = self.transport(caches, endpoint).await?;
        let call = client.send(Method::GET, &url, headers(AGGREGATOR), Bytes::new());
        read_response(call, timeout).await.map_err(|problem| Unreachable::failed_check(&url, &problem))
    }

    /// The transport for a client config, reused while its endpoints stay the same.
    ///
    /// # Errors
    /// The Service does not exist, or has no ready endpoints.
    pub(crate) async fn transport(
        &self,
        caches: &Caches,
        endpoint: &WebhookClientConfig,
    ) -> Result<Transport, Unreachable> {
        let addresses = match &endpoint.location {
            Location::Url(_) => Vec::new(),
            Location::Service { namespace, name, port, .. } => {
                self.addresses(caches, namespace, name, *port).await?
            }
        };
        let key = (endpoint.clone(), addresses);
        if let Some(client) = self.clients.lock().get(&key) {
            return Ok(client.clone());
        }
        let proxy = if endpoint.uses_front_proxy { self.proxy.lock().clone() } else { None };
        let direct = match endpoint.location {
            Location::Url(_) => self.dialers.control_plane.clone(),
            Location::Service { .. } => self.dialers.cluster.clone().unwrap_or_default(),
        };
        let client =
            client(endpoint, &key.1, proxy.as_ref(), self.egress().map(|egress| egress.nodes), direct);
        let client = client.map_err(|message| Unreachable { reason: "FailedDiscoveryCheck", message })?;
        let mut clients = self.clients.lock();
        if clients.len() >= MAX_CLIENTS {
            clients.clear();
        }
        clients.insert(key, client.clone());
        Ok(client)
    }

    /// Resolves a Service to its ready endpoints, or to the addresses of its ExternalName.
    async fn addresses(
        &self,
        caches: &Caches,
        namespace: &str,
        name: &str,
        port: u16,
    ) -> Result<Vec<ReadyEndpoint>, Unreachable> {
        let fault = |error: Error| Unreachable { reason: "ServiceAccessError", message: error.to_string() };
        let because = |reason, message: String| Err(Unreachable { reason, message });
        let services = caches.of(&self.services).map_err(fault)?;
        let Some(service) = services.get(&self.services.key(namespace, name)).await.map_err(fault)? else {
            return because("ServiceNotFound", format!("service/{name} in {namespace:?} is not present"));
        };
        let service = service.value().map_err(fault)?;
        if service["spec"]["type"] == "ExternalName" {
            let host = object::text(&service, "spec.externalName");
            return match tokio::net::lookup_host((host, port)).await {
                Ok(found) => Ok(found
                    .take(MAX_ENDPOINTS)
                    .map(|address| ReadyEndpoint { address, node: None, pod: None })
                    .collect()),
                Err(error) => because(
                    "ServiceAccessError",
                    format!("failed to resolve host {host:?} of service {name}: {error}"),
                ),
            };
        }
        let mut ports = service["spec"]["ports"].as_array().into_iter().flatten();
        let Some(wanted) = ports.find(|known| known["port"] == port) else {
            let message = format!("service/{name} in {namespace:?} is not listening on port {port}");
            return because("ServicePortError", message);
        };
        let wanted = object::text(wanted, "name");
        let mut found = self.endpoints(caches, namespace, name, wanted).await.map_err(fault)?;
        retain_primary_family(&mut found, service["spec"]["ipFamilies"][0].as_str());
        found.truncate(MAX_ENDPOINTS);
        if let Some(egress) = self.egress() {
            found.iter_mut().for_each(|ready| ready.node = egress.tunnel_to(ready.node.as_deref()));
        }
        if found.is_empty() {
            let message = format!(
                "endpoints for service/{name} in {namespace:?} have no addresses with port name {wanted:?}"
            );
            return because("MissingEndpoints", message);
        }
        Ok(found)
    }

    /// The ready endpoints of a Service for a named port.
    pub(crate) async fn endpoints(
        &self,
        caches: &Caches,
        namespace: &str,
        service: &str,
        port: &str,
    ) -> Result<Vec<ReadyEndpoint>> {
        let slices = caches.of(&self.slices)?;
        slices.wait_for_revision(1).await?;
        let of_service = slices.within(namespace).into_iter();
        let of_service =
            of_service.filter(|slice| slice.label("kubernetes.io/service-name") == Some(service));
        Ok(of_service.filter_map(|slice| Some(ready(&slice.value().ok()?, port))).flatten().collect())
    }
}

#[async_trait]
impl ConversionClient for WebhookClient {
    async fn send_review(
        &self,
        caches: &Caches,
        endpoint: &WebhookClientConfig,
        review: &Json,
        timeout: Duration,
    ) -> Result<Json, String> {
        let mut answer = self.post(caches, endpoint, review, timeout).await?;
        let response = answer.get_mut("response").map(Json::take).unwrap_or_default();
        let expected = &review["request"]["uid"];
        // `v1beta1` does not require it.
        if response["uid"] != *expected && review["apiVersion"] != "apiextensions.k8s.io/v1beta1" {
            return Err(format!("expected response.uid={expected}, got {}", response["uid"]));
        }
        Ok(response)
    }
}

/// Keeps the endpoints of a Service's primary family, where it has any: its pods need not listen on the other.
pub(crate) fn retain_primary_family(endpoints: &mut Vec<ReadyEndpoint>, primary: Option<&str>) {
    let is_primary = |ready: &ReadyEndpoint| Some(IpFamily::of(ready.address.ip()).name()) == primary;
    if endpoints.iter().any(is_primary) {
        endpoints.retain(is_primary);
    }
}

/// The ready endpoints of an EndpointSlice for a named port.
fn ready(slice: &Json, wanted: &str) -> Vec<ReadyEndpoint> {
    let mut ports = slice["ports"].as_array().into_iter().flatten();
    let port = ports.find(|port| object::text(port, "name") == wanted).and_then(|port| port["port"].as_u64());
    let Some(port) = port.and_then(|port| u16::try_from(port).ok()) else { return Vec::new() };
    let endpoints = slice["endpoints"].as_array().into_iter().flatten();
    let ready = endpoints.filter(|endpoint| endpoint["conditions"]["ready"] != false);
    let read = |endpoint: &Json| {
        let address = SocketAddr::new(endpoint["addresses"][0].as_str()?.parse::<IpAddr>().ok()?, port);
        let target = &endpoint["targetRef"];
        let pod = target["name"].as_str().filter(|_| target["namespace"] == slice["metadata"]["namespace"]);
        let node = endpoint["nodeName"].as_str().map(str::to_owned);
        Some(ReadyEndpoint { address, node, pod: pod.map(str::to_owned) })
    };
    ready.filter_map(read).collect()
}

/// These headers, plus `Accept: application/json`.
fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
    let pairs = pairs.iter().chain(&[("accept", "application/json")]);
    pairs.map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value))).collect()
}

/// Awaits a response and parses its JSON body.
async fn read_response(
    call: impl Future<Output = Result<axum::response::Response, String>>,
    timeout: Duration,
) -> Result<Json, String> {
    let read = async {
        let answer = call.await?;
        if !answer.status().is_success() {
            let what = if answer.status().is_client_error() {
                "the server rejected our request with"
            } else {
                "unexpected response"
            };
            return Err(format!("{what} status {}", answer.status()));
        }
        let (mut pieces, mut body) = (answer.into_body().into_data_stream(), Vec::new());
        while let Some(piece) =
            pieces.next().await.transpose().map_err(|error| error_chain(&*error.into_inner()))?
        {
            if body.len() + piece.len() > MAX_RESPONSE_BYTES {
                return Err(format!("the response is larger than {MAX_RESPONSE_BYTES} bytes"));
            }
            body.extend_from_slice(&piece);
        }
        Ok(body)
    };
    let body = tokio::time::timeout(timeout, read).await;
    let body = body.map_err(|_| "context deadline exceeded".to_owned())??;
    json::parse(&body, &Meter::envelope()).map_err(|error| error.to_string())
}

/// An error and its sources in one line.
pub(crate) fn error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        text += &format!(": {next}");
        cause = next.source();
    }
    text
}

fn client(
    endpoint: &WebhookClientConfig,
    ready: &[ReadyEndpoint],
    proxy: Option<&FrontProxy>,
    nodes: Option<Arc<dyn NodeDialer>>,
    direct: Dialer,
) -> Result<Transport, String> {
    let url = Url::parse(&endpoint.url()).map_err(|error| error.to_string())?;
    if url.scheme() != "https" {
        return Err("webhooks and aggregated API servers must use https".to_owned());
    }
    let identity = proxy.map(|proxy| (proxy.certificate.as_bytes(), proxy.key.as_bytes()));
    let identity = identity.or_else(|| endpoint.credentials.as_ref()?.identity());
    let mut tls = client_tls((!endpoint.insecure_skip_tls_verify).then_some(&endpoint.ca_bundle), identity)?;
    if direct.is_proxy() || nodes.is_some() && ready.iter().any(|ready| ready.node.is_some()) {
        return Ok(Transport::tunnelled(nodes, direct, ready, tls));
    }
    let is_external = matches!(endpoint.location, Location::Url(_)) && !endpoint.uses_front_proxy;
    // Elsewhere, the many connections of HTTP/1.1 spread the calls over the backends of a load balancer.
    if is_external && is_loopback(url.as_str()) {
        tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    }
    let addresses: Vec<SocketAddr> = ready.iter().map(|ready| ready.address).collect();
    let mut builder = skiff_tls::https::direct(tls).connect_timeout(CONNECT_TIMEOUT);
    if is_external {
        builder = skiff_tls::proxy::from_environment(builder);
    }
    if let (Some(host), false) = (url.host_str(), addresses.is_empty()) {
        builder = builder.resolve_to_addrs(host, &addresses);
    }
    builder.build().map(Transport::Direct).map_err(|error| error_chain(&error))
}
