use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use skiff_test_support::needs::Need;
use skiff_token::CaBundle;

use super::*;

fn pki(dir: &Path) -> Pki {
    let names = Names { own: vec!["127.0.0.1".into(), "s1".into()], public: vec!["kubernetes".into()] };
    let pki = Pki::new(dir.join("tls"), names);
    pki.ensure_cas().unwrap();
    pki
}

fn facts(pki: &Pki, path: &str) -> CertificateInfo {
    CertificateInfo::all(&fs::read(pki.file(path, "crt")).unwrap()).unwrap().remove(0)
}

#[test]
fn everything_is_made_once_and_for_its_owner_alone() {
    let dir = tempfile::tempdir().unwrap();
    let pki = pki(dir.path());
    let now = SystemTime::now();
    assert_eq!(pki.ensure_leaves(now).unwrap().len(), LEAVES.len());
    let before = fs::read(pki.file("server-ca", "crt")).unwrap();
    pki.ensure_cas().unwrap();
    assert_eq!(pki.ensure_leaves(now).unwrap(), Vec::<&str>::new());
    assert_eq!(fs::read(pki.file("server-ca", "crt")).unwrap(), before);
    for file in ["server-ca.key", "etcd/peer-server-client.key", "client-admin.crt", SERVICE_KEY] {
        let mode = fs::metadata(pki.dir().join(file)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{file}");
    }
    let admin = facts(&pki, "client-admin");
    assert_eq!(admin.common_name.as_deref(), Some("system:admin"));
    assert_eq!(admin.organizations, ["system:masters"]);
    assert_eq!((admin.names.len(), admin.usages), (0, vec!["ClientAuth"]));
    assert_eq!(facts(&pki, "serving-kube-apiserver").names, ["127.0.0.1", "kubernetes", "s1"]);
    assert_eq!(facts(&pki, "etcd/peer-server-client").names, ["127.0.0.1", "s1"]);
}

#[test]
fn certificates_are_renewed_before_they_end_and_again_when_names_change() {
    let dir = tempfile::tempdir().unwrap();
    let pki = pki(dir.path());
    let now = SystemTime::now();
    pki.ensure_leaves(now).unwrap();
    let first = facts(&pki, "client-admin").not_after;
    assert!(pki.ensure_leaves(now + DAY * 240).unwrap().is_empty(), "125 days are left");
    assert_eq!(pki.ensure_leaves(now + DAY * 250).unwrap().len(), LEAVES.len());
    assert!(facts(&pki, "client-admin").not_after > first + DAY * 240);
    pki.names.lock().public.push("lb.example".into());
    assert_eq!(pki.ensure_leaves(now + DAY * 250).unwrap(), ["serving-kube-apiserver"]);
    // Near its expiry, a CA issues certificates that expire with it, once.
    let late = now + DAY * 3600;
    assert_eq!(pki.ensure_leaves(late).unwrap().len(), LEAVES.len());
    assert!(pki.ensure_leaves(late).unwrap().is_empty());
}

#[test]
fn rotation_takes_those_that_are_asked_for() {
    let dir = tempfile::tempdir().unwrap();
    let pki = pki(dir.path());
    pki.ensure_leaves(SystemTime::now()).unwrap();
    let etcd = pki.rotate(SystemTime::now(), &["etcd".to_owned()]).unwrap();
    assert_eq!(etcd, ["etcd/client", "etcd/server-client", "etcd/peer-server-client"]);
    assert_eq!(pki.rotate(SystemTime::now(), &[]).unwrap().len(), LEAVES.len());
    let stranger = Pki::new(pki.dir().to_owned(), Names::default());
    let before = facts(&pki, "serving-kube-apiserver");
    stranger.rotate_keeping_names(SystemTime::now(), &["api-server".to_owned()]).unwrap();
    let after = facts(&pki, "serving-kube-apiserver");
    assert!(after.names == before.names && after.public_key != before.public_key);
    assert!(pki.ensure_leaves(SystemTime::now()).unwrap().is_empty());
    assert_eq!(pki.check().unwrap().len(), LEAVES.len() + Ca::ALL.len());
}

#[test]
fn custom_cas_are_used() {
    let dir = tempfile::tempdir().unwrap();
    let tls = dir.path().join("tls");
    let (cert, key) = ca::make("of-the-house", SystemTime::now()).unwrap();
    files::write(&tls.join("server-ca.crt"), cert.as_bytes()).unwrap();
    files::write(&tls.join("server-ca.key"), key.as_bytes()).unwrap();
    let pki = pki(dir.path());
    pki.ensure_leaves(SystemTime::now()).unwrap();
    assert_eq!(pki.bundle(Ca::Server).unwrap(), cert.as_bytes());
    assert!(
        pki.authority(Ca::Server)
            .unwrap()
            .issued(&fs::read(pki.file("serving-kube-apiserver", "crt")).unwrap())
    );
    // The CA is replaced: certificates issued by the old one are regenerated.
    let (cert, key) = ca::make("of-the-house", SystemTime::now()).unwrap();
    files::write(&tls.join("server-ca.crt"), cert.as_bytes()).unwrap();
    let error = pki.ensure_cas().unwrap_err();
    assert!(error.contains("is not the key of"), "{error}");
    files::write(&tls.join("server-ca.key"), key.as_bytes()).unwrap();
    assert_eq!(pki.ensure_leaves(SystemTime::now()).unwrap(), ["serving-kube-apiserver"]);
    fs::remove_file(tls.join("server-ca.key")).unwrap();
    let error = pki.ensure_cas().unwrap_err();
    assert!(error.contains("provide both"), "{error}");
    // A leaf is not a CA.
    let leaf = fs::read(pki.file("client-admin", "crt")).unwrap();
    files::write(&tls.join("server-ca.crt"), &leaf).unwrap();
    files::write(&tls.join("server-ca.key"), &fs::read(pki.file("client-admin", "key")).unwrap()).unwrap();
    let error = pki.ensure_cas().unwrap_err();
    assert!(error.contains("not a CA certificate"), "{error}");
}

/// Keys as `openssl ecparam -genkey` and `openssl genrsa -traditional` write them.
#[test]
fn keys_of_older_tools_are_read() {
    let run = |arguments: &[&str]| {
        let done = std::process::Command::new(Need::OpenSsl.program("openssl"))
            .args(arguments)
            .output()
            .expect("openssl runs");
        assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
        done.stdout
    };
    for arguments in [
        vec!["ecparam", "-name", "prime256v1", "-genkey"],
        vec!["ecparam", "-name", "secp384r1", "-genkey", "-noout"],
        vec!["genrsa", "-traditional", "2048"],
        vec!["genrsa", "2048"],
        vec!["genpkey", "-algorithm", "ed25519"],
    ] {
        let pem = run(&arguments);
        keys::read(&pem).unwrap_or_else(|e| panic!("{arguments:?}: {e}"));
        keys::check_service_key(&pem).unwrap();
    }
    let error = keys::read(&run(&["ecparam", "-name", "secp521r1", "-genkey", "-noout"])).unwrap_err();
    assert!(error.contains("P-256"), "{error}");
    assert!(keys::read(b"nonsense").is_err() && keys::check_service_key(b"").is_err());
}

#[test]
fn a_nodes_request_gets_what_the_server_says() {
    let dir = tempfile::tempdir().unwrap();
    let pki = pki(dir.path());
    let key = KeyPair::generate().unwrap();
    // The CSR claims to be an administrator; only its key is used.
    let mut asked = rcgen::CertificateParams::new(vec!["evil.example".to_owned()]).unwrap();
    asked.distinguished_name.push(rcgen::DnType::OrganizationName, "system:masters");
    let csr = asked.serialize_request(&key).unwrap();
    let sign =
        |kind, csr: &[u8]| pki.sign(kind, csr, "n1", &["10.0.0.1".parse().unwrap()], SystemTime::now());
    let of = |kind| CertificateInfo::all(sign(kind, csr.der()).unwrap().as_bytes()).unwrap().remove(0);
    let client = of(NodeCertificate::ClientKubelet);
    assert_eq!(client.common_name.as_deref(), Some("system:node:n1"));
    assert_eq!((client.organizations, client.names), (vec!["system:nodes".to_owned()], Vec::new()));
    assert_eq!(client.public_key, key.public_key_raw());
    let serving = of(NodeCertificate::ServingKubelet);
    assert_eq!(serving.names, ["127.0.0.1", "localhost", "n1", "10.0.0.1"]);
    assert!(sign(NodeCertificate::ClientKubeProxy, csr.pem().unwrap().as_bytes()).is_ok());
    let mut forged = csr.der().to_vec();
    let end = forged.len() - 1;
    forged[end] ^= 1;
    for wrong in [&forged[..], b"", b"-----BEGIN x", &csr.der()[..40]] {
        assert!(sign(NodeCertificate::ClientKubelet, wrong).is_err());
    }
}

/// Whether a server or client certificate verifies against only these CAs.
fn believes(trusted: &[u8], shown: &[u8]) -> bool {
    let read = |pem: &[u8]| CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>().unwrap();
    let (mut roots, chain) = (RootCertStore::empty(), read(shown));
    roots.add_parsable_certificates(read(trusted));
    let (roots, provider) = (Arc::new(roots), Arc::new(rustls::crypto::ring::default_provider()));
    let now = UnixTime::now();
    match CertificateInfo::all(shown).unwrap()[0].usages.contains(&"ClientAuth") {
        true => {
            let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider).build().unwrap();
            verifier.verify_client_cert(&chain[0], &chain[1..], now).is_ok()
        }
        false => {
            let verifier = WebPkiServerVerifier::builder_with_provider(roots, provider).build().unwrap();
            let name = "127.0.0.1".try_into().unwrap();
            verifier.verify_server_cert(&chain[0], &chain[1..], &name, &[], now).is_ok()
        }
    }
}

