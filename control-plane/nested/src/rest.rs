//! The client of a host's or an inner cluster's API server. Unlike a node's, it may authenticate with a token, pass
//! a proxy, and meet a server without HTTP/2. Upstream: `client-go/rest`.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use reqwest::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue};
use reqwest::{ClientBuilder, Proxy, RequestBuilder, Response};
use rustls::ClientConfig;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use skiff_control_plane::pki::PemKeyPair;
use skiff_kube::{ByteStream, Client, Method, Request};
use skiff_tls::https::{self, BodyError};
use skiff_tls::{HostCheck, Roots, ServerVerifier};

use crate::Error;

const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// What precedes the first `/` is the field manager of writes.
const USER_AGENT: &str = "skiff-cluster";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The deadline of a request, and of the headers of a watch or a stream.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// A connection that is silent for this long is pinged, and given up after as long again.
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// The largest answer.
const MAX_BODY: usize = 256 << 20;
/// The most that is read of a refusal.
const MAX_REFUSAL: usize = 64 << 10;

enum Authorization {
    None,
    Header(HeaderValue),
    /// Read for each request, since the kubelet replaces it.
    TokenFile(PathBuf),
}

/// An API server, as one user sees it.
pub struct RestClient {
    url: String,
    authorization: Authorization,
    http: reqwest::Client,
    /// For upgrades, which HTTP/2 does not have, and logs, which would use up its streams.
    http1: reqwest::Client,
}

impl RestClient {
    /// A client as a kubeconfig describes it.
    ///
    /// # Errors
    /// The proxy's URL is invalid.
    pub fn new(
        url: &str,
        tls: ClientConfig,
        authorization: Option<HeaderValue>,
        proxy: Option<&str>,
    ) -> Result<RestClient, Error> {
        let proxy = proxy.map(Proxy::all).transpose().map_err(transport)?;
        let is_loopback = reqwest::Url::parse(url).is_ok_and(|url| {
            let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
            host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
        });
        let builder = |tls| match &proxy {
            Some(proxy) => https::external(tls).proxy(proxy.clone()),
            None if is_loopback => https::direct(tls),
            None => https::external(tls),
        };
        RestClient::build(
            url,
            tls,
            authorization.map_or(Authorization::None, Authorization::Header),
            &builder,
        )
    }

    /// The client of a pod's service account. Upstream: `rest.InClusterConfig`.
    ///
    /// # Errors
    /// This is no pod with a token.
    pub fn in_cluster() -> Result<RestClient, Error> {
        let variable = |name| std::env::var(name).map_err(|_| Error::NotInPod(name));
        let (host, port) = (variable("KUBERNETES_SERVICE_HOST")?, variable("KUBERNETES_SERVICE_PORT")?);
        let path = Path::new(SERVICE_ACCOUNT).join("ca.crt");
        let tls = tls(&std::fs::read(&path).map_err(Error::file(&path))?, None)?;
        let token = Authorization::TokenFile(path.with_file_name("token"));
        RestClient::build(&format!("https://{}:{port}", bracketed(&host)), tls, token, &https::direct)
    }

    /// The client of an inner cluster, from a pod of the host.
    pub(crate) fn inner(address: SocketAddr, ca: &[u8], identity: &PemKeyPair) -> Result<RestClient, Error> {
        let tls = tls(ca, Some(identity))?;
        RestClient::build(&format!("https://{address}"), tls, Authorization::None, &https::direct)
    }

    fn build(
        url: &str,
        tls: ClientConfig,
        authorization: Authorization,
        builder: &dyn Fn(ClientConfig) -> ClientBuilder,
    ) -> Result<RestClient, Error> {
        let speaking = |protocols: &[&str]| {
            let mut tls = tls.clone();
            tls.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
            builder(tls).user_agent(USER_AGENT).connect_timeout(CONNECT_TIMEOUT)
        };
        let http = speaking(&["h2", "http/1.1"])
            .http2_keep_alive_interval(PING_INTERVAL)
            .http2_keep_alive_timeout(PING_INTERVAL)
            .build()
            .map_err(transport)?;
        let http1 =
            speaking(&["http/1.1"]).http1_only().pool_max_idle_per_host(0).build().map_err(transport)?;
        Ok(RestClient { url: url.trim_end_matches('/').to_owned(), authorization, http, http1 })
    }

