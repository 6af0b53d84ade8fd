//! Certificates made by `openssl`: those that OpenSSL and Go accept, and one refusal for each check.

mod handshake;
mod https;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::ring::default_provider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::{CertificateError, Error};
use skiff_tls::{ClientVerifier, Crls, HostCheck, Roots, ServerVerifier, read_certificates, read_identity};

use skiff_test_support::openssl::{CA, Openssl};

const HOUR: i64 = 3600;
const SAN: &str = "subjectAltName=DNS:db.example";

fn certificate(pki: &Openssl, name: &str) -> CertificateDer<'static> {
    read_certificates(&pki.file(&format!("{name}.pem"))).unwrap().remove(0)
}

fn roots(pki: &Openssl, name: &str) -> Roots {
    Roots::new(vec![certificate(pki, name)]).unwrap()
}

/// One verification; by default that of libpq's `verify-full`, now.
#[derive(Clone)]
struct Check<'a> {
    pki: &'a Openssl,
    root: &'a str,
    chain: Vec<CertificateDer<'static>>,
    host: &'a str,
    host_check: HostCheck,
    crls: Vec<PathBuf>,
    seconds_ahead: i64,
}

fn check<'a>(pki: &'a Openssl, root: &'a str, chain: &[&str]) -> Check<'a> {
    let chain = chain.iter().map(|name| certificate(pki, name)).collect();
    let host_check = HostCheck::SubjectAltNameOrCommonName;
    Check { pki, root, chain, host: "db.example", host_check, crls: Vec::new(), seconds_ahead: 0 }
}

impl Check<'_> {
    fn now(&self) -> UnixTime {
        let seconds = UnixTime::now().as_secs().saturating_add_signed(self.seconds_ahead);
        UnixTime::since_unix_epoch(Duration::from_secs(seconds))
    }

    fn server(&self) -> Result<(), Error> {
        let mut verifier =
            ServerVerifier::new(roots(self.pki, self.root), self.host_check, &default_provider());
        if !self.crls.is_empty() {
            let mut crls = Crls::default();
            self.crls.iter().for_each(|file| crls.add_file(file).unwrap());
            verifier = verifier.with_crls(crls);
        }
        let host = ServerName::try_from(self.host).unwrap();
        verifier.verify_server_cert(&self.chain[0], &self.chain[1..], &host, &[], self.now()).map(drop)
    }

    fn client(&self) -> Result<(), Error> {
        let verifier = ClientVerifier::new(roots(self.pki, self.root), true, Arc::new(default_provider()));
        verifier.unwrap().verify_client_cert(&self.chain[0], &self.chain[1..], self.now()).map(drop)
    }

    #[track_caller]
    fn is_accepted(&self) {
        assert_eq!((self.server(), self.client()), (Ok(()), Ok(())));
    }

    #[track_caller]
    fn is_refused(&self, why: CertificateError) {
        assert_eq!((self.server(), self.client()), (Err(why.clone().into()), Err(why.into())));
    }

    #[track_caller]
    fn is_for_another_host(&self) {
        let error = self.server().unwrap_err().to_string();
        assert!(error.contains("not valid for name"), "{error}");
    }
}

#[test]
fn what_openssl_makes_by_default_is_accepted_while_it_is_valid() {
    let pki = Openssl::new();
    pki.issue("ca", "ca", None, &[CA]);
    pki.issue("old-ca", "old-ca", None, &[]);
    pki.issue("sub", "sub", Some("old-ca"), &[CA]);
    pki.issue("v1", "db.example", Some("ca"), &[]);
    pki.issue("v1-of-v1", "db.example", Some("old-ca"), &[]);
    pki.issue("v1-of-sub", "db.example", Some("sub"), &[]);
    pki.issue("self-v1", "db.example", None, &[]);
    pki.issue("self-ca", "other", None, &[CA, SAN]);
    pki.issue("issued-ca", "other", Some("ca"), &[CA, SAN]);
    for check in [
        check(&pki, "ca", &["v1"]),
        check(&pki, "ca", &["v1", "ca"]),
        check(&pki, "old-ca", &["v1-of-v1"]),
        check(&pki, "old-ca", &["v1-of-sub", "sub"]),
        check(&pki, "self-v1", &["self-v1"]),
        check(&pki, "self-ca", &["self-ca"]),
        check(&pki, "ca", &["issued-ca"]),
    ] {
        check.is_accepted();
        Check { seconds_ahead: 72 * HOUR, ..check.clone() }.is_refused(CertificateError::Expired);
        Check { seconds_ahead: -HOUR, ..check.clone() }.is_refused(CertificateError::NotValidYet);
        Check { host: "elsewhere.example", ..check.clone() }.is_for_another_host();
        Check { host: "elsewhere.example", host_check: HostCheck::Skip, ..check }.is_accepted();
    }
}