/// As [`believes`], for clients with OpenSSL, such as curl.
fn openssl_believes(dir: &Path, trusted: &[u8], shown: &[u8]) -> bool {
    let [roots, chain] = ["roots", "chain"].map(|name| dir.join(name));
    fs::write(&roots, trusted).unwrap();
    fs::write(&chain, shown).unwrap();
    let verify = std::process::Command::new(Need::OpenSsl.program("openssl"))
        .args(["verify", "-CAfile"])
        .arg(&roots)
        .arg("-untrusted")
        .args([&chain, &chain])
        .output()
        .expect("openssl runs");
    verify.status.success()
}

#[test]
fn servers_trust_each_other_during_a_ca_rotation() {
    let dir = tempfile::tempdir().unwrap();
    let (moved, behind) = (pki(&dir.path().join("a")), pki(&dir.path().join("b")));
    behind.install(&moved.shared().unwrap()).unwrap();
    let now = SystemTime::now();
    behind.ensure_leaves(now).unwrap();
    let rotation = moved.plan_rotation(&Files::new(), false, now).unwrap();
    assert!(
        moved.ensure_leaves(now).unwrap().len() == LEAVES.len()
            && moved.ensure_leaves(now).unwrap().is_empty()
    );
    moved.install(&rotation.files).unwrap();
    moved.ensure_cas().unwrap();
    assert_eq!(moved.ensure_leaves(now).unwrap().len(), LEAVES.len(), "all are made by the new ones");
    let leaf = |pki: &Pki, leaf: &Leaf| fs::read(pki.file(leaf.path, "crt")).unwrap();
    for of in LEAVES {
        for (one, other) in [(&moved, &behind), (&behind, &moved), (&moved, &moved)] {
            let trusted = one.bundle(of.ca).unwrap();
            assert!(believes(&trusted, &leaf(other, of)), "{}", of.path);
            assert!(openssl_believes(dir.path(), &trusted, &leaf(other, of)), "{}", of.path);
        }
    }
    moved.install(&Pki::without_old(&moved.shared().unwrap(), &rotation.own)).unwrap();
    assert!(moved.ensure_leaves(now).unwrap().is_empty());
    for of in LEAVES {
        let trusted = moved.bundle(of.ca).unwrap();
        assert_eq!(CertificateInfo::all(&trusted).unwrap().len(), 1);
        assert!(
            believes(&trusted, &leaf(&moved, of)) && !believes(&trusted, &leaf(&behind, of)),
            "{}",
            of.path
        );
    }
    // Service account tokens signed by the old key stay valid, but it signs no new ones.
    let keys = fs::read_to_string(moved.dir().join(SERVICE_KEY)).unwrap();
    assert_eq!((keys.matches("BEGIN PRIVATE KEY").count(), keys.matches("BEGIN PUBLIC KEY").count()), (1, 1));
    assert!(!keys.contains(fs::read_to_string(behind.dir().join(SERVICE_KEY)).unwrap().trim()));
}

