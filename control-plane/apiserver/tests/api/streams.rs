//! Logs, exec, attach and port-forward, up to a stand-in kubelet.

use std::process::Stdio;

use axum::Extension;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::IntoResponse;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use futures::StreamExt;
use http_body_util::BodyExt;
use serde_json::{Value, json};
use skiff_apiserver::audit::Audit;
use skiff_apiserver::auth::Certified;
use skiff_test_support::wait::{ensure, expect_contains};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::{self, Message};

use crate::audits::Kept;
use crate::client::{Server, text};
use crate::node::{ADMIN, LONG, Node, PODS, eventually, pod};
use crate::webhooks;

const V5: &str = "v5.channel.k8s.io";
const EXEC: &str = "p/exec?command=cat&stdin=true&stdout=true&stderr=true";

/// A WebSocket to something below the pods, or the status and message of the refusal.
async fn websocket(
    server: &Server,
    path: &str,
    protocols: &str,
) -> Result<WebSocketStream<TcpStream>, (u16, String)> {
    let path = if path.starts_with('/') { path.to_owned() } else { format!("{PODS}/{path}") };
    let mut request = format!("ws://test{path}").into_client_request().unwrap();
    request.headers_mut().insert("sec-websocket-protocol", protocols.parse().unwrap());
    if !protocols.contains("base64url.bearer.") {
        request.headers_mut().insert("x-test-certificate", "admin".parse().unwrap());
    }
    match tokio_tungstenite::client_async(request, server.connect().await).await {
        Ok((socket, _)) => Ok(socket),
        Err(tungstenite::Error::Http(response)) => {
            let status: Value = serde_json::from_slice(response.body().as_deref().unwrap()).unwrap();
            Err((response.status().as_u16(), text(&status, "/message").to_owned()))
        }
        Err(error) => panic!("{error}"),
    }
}

