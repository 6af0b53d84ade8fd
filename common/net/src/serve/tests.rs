use std::net::SocketAddr;

use axum::routing::get;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;
use crate::endpoint::Endpoint;

fn port(router: Router) -> Port {
    Port {
        identify: |_, _| {},
        name: "test",
        router,
        direct: None,
        tls: None,
        options: ConnectionOptions::for_kine(),
        slots: Arc::new(Semaphore::new(100)),
    }
}

fn start(router: Router) -> (SocketAddr, watch::Sender<bool>, tokio::task::JoinHandle<()>) {
    let listener = bind(&Endpoint::parse("http://127.0.0.1:0").unwrap(), false).unwrap();
    let address = listener.tcp_address().unwrap();
    let (trigger, stop) = Stop::new();
    (address, trigger, tokio::spawn(serve(listener, port(router), stop)))
}

async fn http1(address: SocketAddr, path: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut reply = String::new();
    stream.read_to_string(&mut reply).await.unwrap();
    reply
}

async fn http2(address: SocketAddr, path: &str) -> (hyper::StatusCode, hyper::Version) {
    let stream = TcpStream::connect(address).await.unwrap();
    let io = hyper_util::rt::TokioIo::new(stream);
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(hyper_util::rt::TokioExecutor::new(), io).await.unwrap();
    tokio::spawn(connection);
    let uri = format!("http://{address}{path}");
    let reply =
        sender.send_request(hyper::Request::get(uri).body(axum::body::Body::empty()).unwrap()).await.unwrap();
    (reply.status(), reply.version())
}

#[tokio::test]
async fn one_port_speaks_http1_and_http2() {
    let (address, _trigger, _task) = start(Router::new().route("/health", get(|| async { "fine" })));
    let reply = http1(address, "/health").await;
    assert!(reply.starts_with("HTTP/1.1 200 OK") && reply.ends_with("fine"), "{reply}");
    assert_eq!(http2(address, "/health").await, (hyper::StatusCode::OK, hyper::Version::HTTP_2));
    assert_eq!(http2(address, "/nothing").await.0, hyper::StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn shutdown_drains_in_flight_requests() {
    let (entered, mut inside) = tokio::sync::mpsc::channel::<()>(1);
    let (release, released) = watch::channel(false);
    let slow = move || {
        let (entered, mut released) = (entered.clone(), released.clone());
        async move {
            entered.send(()).await.unwrap();
            released.wait_for(|go| *go).await.unwrap();
            "done"
        }
    };
    let (address, trigger, task) = start(Router::new().route("/slow", get(slow)));
    let request = tokio::spawn(async move { http1(address, "/slow").await });
    inside.recv().await.unwrap();
    trigger.send(true).unwrap();
    // The listener closes at once; wait until connecting fails.
    while TcpStream::connect(address).await.is_ok() {
        tokio::task::yield_now().await;
    }
    assert!(!task.is_finished());
    release.send(true).unwrap();
    assert!(request.await.unwrap().ends_with("done"));
    task.await.unwrap();
}

#[tokio::test]
async fn an_address_in_use_is_reported() {
    let listener = bind(&Endpoint::parse("http://127.0.0.1:0").unwrap(), false).unwrap();
    let url = format!("http://{}", listener.tcp_address().unwrap());
    let error = bind(&Endpoint::parse(&url).unwrap(), false).err().unwrap();
    assert!(error.contains(&url) && error.contains("already in use"), "{error}");
}

#[tokio::test]
async fn a_left_over_unix_socket_is_replaced_and_a_live_one_is_not() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("s.sock");
    let url = Endpoint::parse(&format!("unix://{}", path.display())).unwrap();
    drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
    assert!(path.exists(), "left over");
    let first = bind(&url, false).unwrap();
    assert!(bind(&url, false).is_err());
    drop(first);
    assert!(!path.exists());

    // A listener that closes late leaves the socket of the next alone.
    let old = bind(&url, false).unwrap();
    std::fs::remove_file(&path).unwrap();
    let _new = bind(&url, false).unwrap();
    drop(old);
    assert!(path.exists());
}

#[tokio::test]
async fn a_port_is_shared_only_if_all_set_reuseport() {
    let any = Endpoint::parse("http://127.0.0.1:0").unwrap();
    let open = |url: &Endpoint, reuse_port| bind(url, reuse_port);
    let shared = open(&any, true).unwrap();
    let url = Endpoint::parse(&format!("http://{}", shared.tcp_address().unwrap())).unwrap();
    assert!(open(&url, true).is_ok());
    assert!(open(&url, false).is_err());
}

#[tokio::test]
async fn a_port_with_lingering_connections_is_bound_again() {
    let listener = bind(&Endpoint::parse("http://127.0.0.1:0").unwrap(), false).unwrap();
    let address = listener.tcp_address().unwrap();
    let mut client = TcpStream::connect(address).await.unwrap();
    // The side that closes first keeps the port in TIME_WAIT.
    drop(listener.accept().await.unwrap());
    assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
    drop((client, listener));
    assert!(bind(&Endpoint::parse(&format!("http://{address}")).unwrap(), false).is_ok());
}

#[tokio::test]
async fn a_handler_closes_an_http2_connection_with_the_connection_header() {
    let last = get(|| async { ([("connection", "close")], "") });
    let (address, _trigger, _task) = start(Router::new().route("/last", last));
    let io = hyper_util::rt::TokioIo::new(TcpStream::connect(address).await.unwrap());
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(hyper_util::rt::TokioExecutor::new(), io).await.unwrap();
    let connection = tokio::spawn(connection);
    for (path, status) in [("/other", 404), ("/last", 200)] {
        let request = hyper::Request::get(format!("http://{address}{path}")).body(axum::body::Body::empty());
        assert_eq!(sender.send_request(request.unwrap()).await.unwrap().status(), status);
    }
    assert!(tokio::time::timeout(Duration::from_secs(60), connection).await.is_ok());
}

#[tokio::test]
async fn empty_chunks_do_not_end_an_http2_connection() {
    let chunks = || futures::stream::iter(["", "one", ""].map(Ok::<_, std::convert::Infallible>));
    let sparse = get(move || async move { axum::body::Body::from_stream(chunks()) });
    let (address, _trigger, _task) = start(Router::new().route("/", sparse));
    let io = hyper_util::rt::TokioIo::new(TcpStream::connect(address).await.unwrap());
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(hyper_util::rt::TokioExecutor::new(), io).await.unwrap();
    tokio::spawn(connection);
    for _ in 0..150 {
        let request = hyper::Request::get(format!("http://{address}/")).body(axum::body::Body::empty());
        let body = sender.send_request(request.unwrap()).await.unwrap().into_body();
        assert_eq!(axum::body::to_bytes(axum::body::Body::new(body), 10).await.unwrap(), "one");
    }
}