#[test]
fn provided_cas_are_validated_before_anything_changes() {
    let dir = tempfile::tempdir().unwrap();
    let pki = pki(dir.path());
    let now = SystemTime::now();
    let root = ca::make("root-of-the-house", now).unwrap();
    let placed = |cert: &str, key: &str| {
        Files::from([("server-ca.crt".to_owned(), cert.into()), ("server-ca.key".to_owned(), key.into())])
    };
    let rotation = pki.plan_rotation(&placed(&root.0, &root.1), false, now).unwrap();
    assert_eq!(rotation.own, BTreeMap::from([("server-ca.crt".to_owned(), 1)]));
    let before = pki.shared().unwrap();
    let changed = before.iter().filter(|(name, bytes)| rotation.files[*name] != **bytes).count();
    assert_eq!(changed, 2, "the others stay");
    let hash = |pem: &[u8]| CaBundle::from_pem(pem.to_vec()).unwrap().hash();
    assert_eq!(hash(&rotation.files["server-ca.crt"]), hash(root.0.as_bytes()), "the token's hash lasts");

    let other = ca::make("another", now).unwrap();
    for (wrong, part) in [
        (placed(&root.0, &other.1), "is not the key of"),
        (placed("", &root.1), "contains no certificate"),
        (Files::from([("server-ca.crt".to_owned(), root.0.clone().into_bytes())]), "both are needed"),
    ] {
        let error = pki.plan_rotation(&wrong, true, now).unwrap_err();
        assert!(error.contains(part), "{error}");
    }
    assert_eq!(pki.shared().unwrap(), before);
}

