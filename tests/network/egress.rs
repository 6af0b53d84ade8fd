//! `--egress-selector-mode`: how a server without an agent reaches webhooks, aggregated APIs, pods and kubelets.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::Router;
use axum::routing::{get, post};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use serde_json::{Value, json};
use skiff_testbed::{Cluster, Namespace, Node, Options, Pod, eventually, expect_eq, items, require};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::shared;

const PORT: u16 = 8443;
const API: &str = "/apis/extra.example.com/v1";

/// An HTTPS server in a pod's network. It listens on IPv4 alone, as many behind a dual-stack Service do.
struct Extension {
    ca_bundle: String,
    last_client: Arc<Mutex<Option<IpAddr>>>,
    _runtime: Runtime,
}

struct TlsListener {
    listener: TcpListener,
    acceptor: TlsAcceptor,
    last_client: Arc<Mutex<Option<IpAddr>>>,
}

impl axum::serve::Listener for TlsListener {
    type Io = TlsStream<TcpStream>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, Self::Addr) {
        loop {
            let (stream, client) = self.listener.accept().await.unwrap();
            if let Ok(stream) = self.acceptor.accept(stream).await {
                *self.last_client.lock() = Some(client.ip());
                return (stream, client);
            }
        }
    }

    fn local_addr(&self) -> std::io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

impl Extension {
    fn start(pod: &Pod, name: String) -> Extension {
        let made = rcgen::generate_simple_self_signed([name]).unwrap();
        let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
        let config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
        let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let config = config.with_single_cert(vec![made.cert.der().clone()], key).unwrap();
        let last_client = Arc::<Mutex<_>>::default();
        let (runtime, listener) = pod.netns().inside(|| {
            let runtime =
                tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
            let listener = runtime.block_on(TcpListener::bind(("0.0.0.0", PORT))).unwrap();
            (runtime, listener)
        });
        let listener =
            TlsListener { listener, acceptor: Arc::new(config).into(), last_client: last_client.clone() };
        runtime.spawn(async { axum::serve(listener, router()).await });
        Extension { ca_bundle: STANDARD.encode(made.cert.pem()), last_client, _runtime: runtime }
    }
}

fn router() -> Router {
    let reply = |body: Value| ([("content-type", "application/json")], body.to_string());
    let review = move |body: String, respond: fn(&Value) -> Value| {
        let mut review: Value = serde_json::from_str(&body).unwrap();
        let request = review["request"].take();
        review["response"] = respond(&request);
        review["response"]["uid"] = request["uid"].clone();
        reply(review)
    };
    let deny = |_: &Value| json!({ "allowed": false, "status": { "message": "the pod says no" } });
    let convert = |request: &Value| {
        let mut objects = items(&request["objects"]).to_vec();
        for object in &mut objects {
            (object["apiVersion"], object["converted"]) = (request["desiredAPIVersion"].clone(), true.into());
        }
        json!({ "result": { "status": "Success" }, "convertedObjects": objects })
    };
    let resources =
        json!({ "kind": "APIResourceList", "groupVersion": "extra.example.com/v1", "resources": [] });
    Router::new()
        .route("/hello", get(async || "hello"))
        .route("/admit", post(async move |body: String| review(body, deny)))
        .route("/convert", post(async move |body: String| review(body, convert)))
        .route(API, get(async move || reply(resources)))
        .route(
            &format!("{API}/things"),
            get(async move || reply(json!({ "kind": "ThingList", "items": [] }))),
        )
}

/// Makes the extension an admission webhook, a conversion webhook and an aggregated API.
fn register(ns: &Namespace<'_>, extension: &Extension) {
    let spec = format!(
        "spec: {{selector: {{pod: extension}}, ports: [{{port: 443, targetPort: {PORT}}}],
            ipFamilyPolicy: RequireDualStack, publishNotReadyAddresses: true}}"
    );
    ns.create_object("Service", "extension", &spec);
    let service = json!({ "namespace": ns.name, "name": "extension", "port": 443 });
    let client = |path: &str| {
        let mut service = service.clone();
        service["path"] = path.into();
        json!({ "service": service, "caBundle": extension.ca_bundle })
    };
    let webhook = json!({
        "name": "deny.example.com", "clientConfig": client("/admit"), "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
        "rules": [{ "apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["secrets"] }],
    });
    ns.api.create(
        "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations",
        &json!({ "metadata": { "name": "deny" }, "webhooks": [webhook] }),
    );
    let spec = json!({
        "group": "extra.example.com", "version": "v1", "service": service, "caBundle": extension.ca_bundle,
        "groupPriorityMinimum": 100, "versionPriority": 100,
    });
    let object = json!({ "metadata": { "name": "v1.extra.example.com" }, "spec": spec });
    ns.api.create("/apis/apiregistration.k8s.io/v1/apiservices", &object);
    let schema =
        json!({ "openAPIV3Schema": { "type": "object", "x-kubernetes-preserve-unknown-fields": true } });
    let version =
        |name: &str| json!({ "name": name, "served": true, "storage": name == "v1", "schema": schema });
    let conversion = json!({ "clientConfig": client("/convert"), "conversionReviewVersions": ["v1"] });
    let spec = json!({
        "group": "example.com", "scope": "Cluster", "names": { "plural": "boats", "kind": "Boat" },
        "versions": [version("v1"), version("v2")], "conversion": { "strategy": "Webhook", "webhook": conversion },
    });
    let object = json!({ "metadata": { "name": "boats.example.com" }, "spec": spec });
    ns.api.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &object);
    eventually("boats are served", || ns.api.get("/apis/example.com/v1/boats"));
    let boat = json!({ "apiVersion": "example.com/v1", "kind": "Boat", "metadata": { "name": "a" } });
    ns.api.create("/apis/example.com/v1/boats", &boat);
}

