//! A server under test, with stand-ins for the API server and the kubelet.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa, KeyPair};
use rustls::crypto::ring::default_provider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use serde_json::{Value, json};
use skiff_cri::Cri;
use skiff_kube::core::Pod;
use skiff_kube::{ByteStream, Client, Error, Object, Task};
use skiff_kubelet_server::{Host, Options, Transport, serve_with_local_path};
use skiff_stats::Provider;
use skiff_test_support::wait::Poll;
use tokio::net::{TcpListener, TcpStream};

use crate::runtime;

pub(crate) async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), future).await.expect("timed out")
}

pub(crate) async fn until<T>(what: &str, mut attempt: impl FnMut() -> Result<T, String>) -> T {
    Poll::new(Duration::from_secs(60), Duration::from_millis(10)).until_async(what, async || attempt()).await
}

pub(crate) struct Ca(CertifiedIssuer<'static, KeyPair>);

impl Ca {
    pub(crate) fn new() -> Ca {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Ca(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    pub(crate) fn der(&self) -> CertificateDer<'static> {
        self.0.der().clone()
    }

    /// For a user in the group `operators`.
    pub(crate) fn issue(&self, name: &str, edit: fn(&mut CertificateParams)) -> CertifiedKey {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, "operators");
        params.distinguished_name.push(DnType::CommonName, name);
        edit(&mut params);
        let key = KeyPair::generate().unwrap();
        let chain = vec![params.signed_by(&key, &self.0).unwrap().der().clone()];
        CertifiedKey::from_der(chain, PrivateKeyDer::Pkcs8(key.serialize_der().into()), &default_provider())
            .unwrap()
    }
}

/// The token `token-U` is the user `U`. `admin` may do everything, and the user `VERB:SUBRESOURCE` just that.
#[derive(Default)]
pub(crate) struct ApiServer {
    pub(crate) specs: Mutex<Vec<Value>>,
    pub(crate) down: Mutex<bool>,
}

#[async_trait::async_trait]
impl Client for ApiServer {
    async fn send(&self, request: skiff_kube::Request) -> Result<Bytes, Error> {
        if *self.down.lock() {
            return Err(Error::Transport("connection refused".into()));
        }
        let mut review: Value = serde_json::from_slice(&request.body)?;
        let spec = review["spec"].clone();
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        review["status"] = match request.path.as_str() {
            "/apis/authentication.k8s.io/v1/tokenreviews" => {
                match text(&spec["token"]).strip_prefix("token-") {
                    Some(user) => {
                        json!({"authenticated": true, "user": {"username": user, "uid": "7", "extra": {"k": ["v"]}}})
                    }
                    None => json!({"authenticated": false, "user": {"username": "admin"}}),
                }
            }
            "/apis/authorization.k8s.io/v1/subjectaccessreviews" => {
                let asked = &spec["resourceAttributes"];
                let holder = format!("{}:{}", text(&asked["verb"]), text(&asked["subresource"]));
                json!({"allowed": spec["user"] == "admin" || spec["user"] == holder})
            }
            path => panic!("unexpected request to {path}"),
        };
        self.specs.lock().push(spec);
        Ok(review.to_string().into())
    }

    async fn watch(&self, path: String) -> Result<ByteStream, Error> {
        panic!("unexpected watch of {path}")
    }
}

#[derive(Default)]
pub(crate) struct Kubelet {
    pub(crate) pods: Mutex<Vec<Arc<Pod>>>,
    pub(crate) fault: Mutex<Option<String>>,
    pub(crate) checkpoints: Mutex<Option<PathBuf>>,
    pub(crate) stats: Mutex<Option<Arc<Provider>>>,
}

impl Host for Kubelet {
    fn checkpoints_dir(&self) -> Option<PathBuf> {
        self.checkpoints.lock().clone()
    }

    fn pods(&self) -> Vec<Arc<Pod>> {
        self.pods.lock().clone()
    }

    fn pod(&self, namespace: &str, name: &str) -> Option<Arc<Pod>> {
        self.pods().into_iter().find(|pod| pod.namespace() == namespace && pod.name() == name)
    }

    fn health(&self) -> Result<(), String> {
        self.fault.lock().clone().map_or(Ok(()), Err)
    }

    fn configz(&self) -> Value {
        json!({"kubeletconfig": {"maxPods": 110}})
    }

    fn metrics(&self) -> String {
        "kubelet_running_pods 2\n".into()
    }

    fn probe_metrics(&self) -> String {
        "prober_probe_total 5\n".into()
    }

    fn stats(&self) -> Option<Arc<Provider>> {
        self.stats.lock().clone()
    }
}

/// A pod in `default` whose container `app` has these states.
pub(crate) fn pod(name: &str, state: Value, last_state: Value) -> Arc<Pod> {
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "namespace": "default", "uid": format!("uid-{name}")},
        "spec": {
            "containers": [{"name": "app", "image": "nginx", "tty": true, "resources": {"limits": {"cpu": "500m"}}}],
            "ephemeralContainers": [{"name": "debugger"}],
            "volumes": [{"name": "disk", "emptyDir": {}}, {"name": "ram", "emptyDir": {"medium": "Memory"}}],
        },
        "status": {"containerStatuses": [{
            "name": "app", "image": "nginx", "imageID": "", "ready": true, "restartCount": 0,
            "containerID": format!("containerd://app-{name}"), "state": state, "lastState": last_state,
        }]},
    });
    Arc::new(Pod::decode(pod.to_string().as_bytes()).unwrap())
}

