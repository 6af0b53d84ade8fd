//! Exec, attach, port-forward and run.

use http::Response;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use skiff_cri::pb;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::node::{Node, text, within};

const SPDY: [(&str, &str); 4] = [
    ("connection", "Upgrade"),
    ("upgrade", "SPDY/3.1"),
    ("x-stream-protocol-version", "v4.channel.k8s.io"),
    ("x-stream-protocol-version", "v3.channel.k8s.io"),
];
const WEBSOCKET: [(&str, &str); 3] =
    [("connection", "keep-alive, Upgrade"), ("upgrade", "websocket"), ("sec-websocket-key", "abc")];
/// With the first bytes of the stream in the same write.
const ACCEPTED: &str = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: SPDY/3.1\r\nX-Stream-Protocol-Version: v4.channel.k8s.io\r\n\r\nhello";

/// Gives the client's response, the request as the runtime's streaming server got it, and that server's socket.
async fn exchange(
    node: &Node,
    line: &str,
    headers: &[(&str, &str)],
    answer: &str,
) -> (Response<Incoming>, String, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    node.runtime.lock().stream_url = format!("http://{}/stream/ticket", listener.local_addr().unwrap());
    let runtime = async {
        let (mut socket, mut head) = (listener.accept().await.unwrap().0, String::new());
        while !head.ends_with("\r\n\r\n") {
            head.push(socket.read_u8().await.unwrap().into());
        }
        socket.write_all(answer.as_bytes()).await.unwrap();
        (head, socket)
    };
    let (response, (head, socket)) = tokio::join!(node.send(line, headers), within(runtime));
    (response, head, socket)
}

#[tokio::test]
async fn exec_passes_bytes_both_ways_and_no_credentials() {
    let node = Node::start().await;
    let line = "POST /exec/default/web/uid-web/app?command=sh&command=&command=a+b%2B%26&input=1&output=1&error=1&tty=1";
    let (response, head, mut runtime) = exchange(&node, line, &SPDY, ACCEPTED).await;
    let cmd = ["sh", "", "a b+&"].map(String::from).into();
    let expected = pb::ExecRequest {
        container_id: "app-web".into(),
        cmd,
        tty: true,
        stdin: true,
        stdout: true,
        stderr: false,
    };
    assert_eq!(node.runtime.lock().requests::<pb::ExecRequest>("Exec"), [expected]);
    assert!(head.starts_with("POST /stream/ticket HTTP/1.1\r\n") && !head.contains("token-admin"), "{head}");
    assert!(SPDY.iter().all(|(name, value)| head.contains(&format!("{name}: {value}\r\n"))), "{head}");
    assert_eq!(response.headers()["x-stream-protocol-version"], "v4.channel.k8s.io");

    // The output that follows the end of the input arrives whole.
    let mut client = TokioIo::new(hyper::upgrade::on(response).await.unwrap());
    let input: Vec<u8> = (0..3_000_000_u32).map(|n| (n % 251) as u8).collect();
    let echo = async move {
        let mut read = Vec::new();
        runtime.read_to_end(&mut read).await.unwrap();
        runtime.write_all(&read).await.unwrap();
    };
    let talk = async {
        client.write_all(&input).await.unwrap();
        client.shutdown().await.unwrap();
        let mut output = Vec::new();
        client.read_to_end(&mut output).await.unwrap();
        output
    };
    assert!(within(async { tokio::join!(echo, talk) }).await.1 == [b"hello", &input[..]].concat());
}

#[tokio::test]
async fn attach_and_port_forward_reach_the_runtime_and_end_with_the_server() {
    let mut node = Node::start().await;
    let (response, head, _) =
        exchange(&node, "GET /portForward/default/db?port=80,443&port=53", &WEBSOCKET, ACCEPTED).await;
    assert_eq!(response.status(), 101);
    assert!(head.starts_with("GET ") && head.contains("sec-websocket-key: abc"), "{head}");
    exchange(&node, "POST /portForward/default/db/uid-db", &SPDY, ACCEPTED).await;
    let expected = [vec![80, 443, 53], vec![]]
        .map(|port| pb::PortForwardRequest { pod_sandbox_id: "sandbox-db".into(), port });
    assert_eq!(node.runtime.lock().requests::<pb::PortForwardRequest>("PortForward"), expected);

    let (response, _, mut runtime) =
        exchange(&node, "POST /attach/default/db/app?output=1", &SPDY, ACCEPTED).await;
    let expected = pb::AttachRequest {
        container_id: "app-db".into(),
        stdin: false,
        tty: true,
        stdout: true,
        stderr: false,
    };
    assert_eq!(node.runtime.lock().requests::<pb::AttachRequest>("Attach"), [expected]);
    let mut client = TokioIo::new(hyper::upgrade::on(response).await.unwrap());
    within(client.read_exact(&mut [0; 5])).await.unwrap();
    node.server_task = None;
    assert_eq!(within(runtime.read(&mut [0])).await.unwrap(), 0);
}

#[tokio::test]
async fn refusals_name_their_cause() {
    let node = Node::start().await;
    let refusal =
        "HTTP/1.1 403 Forbidden\r\nX-Accepted-Stream-Protocol-Versions: v2\r\nContent-Length: 2\r\n\r\nno";
    let (response, ..) = exchange(&node, "POST /exec/default/web/app?output=1", &SPDY, refusal).await;
    assert_eq!(response.headers()["x-accepted-stream-protocol-versions"], "v2");
    assert_eq!(text(response).await, (403, "no".into()));

    for (path, headers, status, message) in [
        ("exec/default/web/app", &SPDY[..], 400, "you must specify at least 1 of stdin, stdout, stderr"),
        ("exec/default/web/app?output=1", &[], 400, "Upgrade request required"),
        ("exec/default/web/app?output=1&command=%FF", &SPDY, 400, "the URL is not UTF-8"),
        ("exec/default/gone/app?output=1", &SPDY, 404, "pod does not exist"),
        ("exec/default/web/uid-db/app?output=1", &SPDY, 404, "pod not found"),
        ("attach/default/web/debugger?output=1", &SPDY, 500, "container not found (\"debugger\")"),
        ("portForward/default/web", &WEBSOCKET, 400, "query parameter \"port\" is required"),
        ("portForward/default/web?port=0", &WEBSOCKET, 400, "port \"0\" must be > 0"),
    ] {
        assert_eq!(text(node.send(&format!("GET /{path}"), headers).await).await, (status, message.into()));
    }
}

#[tokio::test]
async fn run_gives_the_output() {
    let node = Node::start().await;
    assert_eq!(
        text(node.send("POST /run/default/web/app?cmd=ls+-l", &[]).await).await,
        (200, "ls|-l".into())
    );
}

#[tokio::test]
async fn a_checkpoint_is_of_a_container_of_the_pod() {
    let node = Node::start().await;
    *node.kubelet.checkpoints.lock() = Some(node.path("checkpoints"));
    for (rest, status) in [("absent/app", 404), ("web/absent", 404), ("web/app?timeout=x", 400)] {
        assert_eq!(text(node.send(&format!("POST /checkpoint/default/{rest}"), &[]).await).await.0, status);
    }
    let (status, body) = text(node.send("POST /checkpoint/default/web/app", &[]).await).await;
    assert!(status == 200 && body.contains("/checkpoints/checkpoint-web_default-app-"), "{body}");
    let requests = node.runtime.lock().requests::<pb::Id>("CheckpointContainer");
    assert_eq!(requests, [pb::Id { id: "app-web".into() }]);
}