    /// Starts a request for a log or an upgrade. An answer that is neither a success nor a 101 is an error.
    pub(crate) async fn open(
        &self,
        method: Method,
        path: &str,
        headers: HeaderMap,
    ) -> Result<Response, skiff_kube::Error> {
        in_time(self.respond(self.http1.request(method, format!("{}{path}", self.url)).headers(headers)))
            .await
    }

    async fn respond(&self, request: RequestBuilder) -> Result<Response, skiff_kube::Error> {
        let request = match &self.authorization {
            Authorization::None => request,
            Authorization::Header(value) => request.header(AUTHORIZATION, value),
            Authorization::TokenFile(path) => {
                let failed =
                    |error: io::Error| skiff_kube::Error::Transport(format!("{}: {error}", path.display()));
                request.bearer_auth(tokio::fs::read_to_string(path).await.map_err(failed)?.trim())
            }
        };
        let response = request.header(ACCEPT, "application/json, */*").send().await.map_err(transport)?;
        let status = response.status();
        if status.is_success() || status.is_informational() {
            return Ok(response);
        }
        let body = read(response, MAX_REFUSAL).await.unwrap_or_default();
        Err(skiff_kube::Error::from_response(status.as_u16(), &body))
    }
}

#[async_trait]
impl Client for RestClient {
    async fn send(&self, request: Request) -> Result<Bytes, skiff_kube::Error> {
        let mut builder = self.http.request(request.method, format!("{}{}", self.url, request.path));
        if !request.body.is_empty() {
            builder = builder.header(CONTENT_TYPE, request.content_type).body(request.body);
        }
        in_time(async { read(self.respond(builder).await?, MAX_BODY).await }).await
    }

    async fn watch(&self, path: String) -> Result<ByteStream, skiff_kube::Error> {
        let response = in_time(self.respond(self.http.get(format!("{}{path}", self.url)))).await?;
        Ok(response.bytes_stream().map_err(transport).boxed())
    }
}

/// A host as a URL has it.
pub(crate) fn bracketed(host: &str) -> String {
    if host.contains(':') { format!("[{host}]") } else { host.to_owned() }
}

pub(crate) fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, Error> {
    CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>().map_err(pki)
}

pub(crate) fn private_key(pair: &PemKeyPair) -> Result<PrivateKeyDer<'static>, Error> {
    PrivateKeyDer::from_pem_slice(pair.key.as_bytes()).map_err(pki)
}

pub(crate) fn pki(error: impl std::fmt::Display) -> Error {
    Error::Pki(error.to_string())
}

fn tls(ca: &[u8], identity: Option<&PemKeyPair>) -> Result<ClientConfig, Error> {
    let provider = Arc::new(ring::default_provider());
    let roots = Roots::new(certificates(ca)?).map_err(pki)?;
    let verifier = Arc::new(ServerVerifier::new(roots, HostCheck::SubjectAltName, &provider));
    let builder =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().map_err(pki)?;
    let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
    match identity {
        Some(pair) => builder
            .with_client_auth_cert(certificates(pair.certificate.as_bytes())?, private_key(pair)?)
            .map_err(pki),
        None => Ok(builder.with_no_client_auth()),
    }
}

async fn in_time<T>(
    request: impl Future<Output = Result<T, skiff_kube::Error>>,
) -> Result<T, skiff_kube::Error> {
    let late = |_| skiff_kube::Error::Transport(format!("no answer within {REQUEST_TIMEOUT:?}"));
    tokio::time::timeout(REQUEST_TIMEOUT, request).await.map_err(late)?
}

async fn read(response: Response, limit: usize) -> Result<Bytes, skiff_kube::Error> {
    https::read_body(response, limit).await.map(Bytes::from).map_err(|error| match error {
        BodyError::TooLarge(limit) => skiff_kube::Error::Decode(format!("it has more than {limit} bytes")),
        BodyError::Transport(error) => transport(error),
    })
}

fn transport(error: reqwest::Error) -> skiff_kube::Error {
    skiff_kube::Error::Transport(https::root_cause(&error).to_string())
}