/// Starts kubectl as an administrator. It must keep to the transport that it is told: its fallback is refused.
async fn kubectl(server: &Server, home: &tempfile::TempDir, websockets: bool, arguments: &[&str]) -> Child {
    let only = from_fn(move |request: Request, next: Next| async move {
        match request.headers().get("upgrade") {
            Some(protocol) if (protocol == "websocket") != websockets => {
                hyper::StatusCode::IM_A_TEAPOT.into_response()
            }
            _ => next.run(request).await,
        }
    });
    let admin = Certified { name: "admin".to_owned(), groups: vec!["system:masters".to_owned()] };
    let router = server.api.router().layer(Extension(admin)).layer(only);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("--server=http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, router).await });
    let mut command = Command::new(skiff_test_support::tools::kubectl());
    command.arg(url).args(arguments).env_clear().env("HOME", home.path()).kill_on_drop(true);
    for name in ["KUBECTL_REMOTE_COMMAND_WEBSOCKETS", "KUBECTL_PORT_FORWARD_WEBSOCKETS"] {
        command.env(name, websockets.to_string());
    }
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

#[tokio::test]
async fn kubectl_execs_over_websocket_and_spdy() {
    let (server, home) = (Server::start().await, tempfile::tempdir().unwrap());
    let node = Node::join(&server).await;
    let input: Vec<u8> = (0..4_000_000_u32).map(|number| (number % 251) as u8).collect();
    for websockets in [true, false] {
        let mut child =
            kubectl(&server, &home, websockets, &["exec", "-i", "p", "--", "sh", "a b&c=é"]).await;
        let (mut stdin, sent) = (child.stdin.take().unwrap(), input.clone());
        tokio::spawn(async move { stdin.write_all(&sent).await });
        let output = timeout(LONG, child.wait_with_output()).await.unwrap().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(7), "{errors}");
        assert!(output.stdout == input && errors.contains("the end\n"), "{errors}");
        let query = "command=sh&command=a%20b%26c%3D%C3%A9&error=1&input=1&output=1";
        assert_eq!(node.last_request(), format!("POST /exec/default/p/c?{query}"));
    }
}

#[tokio::test]
async fn kubectl_forwards_ports_over_websocket_and_spdy() {
    let (server, home) = (Server::start().await, tempfile::tempdir().unwrap());
    let node = Node::join(&server).await;
    for websockets in [true, false] {
        let arguments = ["port-forward", "--address=127.0.0.1", "p", ":80"];
        let mut child = kubectl(&server, &home, websockets, &arguments).await;
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let Some(line) = timeout(LONG, lines.next_line()).await.unwrap().unwrap() else {
            panic!("{:?}", child.wait_with_output().await)
        };
        let mut local = TcpStream::connect(line.split(' ').nth(2).unwrap()).await.unwrap();
        local.write_all(b"echo").await.unwrap();
        let mut echoed = [0; 4];
        timeout(LONG, local.read_exact(&mut echoed)).await.unwrap().unwrap();
        assert_eq!((&echoed, node.last_request().as_str()), (b"echo", "POST /portForward/default/p"));
    }
}

#[tokio::test]
async fn logs_come_from_the_kubelet_over_http_and_websocket() {
    let server = Server::start().await;
    let node = Node::join(&server).await;
    let log = server
        .get(&format!("{PODS}/p/log?tailLines=0&timestamps&sinceTime=2020-01-01T01:00:00%2B01:00&x=y"))
        .await;
    assert_eq!(log.headers["content-type"], "text/plain");
    assert_eq!(log.good(), "a line\n");
    let query = "timestamps=true&tailLines=0&sinceTime=2020%2D01%2D01T00%3A00%3A00Z";
    assert_eq!(node.last_request(), format!("GET /containerLogs/default/p/c?{query}"));
    for (protocol, line) in [
        ("binary.k8s.io", Message::binary("a line\n")),
        ("base64.binary.k8s.io", Message::text("YSBsaW5lCg==")),
    ] {
        let mut socket = websocket(&server, "p/log", protocol).await.unwrap();
        assert!(socket.next().await.unwrap().unwrap().is_empty());
        assert_eq!(socket.next().await.unwrap().unwrap(), line);
        assert!(socket.next().await.unwrap().unwrap().is_close());
    }
    assert_eq!(websocket(&server, "p/log", "other.k8s.io").await.unwrap_err().0, 400);

    assert_eq!(server.get(&format!("{PODS}/p/log?tailLines=401")).await.code, 401);

    *node.ca.lock() = rcgen::generate_simple_self_signed(["n1".to_owned()]).unwrap().cert.pem();
    let refused = server.get(&format!("{PODS}/p/log")).await;
    assert!(refused.bad().2.contains("invalid peer certificate"), "{}", refused.body);
    assert_eq!(
        server.get(&format!("{PODS}/p/log?insecureSkipTLSVerifyBackend=true")).await.good(),
        "a line\n"
    );
}

#[tokio::test]
async fn bad_requests_get_upstreams_messages() {
    let server = Server::start().await;
    Node::join(&server).await;
    server.post("/api/v1/nodes", json!({ "metadata": { "name": "away" } })).await.good();
    pod(&server, "two", "n1", &["a", "b"]).await;
    pod(&server, "unbound", "", &["c"]).await;
    pod(&server, "far", "away", &["c"]).await;
    for (path, code, message) in [
        ("none/log", 404, "pods \"none\" not found"),
        ("two/log", 400, "a container name must be specified for pod two, choose one of: [a b]"),
        ("p/attach?container=x", 400, "container x is not valid for pod p"),
        ("unbound/exec", 400, "pod unbound does not have a host assigned"),
        ("p/exec?command=ls", 400, "Upgrade request required"),
        ("p/portforward?ports=70000", 400, "ports: \"70000\" is not a port"),
        ("p/log?previous=true", 400, "no previous container"),
        (
            "p/log?limitBytes=0",
            422,
            "PodLogOptions \"p\" is invalid: limitBytes: Invalid value: 0: must be greater than 0",
        ),
        (
            "far/log",
            503,
            "error trying to reach the kubelet of node \"away\": the node away is not connected",
        ),
        ("p/log/more", 404, "the server could not find the requested resource"),
    ] {
        let reply = server.get(&format!("{PODS}/{path}")).await;
        assert_eq!((reply.bad().0, reply.bad().2), (code, message), "{path}");
    }
    assert_eq!(server.get(&format!("{PODS}/unbound/log")).await.code, 204);
    assert_eq!(server.post(&format!("{PODS}/p/log"), json!({})).await.code, 405);
    let gone = websocket(&server, "p/exec?command=gone&stdout=1", V5).await.unwrap_err();
    assert_eq!(gone, (404, "container not found (\"c\")".to_owned()));
    let listed = server.get("/api/v1").await.good();
    let exec = listed["resources"]
        .as_array()
        .unwrap()
        .iter()
        .find(|resource| resource["name"] == "pods/exec")
        .unwrap();
    assert_eq!((&exec["kind"], &exec["verbs"]), (&json!("PodExecOptions"), &json!(["create", "get"])));
}

#[tokio::test]
async fn a_websocket_needs_the_create_verb_too() {
    let server = Server::start().await;
    let node = Node::join(&server).await;
    let rbac = "/apis/rbac.authorization.k8s.io/v1/namespaces/default";
    let role = |verbs: Value| {
        let rule = json!({ "apiGroups": [""], "resources": ["pods/log", "pods/exec", "pods/attach", "pods/portforward"], "verbs": verbs });
        json!({ "metadata": { "name": "r" }, "rules": [rule] })
    };
    server.post(&format!("{rbac}/roles"), role(json!(["get"]))).await.good();
    let mut binding = json!({
        "metadata": { "name": "r" },
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "r" },
        "subjects": [{ "kind": "ServiceAccount", "name": "default", "namespace": "default" }],
    });
    server.post(&format!("{rbac}/rolebindings"), binding.clone()).await.good();
    let token = server
        .post("/api/v1/namespaces/default/serviceaccounts/default/token", json!({ "spec": {} }))
        .await
        .good();
    let bearer = format!(
        "base64url.bearer.authorization.k8s.io.{}",
        URL_SAFE_NO_PAD.encode(text(&token, "/status/token"))
    );
    eventually("the log is allowed", async || {
        websocket(&server, "p/log", &format!("{bearer}, binary.k8s.io"))
            .await
            .map_err(|refusal| format!("{refusal:?}"))
    })
    .await;
    let protocols = format!("{bearer}, {V5}");
    for path in [EXEC, "p/attach?stdout=1", "p/portforward"] {
        let (code, message) = websocket(&server, path, &protocols).await.unwrap_err();
        assert!(code == 403 && message.contains("cannot create resource"), "{message}");
    }
    // Nor does reading through the node proxy allow it.
    let rule = json!({ "apiGroups": [""], "resources": ["nodes/proxy"], "verbs": ["get"] });
    let cluster = "/apis/rbac.authorization.k8s.io/v1";
    server
        .post(&format!("{cluster}/clusterroles"), json!({ "metadata": { "name": "r" }, "rules": [rule] }))
        .await
        .good();
    binding["roleRef"]["kind"] = "ClusterRole".into();
    server.post(&format!("{cluster}/clusterrolebindings"), binding).await.good();
    let by_proxy = "/api/v1/nodes/n1/proxy/exec/default/p/c?command=id&output=1";
    eventually("the proxy is forbidden", async || {
        let (_, message) = websocket(&server, by_proxy, &protocols).await.unwrap_err();
        expect_contains(&message, "cannot create resource \"nodes/proxy\"")
    })
    .await;
    assert_eq!(node.requests.lock().len(), 1);
    server.put(&format!("{rbac}/roles/r"), &role(json!(["get", "create"]))).await.good();
    eventually("exec is allowed", async || {
        websocket(&server, EXEC, &protocols).await.map_err(|refusal| format!("{refusal:?}"))
    })
    .await;
}

