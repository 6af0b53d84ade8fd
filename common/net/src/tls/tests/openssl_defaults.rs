//! Certificates as `openssl` makes them by default, between clients and peers.

use skiff_test_support::openssl::{CA, Openssl};

use super::*;

#[tokio::test]
async fn version_1_and_self_signed_certificates_work_as_with_etcd() {
    let pki = Openssl::new();
    pki.issue("own", "member", None, &[CA, "subjectAltName=DNS:localhost"]);
    pki.issue("alice", "alice", Some("own"), &[]);
    pki.issue("stranger", "alice", None, &[]);
    let as_ = |name: &str| TlsOptions {
        server: Some(KeyFiles {
            cert: pki.file(&format!("{name}.pem")),
            key: pki.file(&format!("{name}.key")),
        }),
        ca: Some(pki.file("own.pem")),
        ..options()
    };
    let client = |name: &str| PeerClientTls::load(&as_(name)).unwrap().config();
    let server = |options: TlsOptions| ServerTls::new(&options).unwrap().unwrap();

    let member = server(as_("own"));
    assert_eq!(handshake(&member, client("alice")).await.unwrap().1.as_deref(), Some("alice"));
    assert!(handshake(&member, client("stranger")).await.is_err());
    let with_crl = server(TlsOptions { crl: Some(pki.crl("own.crl", "own", &["alice"])), ..as_("own") });
    assert!(handshake(&with_crl, client("alice")).await.is_err());
    assert_eq!(handshake(&with_crl, client("own")).await.unwrap().1.as_deref(), Some("member"));

    // As with Go, a server without alternative names is for no host.
    let nameless = server(TlsOptions { ca: None, ..as_("alice") });
    assert!(handshake(&nameless, client("own")).await.is_err());
    handshake(&nameless, PeerClientTls::load(&options()).unwrap().config()).await.unwrap();
}
