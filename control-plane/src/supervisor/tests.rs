use std::path::Path;

use axum::body::Body;
use axum::http::{Request, StatusCode, header};
use http_body_util::BodyExt;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use tower::ServiceExt;

use super::*;
use crate::bootstrap::{BootstrapConfig, reconcile};
use crate::faulty::FaultyStore;
use crate::pki::Names;
use crate::records::in_memory;
use crate::token::Secrets;
use async_trait::async_trait;
use skiff_store::NodeError;
use skiff_store::pb::etcdserverpb as pb;

const SERVER: (&str, &str) = ("server", "server-secret");
const NODE: (&str, &str) = ("node", "agent-secret");

async fn supervisor(dir: &Path) -> Arc<Supervisor> {
    supervisor_of(dir, None).await
}

async fn supervisor_of(dir: &Path, cluster: Option<Arc<dyn Cluster>>) -> Arc<Supervisor> {
    let layout = Layout::new(dir);
    let pki = Arc::new(Pki::new(layout.tls(), Names::default()));
    let records = in_memory();
    let given = BootstrapConfig {
        passwords: vec![SERVER.1.to_owned()],
        agent: Some(NODE.1.to_owned()),
        ..BootstrapConfig::default()
    };
    let established = reconcile(&records, &pki, &given).await.unwrap();
    pki.ensure_leaves(std::time::SystemTime::now()).unwrap();
    let secrets = Arc::new(SharedSecrets::new(records.clone(), established.key, established.secrets));
    let mut settings = Settings::default();
    settings.set("cluster-domain", "cluster.local");
    settings.set("service-cidr", "10.43.0.0/16");
    Supervisor::new(layout, pki, records, secrets, cluster, settings, "0", true)
}

/// A request with credentials: a password, and headers.
fn request(
    method: &str,
    path: &str,
    user: Option<(&str, &str)>,
    headers: &[(&str, &str)],
    body: Vec<u8>,
) -> Request<Body> {
    let mut request = Request::builder().method(method).uri(path);
    if let Some((user, password)) = user {
        let shown = skiff_token::Credentials::Password(skiff_token::Password {
            user: user.to_owned(),
            password: password.to_owned(),
        });
        request = request.header(header::AUTHORIZATION, shown.authorization());
    }
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    request.body(Body::from(body)).unwrap()
}

/// One of the server's own certificates, as a client presents it.
fn shown(supervisor: &Supervisor, path: &str) -> ClientCertificate {
    let pem = std::fs::read(supervisor.pki.file(path, "crt")).unwrap();
    ClientCertificate(CertificateDer::from_pem_slice(&pem).unwrap())
}

async fn ask(router: &Router, request: Request<Body>) -> (StatusCode, String) {
    let response = router.clone().oneshot(request).await.unwrap();
    let status = response.status();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    (status, String::from_utf8_lossy(&body).into_owned())
}

#[tokio::test]
async fn a_server_takes_the_name_of_its_node_from_its_former_self_but_not_from_an_agent() {
    let dir = tempfile::tempdir().unwrap();
    let supervisor = supervisor(dir.path()).await;
    let joins = async |node, password: &str| {
        node_password::ensure(&supervisor.records, node, password.to_owned()).await.is_ok()
    };
    supervisor.reserve_node_name("s1", "lost".to_owned()).await.unwrap();
    assert!(!joins("s1", "of an agent").await);
    supervisor.reserve_node_name("s1", "new".to_owned()).await.unwrap();
    assert!(joins("s1", "new").await && !joins("s1", "lost").await);

    assert!(joins("a1", "of an agent").await);
    supervisor.reserve_node_name("a1", "new".to_owned()).await.unwrap();
    assert!(joins("a1", "of an agent").await && !joins("a1", "new").await);

    for node in ["s1", "a1"] {
        node_password::release_before(&supervisor.records, node, i64::MAX).await.unwrap();
    }
    assert!(joins("a1", "another").await && !joins("s1", "another").await, "after their Nodes are deleted");
}

