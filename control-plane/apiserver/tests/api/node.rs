//! A stand-in for the node `n1`: its tunnel, its kubelet, and a runtime whose every command is `cat; exit 7`.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::{SinkExt, StreamExt, stream};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls::pki_types::PrivateKeyDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use serde_json::{Value, json};
use skiff_apiserver::egress::{Connection, KubeletCredentials, NodeDialer};
use skiff_streaming::spdy::{self, Frame};
use skiff_test_support::wait::Poll;
use tokio::net::TcpStream;
use tokio_util::codec::{FramedRead, FramedWrite};

use crate::client::Server;
use crate::program;

pub(crate) const PODS: &str = "/api/v1/namespaces/default/pods";
pub(crate) const POD_IP: &str = "198.51.100.5";
pub(crate) const ADMIN: &str = "x-test-certificate: admin";
pub(crate) const LONG: Duration = Duration::from_secs(120);
const KUBELET_PORT: u16 = 10777;

/// Leads only to listeners of the test.
pub(crate) struct Node {
    kubelet: SocketAddr,
    /// The CA bundle that the API server is given.
    pub(crate) ca: Mutex<String>,
    client: (String, String),
    /// Where each address on the node really is.
    pub(crate) routes: Mutex<HashMap<SocketAddr, SocketAddr>>,
    /// The method and URI of each request to the kubelet.
    pub(crate) requests: Arc<Mutex<Vec<String>>>,
}

#[async_trait]
impl NodeDialer for Node {
    async fn dial_kubelet(&self, node: &str, port: u16) -> io::Result<Connection> {
        if (node, port) != ("n1", KUBELET_PORT) {
            return Err(io::Error::other(format!("the node {node} is not connected")));
        }
        Ok(Box::new(TcpStream::connect(self.kubelet).await?))
    }

    async fn dial(&self, node: &str, address: SocketAddr) -> io::Result<Connection> {
        let route = self.routes.lock().get(&address).copied().filter(|_| node == "n1");
        Ok(Box::new(TcpStream::connect(route.ok_or_else(|| io::Error::other("no such route"))?).await?))
    }

    fn is_connected(&self, node: &str) -> bool {
        node == "n1"
    }

    async fn kubelet_credentials(&self) -> io::Result<KubeletCredentials> {
        let (certificate, key) = self.client.clone();
        Ok(KubeletCredentials {
            ca: self.ca.lock().clone().into(),
            certificate: certificate.into(),
            key: key.into(),
        })
    }
}

impl Node {
    /// Registers the node, and the running pod `p` with the container `c`.
    pub(crate) async fn join(server: &Server) -> Arc<Node> {
        let serving = rcgen::generate_simple_self_signed(["n1".to_owned()]).unwrap();
        let client = rcgen::generate_simple_self_signed(["apiserver".to_owned()]).unwrap();
        let (provider, mut clients) =
            (Arc::new(rustls::crypto::ring::default_provider()), RootCertStore::empty());
        clients.add(client.cert.der().clone()).unwrap();
        let verifier =
            WebPkiClientVerifier::builder_with_provider(clients.into(), provider.clone()).build().unwrap();
        let config =
            ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let key = PrivateKeyDer::Pkcs8(serving.signing_key.serialize_der().into());
        let config = config
            .with_client_cert_verifier(verifier)
            .with_single_cert(vec![serving.cert.der().clone()], key);
        let requests = Arc::new(Mutex::new(Vec::new()));
        let seen = requests.clone();
        let router = Router::new().fallback(async move |request: Request| {
            seen.lock().push(format!("{} {}", request.method(), request.uri()));
            kubelet(request)
        });
        let node = Arc::new(Node {
            kubelet: program::serve(config.unwrap(), router).await,
            ca: Mutex::new(serving.cert.pem()),
            client: (client.cert.pem(), client.signing_key.serialize_pem()),
            routes: Mutex::default(),
            requests,
        });
        server.api.set_node_dialer(node.clone());
        let status = json!({
            "daemonEndpoints": { "kubeletEndpoint": { "Port": KUBELET_PORT } },
            "addresses": [{ "type": "Hostname", "address": "n1" }, { "type": "InternalIP", "address": "192.0.2.10" }],
        });
        server.post("/api/v1/nodes", json!({ "metadata": { "name": "n1" }, "status": status })).await.good();
        server
            .post("/api/v1/namespaces/default/serviceaccounts", json!({ "metadata": { "name": "default" } }))
            .await
            .good();
        pod(server, "p", "n1", &["c"]).await;
        set_ip(server, "p", POD_IP).await;
        node
    }