#[tokio::test]
async fn webhooks_and_policies_see_and_change_connect_options() {
    let server = Server::start().await;
    let node = Node::join(&server).await;
    let (url, ca) = webhooks::program(|request| {
        assert_eq!((&request["operation"], &request["subResource"]), (&json!("CONNECT"), &json!("exec")));
        assert_eq!(
            (&request["kind"]["kind"], &request["object"]["stdin"]),
            (&json!("PodExecOptions"), &json!(true))
        );
        let patch = r#"[{"op":"add","path":"/command/0","value":"audited"}]"#;
        json!({ "allowed": true, "patchType": "JSONPatch", "patch": STANDARD.encode(patch) })
    })
    .await;
    let registration = "/apis/admissionregistration.k8s.io/v1";
    let rules = |resource: &str| json!([{ "apiGroups": [""], "apiVersions": ["v1"], "operations": ["CONNECT"], "resources": [resource] }]);
    let webhook = json!({
        "name": "exec.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"],
        "clientConfig": { "url": url, "caBundle": ca }, "rules": rules("pods/exec"),
    });
    let validations = json!([{ "expression": "!has(object.stdin)", "message": "no input" }]);
    for (plural, mut object) in [
        ("mutatingwebhookconfigurations", json!({ "webhooks": [webhook] })),
        (
            "validatingadmissionpolicies",
            json!({ "spec": { "matchConstraints": { "resourceRules": rules("pods/attach") }, "validations": validations } }),
        ),
        (
            "validatingadmissionpolicybindings",
            json!({ "spec": { "policyName": "a", "validationActions": ["Deny"] } }),
        ),
    ] {
        object["metadata"] = json!({ "name": "a" });
        server.post(&format!("{registration}/{plural}"), object).await.good();
    }
    eventually("the command is changed", async || {
        websocket(&server, EXEC, V5).await.unwrap();
        expect_contains(&node.last_request(), "?command=audited&command=cat&")
    })
    .await;
    let (_, message) = eventually("attach is refused", async || {
        websocket(&server, "p/attach?stdin=1&stdout=1", V5)
            .await
            .err()
            .ok_or_else(|| "it is allowed".to_owned())
    })
    .await;
    assert!(message.ends_with("denied request: no input"), "{message}");
    websocket(&server, "p/attach?stdout=1", V5).await.unwrap();
    assert_eq!(node.last_request(), "POST /attach/default/p/c?output=1");
}