#[tokio::test]
async fn every_route_is_for_those_it_is_for() {
    let dir = tempfile::tempdir().unwrap();
    let supervisor = supervisor(dir.path()).await;
    let router = supervisor.router();
    let anybody = ["/ping", "/cacerts", "/readyz", "/livez"];
    let agents = ["/config", "/apiservers", "/readyz", "/client-ca.crt", "/server-ca.crt"];
    let servers = ["/server-bootstrap", "/cert/cacerts", "/tokens", "/encrypt/status"];
    for path in anybody {
        assert_eq!(ask(&router, request("GET", path, None, &[], vec![])).await.0, StatusCode::OK, "{path}");
    }
    for prefix in ["/v1-skiff", "/v1-k3s"] {
        for (path, agent) in agents.iter().map(|p| (p, 200)).chain(servers.iter().map(|p| (p, 403))) {
            let path = format!("{prefix}{path}");
            let status = async |user| ask(&router, request("GET", &path, user, &[], vec![])).await.0.as_u16();
            assert_eq!(status(None).await, 401, "{path}");
            assert_eq!(status(Some(("server", "wrong"))).await, 401, "{path}");
            assert_eq!(status(Some(("server", NODE.1))).await, 401, "{path}");
            assert_eq!(status(Some(NODE)).await, agent, "{path}");
            assert_eq!(status(Some(SERVER)).await, 200, "{path}");
        }
    }
    for path in ["/metrics", "/db/info"] {
        assert_eq!(
            ask(&router, request("GET", path, Some(NODE), &[], vec![])).await.0,
            StatusCode::FORBIDDEN
        );
    }
    let (status, text) = ask(&router, request("GET", "/db/info", Some(SERVER), &[], vec![])).await;
    assert!(status == StatusCode::CONFLICT && text.contains("--datastore-endpoint"), "{text}");
    assert_eq!(
        ask(&router, request("GET", "/api", Some(SERVER), &[], vec![])).await.0,
        StatusCode::NOT_FOUND
    );
    // Agents do not see what would let them guess the other secret.
    let (_, config) = ask(&router, request("GET", "/v1-skiff/config", Some(NODE), &[], vec![])).await;
    assert!(config.contains("cluster.local") && !config.contains("agent-token"), "{config}");
}

#[tokio::test]
async fn a_certificate_gives_the_right_that_stands_in_it() {
    let dir = tempfile::tempdir().unwrap();
    let supervisor = supervisor(dir.path()).await;
    let router = supervisor.router();
    for (certificate, expected) in
        [("client-supervisor", 200), ("client-admin", 200), ("client-scheduler", 403)]
    {
        let mut request = request("GET", "/v1-skiff/server-bootstrap", None, &[], vec![]);
        request.extensions_mut().insert(shown(&supervisor, certificate));
        assert_eq!(ask(&router, request).await.0.as_u16(), expected, "{certificate}");
    }
}