    pub(crate) fn last_request(&self) -> String {
        self.requests.lock().last().cloned().unwrap_or_default()
    }
}

pub(crate) async fn pod(server: &Server, name: &str, node: &str, containers: &[&str]) {
    let container = |name| json!({ "name": name, "image": "i", "ports": [{ "containerPort": 8080 }] });
    let containers: Vec<Value> = containers.iter().map(container).collect();
    let pod = json!({ "metadata": { "name": name }, "spec": { "nodeName": node, "containers": containers } });
    server.post(PODS, pod).await.good();
}

pub(crate) async fn set_ip(server: &Server, pod: &str, ip: &str) {
    let status = json!({ "status": { "phase": "Running", "podIP": ip, "podIPs": [{ "ip": ip }] } });
    server.patch(&format!("{PODS}/{pod}/status"), "merge-patch+json", &status.to_string()).await.good();
}

/// Asks again until a cache has caught up.
pub(crate) async fn eventually<T>(what: &str, attempt: impl AsyncFnMut() -> Result<T, String>) -> T {
    Poll::new(LONG, Duration::from_millis(10)).until_async(what, attempt).await
}

fn kubelet(mut request: Request) -> Response {
    let (path, query) = (request.uri().path(), request.uri().query().unwrap_or_default());
    if path.starts_with("/containerLogs/") {
        let line = stream::iter([Ok::<_, io::Error>(Bytes::from("a line\n"))]);
        return match () {
            () if query.contains("previous") => {
                (StatusCode::BAD_REQUEST, "no previous container\n").into_response()
            }
            () if query.contains("tailLines=401") => StatusCode::UNAUTHORIZED.into_response(),
            () if query.contains("follow") => {
                Body::from_stream(line.chain(stream::pending())).into_response()
            }
            () => Body::from_stream(line).into_response(),
        };
    }
    if path == "/healthz" {
        return "ok".into_response();
    }
    if query.contains("command=gone") {
        return (StatusCode::NOT_FOUND, "container not found (\"c\")").into_response();
    }
    // As containerd, it knows no v5.
    let mut offered =
        request.headers().get_all(spdy::PROTOCOL_HEADER).iter().map(|value| value.to_str().unwrap());
    let Some(protocol) =
        offered.find(|offered| ["v4.channel.k8s.io", "portforward.k8s.io"].contains(offered))
    else {
        return StatusCode::FORBIDDEN.into_response();
    };
    let headers = [("connection", "Upgrade"), ("upgrade", spdy::UPGRADE), (spdy::PROTOCOL_HEADER, protocol)];
    let response = (StatusCode::SWITCHING_PROTOCOLS, headers).into_response();
    let upgrade = hyper::upgrade::on(&mut request);
    tokio::spawn(async move { runtime(upgrade.await.unwrap()).await });
    response
}

async fn runtime(connection: Upgraded) -> Result<(), spdy::Error> {
    let (input, output) = tokio::io::split(TokioIo::new(connection));
    let mut input = FramedRead::new(input, spdy::Decoder::default());
    let mut output = FramedWrite::new(output, spdy::Encoder::default());
    let mut streams = HashMap::new();
    while let Some(frame) = input.next().await {
        match frame? {
            Frame::SynStream { stream, headers } => {
                streams.insert(headers.into_iter().find(|(name, _)| name == "streamtype").unwrap().1, stream);
                output.send(Frame::SynReply { stream, headers: Vec::new() }).await?;
            }
            Frame::Data { stream, data, fin } if streams.get("data") == Some(&stream) => {
                output.send(Frame::Data { stream, data, fin }).await?;
            }
            Frame::Data { stream, data, fin } if streams.get("stdin") == Some(&stream) => {
                // kubectl sends no input before it has created every stream.
                output.send(Frame::Data { stream: streams["stdout"], data, fin }).await?;
                if fin {
                    let causes = json!([{ "reason": "ExitCode", "message": "7" }]);
                    let status = json!({ "status": "Failure", "reason": "NonZeroExitCode", "details": { "causes": causes } });
                    for (name, data) in [("stderr", "the end\n".to_owned()), ("error", status.to_string())] {
                        output.send(Frame::Data { stream: streams[name], data: data.into(), fin }).await?;
                    }
                }
            }
            Frame::Ping { id } => output.send(Frame::Ping { id }).await?,
            _ => {}
        }
    }
    Ok(())
}