#[test]
fn a_path_must_end_at_a_trust_anchor() {
    let pki = Openssl::new();
    pki.issue("ca", "ca", None, &[CA]);
    pki.issue("namesake", "ca", None, &[CA]);
    pki.issue("other", "other", None, &[CA]);
    pki.issue("v1", "db.example", Some("ca"), &[]);
    check(&pki, "other", &["v1"]).is_refused(CertificateError::UnknownIssuer);
    check(&pki, "other", &["v1", "ca", "ca"]).is_refused(CertificateError::UnknownIssuer);
    check(&pki, "namesake", &["v1"]).is_refused(CertificateError::BadSignature);
    check(&pki, "namesake", &["ca"]).is_refused(CertificateError::BadSignature);

    let mut altered = check(&pki, "ca", &["v1"]);
    let mut der = altered.chain[0].to_vec();
    let name = der.windows(10).position(|bytes| bytes == b"db.example").unwrap();
    der[name] = b'x';
    altered.chain[0] = der.into();
    altered.is_refused(CertificateError::BadSignature);

    pki.run("x509 -in ca.pem -signkey ca.key -days 1 -out short.pem");
    Check { seconds_ahead: 36 * HOUR, ..check(&pki, "short", &["v1"]) }.is_refused(CertificateError::Expired);
}

#[test]
fn only_a_ca_may_issue() {
    let pki = Openssl::new();
    pki.issue("ca", "ca", None, &[CA]);
    let cases: [(&[&str], CertificateError); 6] = [
        (&[], CertificateError::InvalidPurpose),
        (&["basicConstraints=CA:FALSE"], CertificateError::InvalidPurpose),
        (&[CA, "keyUsage=digitalSignature"], CertificateError::InvalidPurpose),
        (&[CA, "extendedKeyUsage=codeSigning"], CertificateError::InvalidPurpose),
        (&[CA, "1.2.3.4=critical,DER:05:00"], CertificateError::UnhandledCriticalExtension),
        (&[CA, "nameConstraints=permitted;DNS:other.example"], CertificateError::UnhandledCriticalExtension),
    ];
    for (extensions, why) in cases {
        pki.issue("sub", "sub", Some("ca"), extensions);
        pki.issue("v1", "db.example", Some("sub"), &[]);
        check(&pki, "ca", &["v1", "sub"]).is_refused(why.clone());
        check(&pki, "sub", &["v1"]).is_refused(why);
    }
    // webpki takes this path, but does not hold the common name against the constraint.
    pki.issue("v3", "db.example", Some("sub"), &["basicConstraints=CA:FALSE"]);
    assert_eq!(
        check(&pki, "ca", &["v3", "sub"]).server(),
        Err(CertificateError::UnhandledCriticalExtension.into())
    );

    pki.issue("last", "last", Some("ca"), &["basicConstraints=CA:TRUE,pathlen:0"]);
    pki.issue("sub", "sub", Some("last"), &[CA]);
    check(&pki, "ca", &["v1", "sub", "last"]).is_refused(CertificateError::InvalidPurpose);
}

#[test]
fn the_extensions_of_a_certificate_trusted_as_itself_count() {
    let pki = Openssl::new();
    let with = |extension| {
        pki.issue("own", "own", None, &[CA, SAN, extension]);
        check(&pki, "own", &["own"])
    };
    with("keyUsage=keyCertSign").is_refused(CertificateError::InvalidPurpose);
    with("1.2.3.4=critical,DER:05:00").is_refused(CertificateError::UnhandledCriticalExtension);
    let refused = Err(CertificateError::InvalidPurpose.into());
    let server = with("extendedKeyUsage=serverAuth");
    assert_eq!((server.server(), server.client()), (Ok(()), refused.clone()));
    let client = with("extendedKeyUsage=clientAuth");
    assert_eq!((client.server(), client.client()), (refused, Ok(())));
}

