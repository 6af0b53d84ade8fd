//! What becomes of an HTTP/1.1 connection after a request whose body was not read.

use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::{ADMIN, MAPS};
use crate::client::Server;

/// Reads a response; returns its head.
async fn response(stream: &mut BufReader<TcpStream>) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(stream.read_line(&mut head).await.unwrap(), 0, "the connection ended after {head:?}");
    }
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
    stream.read_exact(&mut vec![0; length.parse().unwrap()]).await.unwrap();
    head
}

#[tokio::test]
async fn a_connection_survives_a_refused_post() {
    let server = Server::start().await;
    let mut stream = BufReader::new(server.connect().await);
    let body = vec![b' '; 100_000];
    for (path, identity, code) in [
        (MAPS, "x-test-certificate: nobody", "403"),
        ("/apis/example.com/v1/things", ADMIN, "404"),
        (&format!("{MAPS}?dryRun=x"), ADMIN, "422"),
        (MAPS, ADMIN, "400"),
    ] {
        let head = format!(
            "POST {path} HTTP/1.1\r\nhost: test\r\n{identity}\r\ncontent-length: {}\r\n\r\n",
            body.len()
        );
        stream.write_all(head.as_bytes()).await.unwrap();
        // The request is refused before its body arrives.
        tokio::time::sleep(Duration::from_millis(20)).await;
        stream.write_all(&body).await.unwrap();
        let head = response(&mut stream).await;
        assert!(
            head.starts_with(&format!("HTTP/1.1 {code}")) && !head.contains("connection: close"),
            "{head}"
        );
    }
}

#[tokio::test]
async fn a_client_is_told_when_its_connection_cannot_be_reused() {
    let server = Server::start().await;
    // One body never comes; the other is not asked for.
    for more in ["accept: */*", "expect: 100-continue"] {
        let stream =
            server.begin("POST", MAPS, &["x-test-certificate: nobody", "content-length: 2", more]).await;
        let head = response(&mut BufReader::new(stream)).await;
        assert!(head.starts_with("HTTP/1.1 403") && head.contains("connection: close"), "{head}");
    }
}
