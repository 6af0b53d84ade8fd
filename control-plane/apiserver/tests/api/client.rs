//! A server, and a client that says what it wants in one line.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use bytes::{Bytes, BytesMut};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use skiff_apiserver::audit::Audit;
use skiff_apiserver::auth::{Certified, ServiceKeys};
use skiff_apiserver::storage::Keys;
use skiff_apiserver::{ApiServer, Client, Config, FrontProxy, Options, Ranges, SEATS};
use skiff_store::Store;
use skiff_store::clock::SystemClock;
use skiff_store::engine::mem::MemEngine;
use skiff_store::local::{LocalConfig, LocalStore};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// Says whose certificate the port has verified: `admin`, `kube-scheduler`, ...
const SHOWN: &str = "x-test-certificate";

/// A server with everything that a cluster has from its beginning.
pub(crate) struct Server {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) api: Arc<ApiServer>,
    address: SocketAddr,
    pub(crate) stop: watch::Sender<bool>,
}

/// An answer.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) code: u16,
    pub(crate) headers: hyper::HeaderMap,
    pub(crate) body: Value,
}

impl Reply {
    /// For a wait: the answer if it has this code, or else an error that shows it.
    pub(crate) fn with_code(self, code: u16) -> Result<Reply, String> {
        if self.code == code {
            Ok(self)
        } else {
            Err(format!("expected {code}, found {}: {}", self.code, self.body))
        }
    }

    /// The body of a request that must have succeeded.
    #[track_caller]
    pub(crate) fn good(self) -> Value {
        assert!((200..300).contains(&self.code), "{}: {}", self.code, self.body);
        self.body
    }

    /// Code, reason and message of one that must have failed.
    #[track_caller]
    pub(crate) fn bad(&self) -> (u16, &str, &str) {
        assert!(self.code >= 400 && self.body["kind"] == "Status", "{}: {}", self.code, self.body);
        assert_eq!(self.body["code"], self.code);
        (self.code, self.body["reason"].as_str().unwrap(), self.body["message"].as_str().unwrap())
    }
}

impl Server {
    pub(crate) async fn start() -> Server {
        Server::with(None, SEATS).await
    }

    pub(crate) async fn with_audit(audit: Option<Audit>) -> Server {
        Server::with(audit, SEATS).await
    }

    /// One that works on so many requests at a time.
    pub(crate) async fn with_seats(seats: usize) -> Server {
        Server::with(None, seats).await
    }

    pub(crate) async fn with_config(config: Config) -> Server {
        Server::build(None, SEATS, config).await
    }

    async fn with(audit: Option<Audit>, seats: usize) -> Server {
        Server::build(audit, seats, Config::default()).await
    }

    async fn build(audit: Option<Audit>, seats: usize, config: Config) -> Server {
        let clock = Arc::new(SystemClock::default());
        let engine = Arc::new(MemEngine::new());
        let store: Arc<dyn Store> = LocalStore::open(engine, LocalConfig::default(), clock).unwrap();
        Server::on(store, "192.0.2.1:6443", audit, seats, config).await
    }

    /// Another server of the same cluster, which advertises `address`.
    pub(crate) async fn peer(&self, address: &str, config: Config) -> Server {
        Server::on(self.store.clone(), address, None, SEATS, config).await
    }

    pub(crate) async fn on(
        store: Arc<dyn Store>,
        reached: &str,
        audit: Option<Audit>,
        seats: usize,
        config: Config,
    ) -> Server {
        let key = rcgen::KeyPair::generate().unwrap();
        let proxy = rcgen::generate_simple_self_signed(vec!["proxy".to_owned()]).unwrap();
        let (stop, stopping) = watch::channel(false);
        let options = Options {
            store: store.clone(),
            keys: ServiceKeys { signing: key.serialize_pem(), checking: vec![key.public_key_pem()] },
            encryption: Keys::default(),
            audit,
            authorities: "the authorities".to_owned(),
            issuer: "https://kubernetes.default.svc".to_owned(),
            proxy: Some(FrontProxy {
                certificate: proxy.cert.pem(),
                key: proxy.signing_key.serialize_pem(),
                name: "system:auth-proxy".to_owned(),
                authorities: proxy.cert.pem(),
                clients: "the authorities of clients".to_owned(),
            }),
            address: "127.0.0.1:6443".to_owned(),
            reached: Some(reached.parse().unwrap()),
            ranges: Some(Ranges { network: "10.43.0.0/28".parse().unwrap(), ports: 30_000..=30_003 }),
            seats,
            version: "0".to_owned(),
            stop: stopping,
        };
        let server = ApiServer::with_config(options, config).unwrap();
        server.prepare().await;
        let show = from_fn(async |mut request: Request, next: Next| {
            if let Some(shown) = request.headers().get(SHOWN) {
                let name = format!("system:{}", shown.to_str().unwrap());
                let groups =
                    if name == "system:admin" { vec!["system:masters".to_owned()] } else { Vec::new() };
                request.extensions_mut().insert(Certified { name, groups });
            }
            next.run(request).await
        });
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let router = server.router().layer(show);
        tokio::spawn(async move { axum::serve(listener, router).await });
        Server { store, api: server, address, stop }
    }

