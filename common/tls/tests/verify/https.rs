//! The HTTPS client's helpers, against a local server.

use std::io::{self, Read, Write};
use std::net::TcpListener;
use std::sync::Arc;

use rustls::crypto::ring::default_provider;
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, RootCertStore, ServerConfig, ServerConnection, StreamOwned};
use skiff_test_support::openssl::{CA, Openssl};
use skiff_tls::https::{self, BodyError};
use skiff_tls::proxy;

/// Serves a redirect with a five-byte body; returns its URL.
fn serve(pki: &Openssl) -> String {
    let key = skiff_tls::read_identity(&pki.file("server.pem"), &pki.file("server.key"), &default_provider());
    let config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(key.unwrap())));
    let config = Arc::new(config);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://{}/", listener.local_addr().unwrap());
    let respond = move |socket| -> io::Result<()> {
        let mut stream = StreamOwned::new(ServerConnection::new(config.clone()).unwrap(), socket);
        let _ = stream.read(&mut [0; 4096])?;
        stream.write_all(b"HTTP/1.1 302 Found\r\nLocation: /\r\nContent-Length: 5\r\n\r\nmoved")?;
        stream.flush()
    };
    std::thread::spawn(move || listener.incoming().flatten().for_each(|socket| drop(respond(socket))));
    url
}

fn client(pki: &Openssl, ca: &str) -> reqwest::Client {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(skiff_tls::read_certificates(&pki.file(ca)).unwrap());
    let tls = ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    https::unpooled(tls).build().unwrap()
}

#[tokio::test]
async fn follows_no_redirect_limits_the_body_and_exposes_certificate_errors() {
    let pki = Openssl::new();
    pki.issue("ca", "ca", None, &[CA]);
    pki.issue("other", "other", None, &[CA]);
    pki.issue("server", "server", Some("ca"), &["subjectAltName=IP:127.0.0.1"]);
    let url = serve(&pki);

    let trusting = client(&pki, "ca.pem");
    let response = trusting.get(&url).send().await.unwrap();
    assert_eq!(response.status(), 302);
    assert_eq!(https::read_body(response, 5).await.unwrap(), b"moved");
    let response = trusting.get(&url).send().await.unwrap();
    assert!(matches!(https::read_body(response, 4).await, Err(BodyError::TooLarge(4))));

    let error = client(&pki, "other.pem").get(&url).send().await.unwrap_err();
    let cause = https::root_cause(&error).downcast_ref();
    assert!(matches!(cause, Some(rustls::Error::InvalidCertificate(_))), "{error:?}");
}

/// Answers every plain HTTP request with `body`.
fn answer_with(body: &'static str) -> std::net::SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut socket in listener.incoming().flatten() {
            let _ = socket.read(&mut [0; 4096]);
            let _ = write!(socket, "HTTP/1.0 200 OK\r\n\r\n{body}");
        }
    });
    address
}

#[tokio::test]
async fn the_proxy_is_not_used_for_loopback_or_the_cluster() {
    // The test runs itself again, with an environment of its own.
    if std::env::var("no_proxy").as_deref() != Ok("own.test") {
        let mut again = std::process::Command::new(std::env::current_exe().unwrap());
        again.args(["--exact", std::thread::current().name().unwrap()]).env_remove("NO_PROXY");
        let output =
            again.env("no_proxy", "own.test").env("HTTP_PROXY", answer_with("proxy").to_string()).output();
        let said = String::from_utf8(output.unwrap().stdout).unwrap();
        assert!(said.contains("1 passed"), "{said}");
        return;
    }
    proxy::exempt_cluster(proxy::cluster_entries("cluster.test", "10.42.0.0/16, fd42::/56", "10.43.0.0/16"));
    assert_eq!(proxy::no_proxy(), "own.test,.svc,.cluster.test,10.42.0.0/16,fd42::/56,10.43.0.0/16");
    let origin = answer_with("origin");
    for host in ["other.test", "own.test", "a.b.svc", "a.cluster.test", "127.0.0.1"] {
        let tls = ClientConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(RootCertStore::empty())
            .with_no_client_auth();
        let client = proxy::from_environment(https::direct(tls)).resolve(host, origin).build().unwrap();
        let response = client.get(format!("http://{host}:{}/", origin.port())).send().await.unwrap();
        assert_eq!(
            response.text().await.unwrap(),
            if host == "other.test" { "proxy" } else { "origin" },
            "{host}"
        );
    }
}