#[test]
fn short_lives_are_renewed_in_time() {
    let dir = tempfile::tempdir().unwrap();
    let pki = pki(dir.path()).with_lifetime(Duration::from_secs(60));
    let mut now = SystemTime::now();
    assert!(pki.check_interval() <= Duration::from_secs(2));
    for _ in 0..3 {
        assert_eq!(pki.ensure_leaves(now).unwrap().len(), LEAVES.len());
        assert!(pki.ensure_leaves(now + Duration::from_secs(36)).unwrap().is_empty());
        now += Duration::from_secs(42);
    }
    assert_eq!(
        Pki::new(dir.path().to_owned(), Names::default()).check_interval(),
        Duration::from_secs(60 * 60)
    );
}

/// By openssl: `/CN=jane/O=app1/O=app2`, for a.example and 10.0.0.1.
const REQUEST: &str = "\
-----BEGIN CERTIFICATE REQUEST-----
MIIBFTCBvAIBADAtMQ0wCwYDVQQDDARqYW5lMQ0wCwYDVQQKDARhcHAxMQ0wCwYD
VQQKDARhcHAyMFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEY9CB1mlYBjLx16om
4P+M9q+yhwH+ynHbbJkkld05CGLknFGulzc/b5YVpthNh3/3y8Ywj1RrloKW+O53
wgTauqAtMCsGCSqGSIb3DQEJDjEeMBwwGgYDVR0RBBMwEYIJYS5leGFtcGxlhwQK
AAABMAoGCCqGSM49BAMCA0gAMEUCIH3ajwCd+qYfYsEEhJFTbayAnKBzK1LcqgJy
71SBt9ftAiEAo3M7ji9mHIfCFWucG8JO/HRWWYaVmdLO3JWPPdrRNSE=
-----END CERTIFICATE REQUEST-----
";

#[test]
fn a_request_is_certified_as_it_is() {
    let dir = tempfile::tempdir().unwrap();
    let (pki, now) = (pki(dir.path()), SystemTime::now());
    let certify = |usages: &[&str], request: &str| {
        let usages: Vec<String> = usages.iter().map(|usage| (*usage).to_owned()).collect();
        pki.certify(Ca::Client, request.as_bytes(), &usages, Some(DAY), now)
    };
    let pem = certify(&["client auth", "digital signature"], REQUEST).unwrap();
    let made = CertificateInfo::all(pem.as_bytes()).unwrap().remove(0);
    assert_eq!(pem.matches("BEGIN CERTIFICATE").count(), 1);
    assert_eq!(made.common_name.as_deref(), Some("jane"));
    assert_eq!(made.organizations, ["app1", "app2"], "all groups, in their order");
    assert_eq!((made.names.len(), made.usages), (2, vec!["ClientAuth"]));
    assert!(made.not_after <= now + DAY && made.not_after > now + DAY / 2);
    assert!(pki.authority(Ca::Client).unwrap().issued(pem.as_bytes()), "its signature is good");
    assert!(certify(&["cert sign"], REQUEST).is_err(), "nobody becomes an authority");
    let mut lines: Vec<&str> = REQUEST.lines().collect();
    let last = lines.len() - 3;
    let changed = lines[last].chars().rev().collect::<String>();
    lines[last] = &changed;
    assert!(certify(&["client auth"], &lines.join("\n")).is_err(), "its key has not signed that");
    assert!(certify(&["client auth"], "").is_err());
}

#[test]
fn certificates_of_a_wrong_clock_are_valid_at_the_right_time() {
    let dir = tempfile::tempdir().unwrap();
    let (pki, now) = (pki(dir.path()), SystemTime::now());
    pki.ensure_leaves(now).unwrap();
    for past in [now - DAY * 730, SystemTime::UNIX_EPOCH] {
        assert_eq!(pki.ensure_leaves(past).unwrap().len(), LEAVES.len());
        assert!(pki.ensure_leaves(past).unwrap().is_empty() && pki.ensure_leaves(now).unwrap().is_empty());
    }
    let (ahead, _) = ca::make("ahead", now + DAY * 3000).unwrap();
    assert!(CertificateInfo::all(ahead.as_bytes()).unwrap()[0].not_before < now);
}