    /// Does from now on what a server does by itself.
    pub(crate) fn run(&self) {
        let api = self.api.clone();
        tokio::spawn(async move { api.run().await });
    }

    /// What a program in the server's process has of it.
    pub(crate) fn client(&self) -> Client {
        Client::new(self.api.clone(), "system:kube-controller-manager", "test")
    }

    pub(crate) async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.address).await.unwrap()
    }

    /// Sends a request; headers as in `accept: text/html`.
    pub(crate) async fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[&str],
        body: Bytes,
    ) -> hyper::Response<Incoming> {
        let (mut sender, connection) = http1::handshake(TokioIo::new(self.connect().await)).await.unwrap();
        tokio::spawn(connection);
        let mut request = hyper::Request::builder().method(method).uri(path).header("host", "test");
        for header in headers {
            let (name, value) = header.split_once(": ").unwrap();
            // Names need not be ASCII.
            request = request.header(name, value.as_bytes());
        }
        sender.send_request(request.body(Full::new(body)).unwrap()).await.unwrap()
    }

    /// Sends the head of a request, and nothing more for as long as the connection is kept.
    pub(crate) async fn begin(&self, method: &str, path: &str, headers: &[&str]) -> TcpStream {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        let head = format!("{method} {path} HTTP/1.1\r\nhost: test\r\n{}\r\n\r\n", headers.join("\r\n"));
        stream.write_all(head.as_bytes()).await.unwrap();
        stream
    }

    pub(crate) async fn call(&self, method: &str, path: &str, headers: &[&str], body: Bytes) -> Reply {
        let response = self.send(method, path, headers, body).await;
        let (parts, body) = response.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        let value = serde_json::from_slice(&body);
        let body = value.unwrap_or_else(|_| String::from_utf8_lossy(&body).into_owned().into());
        Reply { code: parts.status.as_u16(), headers: parts.headers, body }
    }

    /// As an administrator.
    pub(crate) async fn get(&self, path: &str) -> Reply {
        self.call("GET", path, &["x-test-certificate: admin"], Bytes::new()).await
    }

    pub(crate) async fn post(&self, path: &str, body: Value) -> Reply {
        self.call("POST", path, &["x-test-certificate: admin"], body.to_string().into()).await
    }

    pub(crate) async fn put(&self, path: &str, body: &Value) -> Reply {
        self.call("PUT", path, &["x-test-certificate: admin"], body.to_string().into()).await
    }

    pub(crate) async fn delete(&self, path: &str, options: Value) -> Reply {
        self.call("DELETE", path, &["x-test-certificate: admin"], options.to_string().into()).await
    }

    /// A patch of a kind: `merge-patch+json`, ...
    pub(crate) async fn patch(&self, path: &str, kind: &str, body: &str) -> Reply {
        let content = format!("content-type: application/{kind}");
        self.call("PATCH", path, &["x-test-certificate: admin", &content], body.to_owned().into()).await
    }

    /// Makes a config map in the namespace `default`.
    pub(crate) async fn config_map(&self, name: &str, labels: Value) -> Value {
        let object = json!({ "metadata": { "name": name, "labels": labels } });
        self.post("/api/v1/namespaces/default/configmaps", object).await.good()
    }

    /// Begins to watch.
    pub(crate) async fn watch(&self, path: &str) -> Events {
        let response = self.send("GET", path, &["x-test-certificate: admin"], Bytes::new()).await;
        assert_eq!(response.status(), 200, "{path}");
        Events { body: response.into_body(), read: BytesMut::new() }
    }
}

/// The events of a watch.
pub(crate) struct Events {
    body: Incoming,
    read: BytesMut,
}

impl Events {
    /// The next one; `None` where the watch is over.
    pub(crate) async fn next(&mut self) -> Option<Value> {
        loop {
            if let Some(end) = self.read.iter().position(|byte| *byte == b'\n') {
                let line = self.read.split_to(end + 1);
                return Some(serde_json::from_slice(&line).unwrap());
            }
            let frame = self.body.frame().await?.unwrap();
            self.read.extend_from_slice(frame.data_ref().unwrap());
        }
    }

    /// Type and name of the next one.
    pub(crate) async fn told(&mut self) -> (String, String) {
        let event = self.next().await.unwrap();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        (text(&event["type"]), text(&event["object"]["metadata"]["name"]))
    }
}

/// The text of a field, which must be there.
#[track_caller]
pub(crate) fn text<'a>(value: &'a Value, path: &str) -> &'a str {
    value.pointer(path).and_then(Value::as_str).unwrap_or_else(|| panic!("no {path} in {value}"))
}