#[tokio::test]
async fn keys_are_changed_where_all_servers_know_them() {
    let dir = tempfile::tempdir().unwrap();
    let supervisor = supervisor(dir.path()).await;
    let router = supervisor.router();
    announce(&supervisor.records, "n1", "n1", 0, "a:1", Role::All).await.unwrap();
    let step = async |stage: &str| {
        let body = format!("{{\"stage\":\"{stage}\"}}").into();
        let json = [("content-type", "application/json")];
        ask(&router, request("PUT", "/v1-k3s/encrypt/config", Some(SERVER), &json, body)).await
    };
    let know = async || {
        let encryption = supervisor.secrets.current().encryption.clone();
        supervisor.record_encryption("n1", &encryption).await.unwrap();
    };
    for (stage, expected) in [("enable", "\"stage\":\"prepare\""), ("enable", "\"enable\":true")] {
        let (status, text) = step(stage).await;
        assert!(status == StatusCode::SERVICE_UNAVAILABLE && text.contains("n1"), "{text}");
        know().await;
        let (status, text) = step(stage).await;
        assert!(status == StatusCode::OK && text.contains(expected), "{text}");
    }
    know().await;
    let (status, text) = step("reencrypt").await;
    assert!(status == StatusCode::CONFLICT && text.contains("no API server"), "{text}");
    let again: EncryptAgain = Box::new(|| Box::pin(async { Err("it fails".to_owned()) }));
    assert!(supervisor.encrypt_again.set(again).is_ok());
    assert_eq!(step("reencrypt").await.0, StatusCode::OK);
    // What failed can be retried.
    while supervisor.secrets.current().encryption.stage != crate::token::encryption::Stage::Rotate {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_nodes_name_is_its_own() {
    let dir = tempfile::tempdir().unwrap();
    let supervisor = supervisor(dir.path()).await;
    let router = supervisor.router();
    let key = rcgen::KeyPair::generate().unwrap();
    let csr = rcgen::CertificateParams::default().serialize_request(&key).unwrap().der().to_vec();
    let sign = async |path: &str, user, headers: &[(&str, &str)]| {
        ask(&router, request("POST", path, user, headers, csr.clone())).await
    };
    let path = "/v1-skiff/client-kubelet.crt";
    let named = [("skiff-node-name", "n1"), ("skiff-node-password", "mine"), ("skiff-node-ip", "10.0.0.1")];
    let (status, pem) = sign(path, Some(NODE), &named).await;
    assert_eq!(status, StatusCode::OK, "{pem}");
    let certificate = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
    // K3s's names of the headers, and the certificate of another kind.
    let k3s = [("k3s-node-name", "n1"), ("k3s-node-password", "mine")];
    assert_eq!(sign("/v1-k3s/serving-kubelet.crt", Some(NODE), &k3s).await.0, StatusCode::OK);
    let other = [("skiff-node-name", "n1"), ("skiff-node-password", "another's")];
    let (status, text) = sign(path, Some(NODE), &other).await;
    assert!(status == StatusCode::FORBIDDEN && text.contains("--node-name"), "{text}");
    assert_eq!(sign(path, None, &named).await.0, StatusCode::UNAUTHORIZED);
    for wrong in [
        vec![("skiff-node-name", "N 1"), ("skiff-node-password", "x")],
        vec![("skiff-node-name", "n2")],
        vec![("skiff-node-password", "x")],
        vec![("skiff-node-name", "n2"), ("skiff-node-password", "x"), ("skiff-node-ip", "here")],
    ] {
        assert_eq!(sign(path, Some(NODE), &wrong).await.0, StatusCode::BAD_REQUEST, "{wrong:?}");
    }
    // By its certificate a node needs its password too, and gets no other name, not even a free one.
    for (name, password, expected) in
        [("n1", "mine", 200), ("n1", "", 403), ("n1", "x", 403), ("n3", "mine", 403)]
    {
        let headers = [("skiff-node-name", name), ("skiff-node-password", password)];
        let mut request = request("POST", path, None, &headers, csr.clone());
        request.extensions_mut().insert(ClientCertificate(certificate.clone()));
        assert_eq!(ask(&router, request).await.0.as_u16(), expected, "{name} {password}");
    }
    // A rejected name is not reserved.
    let service = [("skiff-node-name", "kubernetes.default.svc"), ("skiff-node-password", "x")];
    assert_eq!(sign("/v1-skiff/serving-kubelet.crt", Some(NODE), &service).await.0, StatusCode::FORBIDDEN);
    assert_eq!(node_password::names(&supervisor.records).await.unwrap(), ["n1"]);

    announce(&supervisor.records, "s2", "s2", 0, "10.0.0.9:6443", Role::All).await.unwrap();
    let greedy = [named[0], named[1], ("skiff-node-ip", "10.0.0.1,10.0.0.9,10.43.0.1")];
    let (_, pem) = sign("/v1-skiff/serving-kubelet.crt", Some(NODE), &greedy).await;
    let mut names = crate::pki::CertificateInfo::all(pem.as_bytes()).unwrap().remove(0).names;
    names.sort();
    assert_eq!(names, ["10.0.0.1", "127.0.0.1", "localhost", "n1"]);
}

#[tokio::test]
async fn a_nodes_name_is_free_again_when_the_node_is_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let supervisor = supervisor(dir.path()).await;
    let router = supervisor.router();
    let key = rcgen::KeyPair::generate().unwrap();
    let csr = rcgen::CertificateParams::default().serialize_request(&key).unwrap().der().to_vec();
    let join = async |password: &str| {
        let named = [("skiff-node-name", "n1"), ("skiff-node-password", password)];
        ask(&router, request("POST", "/v1-skiff/client-kubelet.crt", Some(NODE), &named, csr.clone())).await
    };
    let old = CertificateDer::from_pem_slice(join("first").await.1.as_bytes()).unwrap();
    let renewals = async || {
        let mut codes = Vec::new();
        for (path, _) in certificates::ROUTES {
            let named = [("skiff-node-name", "n1"), ("skiff-node-password", "first")];
            let mut request = request("POST", &format!("/v1-skiff{path}"), None, &named, csr.clone());
            request.extensions_mut().insert(ClientCertificate(old.clone()));
            codes.push(ask(&router, request).await.0.as_u16());
        }
        codes.dedup();
        codes
    };
    assert_eq!(renewals().await, [200]);
    let (status, text) = join("second").await;
    assert!(status == StatusCode::FORBIDDEN && text.contains("skiff node delete n1"), "{text}");
    let delete = |user| request("DELETE", "/v1-skiff/nodes/n1", Some(user), &[], vec![]);
    assert_eq!(ask(&router, delete(NODE)).await.0, StatusCode::FORBIDDEN);
    let (_, nodes) = ask(&router, request("GET", "/v1-skiff/nodes", Some(SERVER), &[], vec![])).await;
    assert_eq!(nodes, r#"[{"name":"n1","connected_seconds":null,"addresses":[]}]"#);
    assert_eq!(ask(&router, delete(SERVER)).await.0, StatusCode::NO_CONTENT);
    assert_eq!(ask(&router, delete(SERVER)).await.0, StatusCode::NOT_FOUND);
    assert_eq!(renewals().await, [401], "the certificate of a deleted node");
    assert_eq!(join("second").await.0, StatusCode::OK);
    assert_eq!(renewals().await, [403], "the same when the name is another's");
    assert_eq!(join("first").await.0, StatusCode::FORBIDDEN);
}

#[tokio::test]
async fn tunnels_are_for_nodes_and_connections_to_nodes_for_masters() {
    let dir = tempfile::tempdir().unwrap();
    let supervisor = supervisor(dir.path()).await;
    let router = supervisor.router();
    let key = rcgen::KeyPair::generate().unwrap();
    let csr = rcgen::CertificateParams::default().serialize_request(&key).unwrap().der().to_vec();
    let named = [("skiff-node-name", "n1"), ("skiff-node-password", "mine")];
    let (_, pem) =
        ask(&router, request("POST", "/v1-skiff/client-kubelet.crt", Some(NODE), &named, csr)).await;
    let node = ClientCertificate(CertificateDer::from_pem_slice(pem.as_bytes()).unwrap());
    let admin = shown(&supervisor, "client-admin");
    let status = async |method, path, user, certificate: Option<&ClientCertificate>| {
        let mut request = request(method, path, user, &[], vec![]);
        if let Some(certificate) = certificate {
            request.extensions_mut().insert(certificate.clone());
        }
        ask(&router, request).await.0.as_u16()
    };
    for path in ["/v1-skiff/connect", "/v1-k3s/connect"] {
        assert_eq!(status("GET", path, None, None).await, 401);
        assert_eq!(status("GET", path, Some(NODE), None).await, 403);
        assert_eq!(status("GET", path, None, Some(&admin)).await, 403);
        assert_eq!(
            status("GET", path, None, Some(&node)).await,
            426,
            "it is let in, and speaks no websocket"
        );
    }
    let target = "n1:10250";
    assert_eq!(status("CONNECT", target, None, None).await, 401);
    assert_eq!(status("CONNECT", target, Some(SERVER), None).await, 403, "the certificate counts");
    for other in [node, shown(&supervisor, "client-scheduler")] {
        assert_eq!(status("CONNECT", target, None, Some(&other)).await, 403);
    }
    assert_eq!(
        status("CONNECT", target, None, Some(&admin)).await,
        503,
        "it has joined and is not connected"
    );
    assert_eq!(status("CONNECT", "n2:10250", None, Some(&admin)).await, 404);
    assert_eq!(status("CONNECT", "10.0.0.1:10250", None, Some(&admin)).await, 404);
}

#[tokio::test]
async fn tokens_are_made_listed_used_and_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let supervisor = supervisor(dir.path()).await;
    let router = supervisor.router();
    let json = [("content-type", "application/json")];
    let wanted =
        br#"{"token":"abcdef.0123456789abcdef","ttl_seconds":60,"usages":[],"groups":[],"description":"d"}"#;
    let create = || request("POST", "/v1-skiff/tokens", Some(SERVER), &json, wanted.to_vec());
    let (status, token) = ask(&router, create()).await;
    assert!(
        status == StatusCode::OK && token.starts_with("K10") && token.ends_with("::abcdef.0123456789abcdef"),
        "{token}"
    );
    assert_eq!(ask(&router, create()).await.0, StatusCode::CONFLICT);
    let (_, listed) = ask(&router, request("GET", "/v1-skiff/tokens", Some(SERVER), &[], vec![])).await;
    assert!(listed.contains("abcdef") && !listed.contains("0123456789abcdef"), "{listed}");
    let bearer = [("authorization", "Bearer abcdef.0123456789abcdef")];
    let as_bearer = |path: &str| request("GET", path, None, &bearer, vec![]);
    assert_eq!(ask(&router, as_bearer("/v1-skiff/config")).await.0, StatusCode::OK);
    assert_eq!(ask(&router, as_bearer("/v1-skiff/server-bootstrap")).await.0, StatusCode::FORBIDDEN);
    let delete = || request("DELETE", "/v1-skiff/tokens/abcdef", Some(SERVER), &[], vec![]);
    assert_eq!(ask(&router, delete()).await.0, StatusCode::NO_CONTENT);
    assert_eq!(ask(&router, delete()).await.0, StatusCode::NOT_FOUND);
    assert_eq!(ask(&router, as_bearer("/v1-skiff/config")).await.0, StatusCode::UNAUTHORIZED);
}

#[tokio::test]
async fn the_servers_token_is_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let supervisor = supervisor(dir.path()).await;
    let router = supervisor.router();
    let rotate = |user, body: &str| {
        request(
            "PUT",
            "/v1-k3s/token",
            Some(user),
            &[("content-type", "application/json")],
            body.as_bytes().to_vec(),
        )
    };
    assert_eq!(ask(&router, rotate(NODE, "{}")).await.0, StatusCode::FORBIDDEN);
    assert_eq!(ask(&router, rotate(SERVER, r#"{"newToken":"short"}"#)).await.0, StatusCode::CONFLICT);
    let (status, token) = ask(&router, rotate(SERVER, r#"{"newToken":"a-new-secret"}"#)).await;
    assert!(status == StatusCode::OK && token.ends_with("::server:a-new-secret"), "{token}");
    assert_eq!(std::fs::read_to_string(supervisor.layout.token()).unwrap().trim(), token);
    let bundle = |user| request("GET", "/v1-skiff/server-bootstrap", Some(user), &[], vec![]);
    assert_eq!(ask(&router, bundle(SERVER)).await.0, StatusCode::UNAUTHORIZED);
    assert_eq!(ask(&router, bundle(("server", "a-new-secret"))).await.0, StatusCode::OK);
    let secrets: Secrets = (*supervisor.secrets.current()).clone();
    assert_eq!((secrets.server.as_str(), secrets.agent()), ("a-new-secret", NODE.1));
}

#[tokio::test]
async fn snapshots_are_for_servers_and_told_of_in_lines() {
    let dir = tempfile::tempdir().unwrap();
    let supervisor = supervisor(dir.path()).await;
    let router = supervisor.router();
    let save = |path: &str, user, headers: &[(&str, &str)]| {
        request("POST", path, user, headers, br#"{"operation":"save"}"#.to_vec())
    };
    for path in ["/db/snapshot", "/v1-skiff/db/snapshot", "/v1-k3s/db/snapshot"] {
        assert_eq!(ask(&router, save(path, None, &[])).await.0, StatusCode::UNAUTHORIZED);
        assert_eq!(ask(&router, save(path, Some(NODE), &[])).await.0, StatusCode::FORBIDDEN);
        assert_eq!(ask(&router, save(path, Some(SERVER), &[])).await.0, StatusCode::SERVICE_UNAVAILABLE);
    }
    let manager = crate::snapshots::tests::manager(&FaultyStore::new(), dir.path(), "s1");
    assert!(supervisor.snapshots.set(manager).is_ok());
    let (status, whole) = ask(&router, save("/db/snapshot", Some(SERVER), &[])).await;
    assert!(status == StatusCode::OK && whole.starts_with(r#"{"created":["on-demand-s1-"#), "{whole}");
    let lines = [("accept", wire::LINES)];
    let (_, text) = ask(&router, save("/v1-skiff/db/snapshot", Some(SERVER), &lines)).await;
    let told: Vec<Line> = text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    assert!(matches!(&told[0], Line::Progress(..)), "{text}");
    assert!(matches!(told.last(), Some(Line::Done(done)) if done["created"][0].is_string()), "{text}");
    let wrong = request("POST", "/db/snapshot", Some(SERVER), &lines, br#"{"operation":"delete"}"#.to_vec());
    let (_, text) = ask(&router, wrong).await;
    assert!(text.contains(r#"{"failed":"specify the snapshots"#), "{text}");
}

#[tokio::test]
async fn the_history_is_only_for_servers() {
    let dir = tempfile::tempdir().unwrap();
    let supervisor = supervisor(dir.path()).await;
    assert!(supervisor.history.set(Box::new(|_| tokio::sync::mpsc::channel(1).1)).is_ok());
    for (user, status) in [(None, 401), (Some(NODE), 403), (Some(SERVER), 200)] {
        let read = request("POST", "/v1-skiff/history", user, &[], vec![]);
        assert_eq!(ask(&supervisor.router(), read).await.0.as_u16(), status);
    }
}

/// Adds members, but the response is lost.
#[derive(Default)]
struct Unanswering(parking_lot::Mutex<Vec<pb::Member>>);

#[async_trait]
impl Cluster for Unanswering {
    async fn members(&self, _: bool) -> Result<Vec<pb::Member>, Error> {
        Ok(self.0.lock().clone())
    }

    async fn add(&self, urls: Vec<String>, is_learner: bool) -> Result<(pb::Member, Vec<pb::Member>), Error> {
        let mut members = self.0.lock();
        let id = 7 + members.len() as u64;
        members.push(pb::Member { id, peer_ur_ls: urls, is_learner, ..Default::default() });
        Err(NodeError::LeaderChanged.into())
    }

    async fn remove(&self, _: u64) -> Result<Vec<pb::Member>, Error> {
        Err(NodeError::NotLeader.into())
    }

    async fn update(&self, _: u64, _: Vec<String>) -> Result<Vec<pb::Member>, Error> {
        Err(NodeError::NotLeader.into())
    }

    async fn promote(&self, _: u64) -> Result<Vec<pb::Member>, Error> {
        Err(NodeError::NotLeader.into())
    }

    async fn move_leader(&self, _: u64) -> Result<(), Error> {
        Err(NodeError::NotLeader.into())
    }

    async fn downgrade(&self, _: pb::DowngradeRequest) -> Result<String, Error> {
        Err(NodeError::NotLeader.into())
    }
}

#[tokio::test]
async fn a_server_that_was_added_without_an_answer_goes_on_as_that_member() {
    let dir = tempfile::tempdir().unwrap();
    let supervisor = supervisor_of(dir.path(), Some(Arc::new(Unanswering::default()))).await;
    let router = supervisor.router();
    let join = async |instance: &str, urls: &str| {
        let body = format!(
            r#"{{"node":"n2","instance":"{instance}","peer_urls":["{urls}"],"address":"10.0.0.2:6443"}}"#
        );
        let json = [("content-type", "application/json")];
        ask(&router, request("POST", "/v1-skiff/members", Some(SERVER), &json, body.into_bytes())).await
    };
    let (status, text) = join("first", "https://10.0.0.2:2380").await;
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE, "{text}");
    let (status, text) = join("first", "https://10.0.0.2:2380").await;
    assert!(status == StatusCode::OK && text.contains(r#""name":"first""#), "{text}");
    let member = members::registered(&supervisor).await.unwrap();
    assert!(member.is_empty(), "it has no vote yet: {member:?}");
    // Another server does not become it.
    assert_eq!(join("second", "https://10.0.0.2:2380").await.0, StatusCode::CONFLICT);
}

#[tokio::test]
async fn static_files_are_served_to_anybody_and_nothing_beside_them() {
    let dir = tempfile::tempdir().unwrap();
    let supervisor = supervisor(dir.path()).await;
    let (router, charts) = (supervisor.router(), supervisor.layout.static_dir().join("charts"));
    let get = async |path: &str| ask(&router, request("GET", path, None, &[], Vec::new())).await;
    let (large, outside) = ("chart ".repeat(50_000), supervisor.layout.server().join("outside"));
    std::fs::create_dir_all(&charts).unwrap();
    std::fs::write(charts.join("a b.tgz"), &large).unwrap();
    std::fs::write(&outside, "private").unwrap();
    std::os::unix::fs::symlink("a b.tgz", charts.join("in")).unwrap();
    std::os::unix::fs::symlink(&outside, charts.join("out")).unwrap();
    std::os::unix::fs::symlink("../..", charts.join("up")).unwrap();

    for path in ["/static/charts/a%20b.tgz", "/static/charts/in"] {
        assert!(get(path).await == (StatusCode::OK, large.clone()), "{path}");
    }
    let absolute = outside.display().to_string();
    for path in [
        "",
        "charts",
        "charts/",
        "charts/out",
        "charts/up/outside",
        "../outside",
        "..%2Foutside",
        "%00",
        &absolute,
    ] {
        assert_eq!(get(&format!("/static/{path}")).await.0, StatusCode::NOT_FOUND, "{path}");
    }
}