#[test]
fn a_common_name_counts_only_where_asked_and_without_alternative_names() {
    let pki = Openssl::new();
    pki.issue("ca", "ca", None, &[CA]);
    pki.issue("v1", "*.example", Some("ca"), &[]);
    pki.issue("v3", "db.example", Some("ca"), &["basicConstraints=CA:FALSE"]);
    pki.issue("both", "db.example", Some("ca"), &["subjectAltName=DNS:other.example"]);
    for name in ["v1", "v3"] {
        let check = check(&pki, "ca", &[name]);
        Check { host: "DB.example", ..check.clone() }.is_accepted();
        Check { host: "a.db.example", ..check.clone() }.is_for_another_host();
        Check { host_check: HostCheck::SubjectAltName, ..check }.is_for_another_host();
    }
    check(&pki, "ca", &["both"]).is_for_another_host();
}

#[test]
fn crls_cover_the_whole_path() {
    let pki = Openssl::new();
    pki.issue("ca", "ca", None, &[CA]);
    pki.issue("sub", "sub", Some("ca"), &[CA]);
    pki.issue("namesake", "sub", None, &[CA]);
    pki.issue("v1", "db.example", Some("sub"), &[]);
    pki.issue("v3", "v3", Some("sub"), &[SAN]);
    let (of_ca, of_sub) = (pki.crl("ca.crl", "ca", &[]), pki.crl("sub.crl", "sub", &[]));
    let (leaves, sub) = (pki.crl("leaves.crl", "sub", &["v1", "v3"]), pki.crl("subs.crl", "ca", &["sub"]));
    let forged = pki.crl("forged.crl", "namesake", &[]);
    for leaf in ["v1", "v3"] {
        let with = |crls: &[&PathBuf], seconds_ahead| {
            let crls = crls.iter().copied().cloned().collect();
            Check { crls, seconds_ahead, ..check(&pki, "ca", &[leaf, "sub"]) }.server()
        };
        assert_eq!(with(&[&of_ca, &of_sub], 0), Ok(()));
        assert_eq!(with(&[&of_ca, &of_sub, &leaves], 0), Err(CertificateError::Revoked.into()));
        assert_eq!(with(&[&sub, &of_sub], 0), Err(CertificateError::Revoked.into()));
        assert_eq!(with(&[&of_sub], 0), Err(CertificateError::UnknownRevocationStatus.into()));
        assert_eq!(with(&[&of_ca, &forged], 0), Err(CertificateError::UnknownRevocationStatus.into()));
        assert_eq!(with(&[&of_ca, &of_sub], 36 * HOUR), Err(CertificateError::ExpiredRevocationList.into()));
    }
    let pinned = Check { crls: vec![leaves], ..check(&pki, "v1", &["v1"]) };
    assert_eq!(pinned.server(), Err(CertificateError::Revoked.into()));
}

#[test]
fn files_are_read_as_people_save_them_and_faults_are_named() {
    let pki = Openssl::new();
    pki.issue("a", "a", None, &[]);
    pki.issue("b", "b", None, &[]);
    let read = |cert, key| read_identity(&pki.file(cert), &pki.file(key), &default_provider());
    let text = std::fs::read_to_string(pki.file("a.pem")).unwrap();
    std::fs::write(pki.file("windows.pem"), format!("\u{feff}{}", text.replace('\n', "\r\n"))).unwrap();
    read("windows.pem", "a.key").unwrap();
    pki.run("pkey -in a.key -aes128 -passout pass:secret -out locked.key");
    for (key, part) in [("b.key", "KeyMismatch"), ("locked.key", "encrypted"), ("a.pem", "no private key")] {
        let error = read("a.pem", key).unwrap_err().to_string();
        assert!(error.contains(part) && error.contains(key), "{error}");
    }
}