#[tokio::test]
async fn streams_are_audited_to_their_end_and_end_with_the_server() {
    let policy = "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules:\n\
                  - {level: RequestResponse, resources: [{group: '', resources: [pods/exec, pods/log]}]}\n";
    let kept = Kept::default();
    let server =
        Server::with_audit(Some(Audit::new(policy.as_bytes(), Box::new(kept.clone())).unwrap())).await;
    Node::join(&server).await;
    let mut socket = websocket(&server, EXEC, V5).await.unwrap();
    assert_eq!(socket.next().await.unwrap().unwrap(), Message::binary(vec![1]));
    let mut log =
        server.send("GET", &format!("{PODS}/p/log?follow=true"), &[ADMIN], Bytes::new()).await.into_body();
    assert_eq!(log.frame().await.unwrap().unwrap().into_data().unwrap(), "a line\n");
    let summary = |event: &Value| format!("{} {}", text(event, "/stage"), event["responseStatus"]["code"]);
    let stages: Vec<String> = kept.take().iter().map(summary).collect();
    assert_eq!(
        stages,
        ["RequestReceived null", "ResponseStarted 101", "RequestReceived null", "ResponseStarted 200"]
    );

    server.stop.send_replace(true);
    assert!(timeout(LONG, log.collect()).await.unwrap().is_err(), "a log that is cut short looks complete");
    timeout(LONG, async { while let Some(Ok(_)) = socket.next().await {} }).await.unwrap();
    let mut stages = Vec::new();
    eventually("both streams are audited", async || {
        stages.extend(kept.take().iter().map(summary));
        ensure(stages.len() >= 2, format_args!("{stages:?}"))
    })
    .await;
    stages.sort();
    assert_eq!(stages, ["ResponseComplete 101", "ResponseComplete 200"]);
}