/// Runs the pods `web` and `db`.
pub(crate) struct Node {
    pub(crate) address: SocketAddr,
    pub(crate) ca: Ca,
    pub(crate) client_ca: Arc<Mutex<Vec<CertificateDer<'static>>>>,
    pub(crate) api: Arc<ApiServer>,
    pub(crate) kubelet: Arc<Kubelet>,
    pub(crate) cri: Cri,
    pub(crate) runtime: Arc<Mutex<runtime::State>>,
    pub(crate) runtime_task: Option<Task>,
    pub(crate) server_task: Option<Task>,
    dir: tempfile::TempDir,
}

pub(crate) struct Connection(SendRequest<Empty<Bytes>>);

impl Node {
    pub(crate) async fn start() -> Node {
        let (dir, ca) = (tempfile::tempdir().unwrap(), Ca::new());
        let pods = vec!["web", "db"];
        let (api, kubelet) = (Arc::<ApiServer>::default(), Arc::<Kubelet>::default());
        *kubelet.pods.lock() = pods.iter().map(|name| pod(name, json!({"running": {}}), json!({}))).collect();
        let runtime = Arc::new(Mutex::new(runtime::State {
            pods,
            dir: dir.path().display().to_string(),
            ..Default::default()
        }));
        let socket = dir.path().join("cri.sock");
        let (cri, client_ca) = (Cri::new(&socket, None), Arc::new(Mutex::new(vec![ca.der()])));
        let current_ca = client_ca.clone();
        let options = Options {
            node_name: "node-1".into(),
            client: api.clone(),
            cri: cri.clone(),
            certificate: Arc::new(SingleCertAndKey::from(ca.issue("node-1", |_| {}))),
            client_ca: Arc::new(move || current_ca.lock().clone()),
            node_logs_dir: dir.path().join("log"),
        };
        let volumes = skiff_local_path::Volumes::new(dir.path().join("local-path"));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        Node {
            address: listener.local_addr().unwrap(),
            server_task: Some(Task::spawn(serve_with_local_path(
                listener,
                options,
                Transport::default(),
                kubelet.clone(),
                volumes,
            ))),
            runtime_task: Some(runtime::start(&socket, runtime.clone())),
            ca,
            client_ca,
            api,
            kubelet,
            cri,
            runtime,
            dir,
        }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        std::fs::write(self.path(name), content).unwrap();
    }

    pub(crate) async fn connect(&self, identity: Option<CertifiedKey>) -> Connection {
        let mut roots = rustls::RootCertStore::empty();
        roots.add(self.ca.der()).unwrap();
        let config = rustls::ClientConfig::builder_with_provider(Arc::new(default_provider()));
        let config = config.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
        let config = match identity {
            Some(identity) => config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))),
            None => config.with_no_client_auth(),
        };
        let socket = TcpStream::connect(self.address).await.unwrap();
        let stream = within(
            tokio_rustls::TlsConnector::from(Arc::new(config)).connect(self.address.ip().into(), socket),
        )
        .await;
        let (sender, driver) = http1::handshake(TokioIo::new(stream.unwrap())).await.unwrap();
        tokio::spawn(driver.with_upgrades());
        Connection(sender)
    }

    /// As `admin`. `line` is a method and a path.
    pub(crate) async fn send(&self, line: &str, headers: &[(&str, &str)]) -> Response<Incoming> {
        let headers = [headers, &[("authorization", "Bearer token-admin")]].concat();
        self.connect(None).await.send(line, &headers).await.unwrap()
    }

    pub(crate) async fn get(&self, path: &str) -> (u16, String) {
        text(self.send(&format!("GET {path}"), &[]).await).await
    }

    pub(crate) async fn json(&self, path: &str) -> Value {
        let (status, text) = self.get(path).await;
        assert_eq!(status, 200, "{text}");
        serde_json::from_str(&text).unwrap()
    }
}

impl Connection {
    pub(crate) async fn send(
        &mut self,
        line: &str,
        headers: &[(&str, &str)],
    ) -> hyper::Result<Response<Incoming>> {
        let (method, path) = line.split_once(' ').unwrap();
        let request = Request::builder().method(method).uri(path).header("host", "node-1");
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        within(self.0.ready()).await?;
        within(self.0.send_request(request.body(Empty::new()).unwrap())).await
    }
}

pub(crate) async fn text(response: Response<Incoming>) -> (u16, String) {
    let status = response.status().as_u16();
    let body = within(response.into_body().collect()).await.unwrap().to_bytes();
    (status, String::from_utf8(body.into()).unwrap())
}