fn pod_proxy(ns: &Namespace<'_>) -> Result<String, String> {
    ns.api.raw(&ns.path(&format!("pods/https:extension:{PORT}/proxy/hello")))
}

/// Waits until the server reaches the extension in all its roles.
fn assert_reached(ns: &Namespace<'_>) {
    eventually("the pod proxy answers", || expect_eq(pod_proxy(ns)?, "hello"));
    let service_proxy = || ns.api.raw(&ns.path("services/https:extension:443/proxy/hello"));
    eventually("the service proxy answers", service_proxy);
    for _ in 0..8 {
        assert_eq!(service_proxy().as_deref(), Ok("hello"), "it never takes the IPv6 endpoint");
    }
    eventually("the aggregated API answers", || {
        expect_eq(&ns.api.get(&format!("{API}/things"))?["kind"], &json!("ThingList"))
    });
    eventually("the conversion webhook answers", || {
        expect_eq(&ns.api.get("/apis/example.com/v2/boats/a")?["converted"], &json!(true))
    });
    eventually("the admission webhook answers", || {
        let denied = ns.kubectl().run("create secret generic s --dry-run=server");
        require(denied.stderr.contains("the pod says no"), denied.stdout + &denied.stderr)
    });
}

fn restart_server(cluster: &Cluster, mode: &str) {
    cluster.server().end("TERM");
    cluster.server().start_with(&[&format!("--egress-selector-mode={mode}")]);
    eventually("the server is ready", || cluster.api.raw("/readyz"));
}

fn pod_cidr(cluster: &Cluster, node: &Node) -> ipnet::IpNet {
    skiff_testbed::text(&cluster.api.get(&node.path()).unwrap()["spec"]["podCIDR"]).parse().unwrap()
}

#[test]
fn a_server_without_an_agent_reaches_pods_as_the_mode_says() {
    let cluster = shared::start(Options { agentless_servers: true, ..shared::three_hosts(&[]) });
    let (server, [home, other]) = (&cluster.server().host, &cluster.agents[..]) else { unreachable!() };
    let (home_cidr, other_cidr) = (pod_cidr(&cluster, home), pod_cidr(&cluster, other));
    server.script("ip route add unreachable 10.42.0.0/16; ip route add unreachable fd42::/56");
    let ns = cluster.namespace("egress");
    let pod =
        ns.run_pod("extension", &format!("{{nodeName: {}, containers: [{{serve: echo up}}]}}", home.name()));
    let extension = Extension::start(&pod, format!("extension.{}.svc", ns.name));
    let client = || extension.last_client.lock().expect("it was reached");
    register(&ns, &extension);

    assert_reached(&ns);
    assert!(home_cidr.contains(&client()), "{}", client());
    ns.wait_log("extension", "main", "up");

    restart_server(&cluster, "pod");
    assert_reached(&ns);

    // The tunnels are up, and would still lead to the pod.
    restart_server(&cluster, "disabled");
    let refused = pod_proxy(&ns).unwrap_err();
    assert!(refused.contains(&format!("dial tcp {}:{PORT}", pod.ip())), "{refused}");
    let route = format!("{home_cidr} via {}", home.host.address());
    server.script(&format!("ip route add {route}"));
    assert_reached(&ns);
    assert_eq!(client(), server.ips()[0]);
    ns.wait_log("extension", "main", "up");
    server.script(&format!("ip route del {route}; ip route add unreachable {}", home.host.address()));
    let refused = ns.log("extension", "main").unwrap_err();
    assert!(refused.contains(&format!("dial tcp {}:10250", home.host.address())), "{refused}");
    server.script(&format!("ip route del unreachable {}", home.host.address()));

    // Its pods and the overlay outlive the agent.
    home.end("TERM");
    other.end("TERM");
    restart_server(&cluster, "cluster");
    other.start();
    assert_reached(&ns);
    assert!(other_cidr.contains(&client()), "{}", client());
}
