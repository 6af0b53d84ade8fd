//! ID tokens of mock issuers on loopback.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::get;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use parking_lot::Mutex;
use serde_json::{Value, json};
use skiff_apiserver::auth::{ServiceKeys, Tokens};
use skiff_apiserver::object;
use skiff_test_support::needs::Need;
use skiff_test_support::wait::expect_that;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpStream, UnixListener};

use super::{API, assert_rejected, file, review, start, whoami};
use crate::node::eventually;
use crate::program;

struct Key {
    private: EncodingKey,
    algorithm: Algorithm,
    jwk: Value,
}

impl Key {
    fn of(pair: &rcgen::KeyPair, private: EncodingKey, algorithm: Algorithm) -> Key {
        let keys = ServiceKeys { signing: pair.serialize_pem(), checking: vec![pair.public_key_pem()] };
        Key { private, algorithm, jwk: Tokens::new(&keys, "").unwrap().public()["keys"][0].take() }
    }

    fn ec() -> Key {
        let pair = rcgen::KeyPair::generate().unwrap();
        Key::of(&pair, EncodingKey::from_ec_der(&pair.serialize_der()), Algorithm::ES256)
    }

    fn rsa() -> Key {
        let made = std::process::Command::new(Need::OpenSsl.program("openssl"))
            .args(["genpkey", "-algorithm", "RSA"])
            .output();
        let pem = String::from_utf8(made.expect("openssl runs").stdout).unwrap();
        let private = EncodingKey::from_rsa_pem(pem.as_bytes()).unwrap();
        Key::of(&rcgen::KeyPair::from_pem(&pem).unwrap(), private, Algorithm::RS256)
    }

    fn sign_as(&self, algorithm: Algorithm, claims: &Value) -> String {
        let header = Header { kid: self.jwk["kid"].as_str().map(str::to_owned), ..Header::new(algorithm) };
        jsonwebtoken::encode(&header, claims, &self.private).unwrap()
    }

    fn sign(&self, claims: &Value) -> String {
        self.sign_as(self.algorithm, claims)
    }
}

#[derive(Default)]
struct State {
    /// None while it is down.
    jwks: Mutex<Option<Value>>,
    fetches: AtomicUsize,
}

struct Issuer {
    url: String,
    ca: String,
    state: Arc<State>,
}

impl Issuer {
    /// At `/elsewhere` it has the discovery document of `https://issuer.example`.
    async fn start(keys: &[&Key]) -> Issuer {
        let state = Arc::new(State::default());
        let discovery = |issuer: Option<&'static str>| {
            get(async move |headers: HeaderMap| {
                let url = format!("https://{}", headers["host"].to_str().unwrap());
                json!({ "issuer": issuer.unwrap_or(&url), "jwks_uri": format!("{url}/keys") }).to_string()
            })
        };
        let served = state.clone();
        let jwks = move || {
            served.fetches.fetch_add(1, Ordering::Relaxed);
            std::future::ready(
                served.jwks.lock().as_ref().map(Value::to_string).ok_or(StatusCode::BAD_GATEWAY),
            )
        };
        let router = Router::new()
            .route("/.well-known/openid-configuration", discovery(None))
            .route("/elsewhere", discovery(Some("https://issuer.example")))
            .route("/keys", get(jwks));
        let (address, ca) = program::start(&["127.0.0.1"], router).await;
        let ca = String::from_utf8(STANDARD.decode(ca).unwrap()).unwrap();
        let issuer = Issuer { url: format!("https://{address}"), ca, state };
        issuer.publish(keys);
        issuer
    }

    fn publish(&self, keys: &[&Key]) {
        let unusable = json!({ "kty": "OKP", "crv": "Ed25519", "x": "AA" });
        let jwks: Vec<&Value> = keys.iter().map(|key| &key.jwk).chain([&unusable]).collect();
        *self.state.jwks.lock() = (!keys.is_empty()).then(|| json!({ "keys": jwks }));
    }

    /// Good claims, with these fields changed; null removes one.
    fn claims(&self, changes: Value) -> Value {
        let mut claims =
            json!({ "iss": self.url, "aud": "skiff", "sub": "jane", "exp": object::now() + 3600 });
        let fields = claims.as_object_mut().unwrap();
        fields.extend(changes.as_object().unwrap().clone());
        fields.retain(|_, value| !value.is_null());
        claims
    }

    /// A JWT authenticator that takes `sub` as it is.
    fn authenticator(&self) -> Value {
        json!({
            "issuer": { "url": self.url, "certificateAuthority": self.ca, "audiences": ["skiff"] },
            "claimMappings": { "username": { "claim": "sub", "prefix": "" } },
        })
    }
}

pub(super) fn configuration(jwt: &[Value]) -> Value {
    json!({ "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration", "jwt": jwt })
}

#[tokio::test]
async fn flags_describe_one_issuer() {
    let (key, other, dir) = (Key::rsa(), Key::ec(), tempfile::tempdir().unwrap());
    let issuer = Issuer::start(&[&key, &other]).await;
    let url = format!("oidc-issuer-url={}", issuer.url);
    let ca = format!("oidc-ca-file={}", file(&dir, "ca", &issuer.ca));
    let groups = ["oidc-groups-claim=groups", "oidc-groups-prefix=oidc:"];
    let server =
        start(&[&url, &ca, "oidc-client-id=skiff", groups[0], groups[1], "oidc-required-claim=hd=corp"])
            .await;
    let claims = |mut changes: Value| {
        changes.as_object_mut().unwrap().entry("hd").or_insert("corp".into());
        issuer.claims(changes)
    };
    let token = key.sign(&claims(json!({ "groups": ["a", "b"], "aud": ["other", "skiff"] })));
    let expected = json!({ "username": format!("{}#jane", issuer.url), "groups": ["oidc:a", "oidc:b", "system:authenticated"] });
    assert_eq!(whoami(&server, &token).await, Some(expected));
    assert_eq!(review(&server, &token, &["skiff", API]).await["audiences"], json!([API]));
    assert!(review(&server, &token, &["skiff"]).await["authenticated"].is_null());
    for (changes, reason) in [
        (json!({ "aud": "other" }), "expected audience"),
        (json!({ "aud": null }), "expected audience"),
        (json!({ "exp": object::now() }), "expired"),
        (json!({ "exp": null }), "\"exp\" is missing"),
        (json!({ "nbf": object::now() + 3000 }), "not valid yet"),
        (json!({ "iss": "https://other.example" }), "invalid bearer token"),
        (json!({ "hd": "other" }), "required claim hd"),
        (json!({ "hd": null }), "required claim hd"),
        (json!({ "sub": 1 }), "\"sub\" is missing"),
        (json!({ "sub": "" }), "non-empty"),
        (json!({ "groups": [1] }), "a list of strings"),
        (json!({ "_claim_names": { "groups": "src" } }), "distributed claim"),
    ] {
        assert_rejected(&server, &key.sign(&claims(changes)), reason).await;
    }
    let good = claims(json!({}));
    let symmetric =
        jsonwebtoken::encode(&Header::default(), &good, &EncodingKey::from_secret(b"skiff")).unwrap();
    for token in [symmetric, other.sign(&good), key.sign_as(Algorithm::PS256, &good)] {
        assert_rejected(&server, &token, "algorithm is not allowed").await;
    }
    let (signed, _) = token.rsplit_once('.').unwrap();
    let spliced = format!("{signed}.{}", key.sign(&good).rsplit_once('.').unwrap().1);
    assert_rejected(&server, &spliced, "failed to verify signature").await;

    let by_email = ["oidc-client-id=skiff", "oidc-username-claim=email", "oidc-signing-algs=PS256,ES256"];
    let server = start(&[&url, &ca, by_email[0], by_email[1], by_email[2]]).await;
    let email =
        |verified: Value| issuer.claims(json!({ "email": "j@example.com", "email_verified": verified }));
    for token in [other.sign(&email(true.into())), key.sign_as(Algorithm::PS256, &email(Value::Null))] {
        assert_eq!(whoami(&server, &token).await.unwrap()["username"], "j@example.com");
    }
    assert_rejected(&server, &other.sign(&email(false.into())), "email not verified").await;
}

#[tokio::test]
async fn a_configuration_maps_and_validates_claims_by_cel() {
    let (key, other_key, dir) = (Key::ec(), Key::ec(), tempfile::tempdir().unwrap());
    let (issuer, other) = (Issuer::start(&[&key]).await, Issuer::start(&[&other_key]).await);
    let mapped = json!({
        "issuer": {
            "url": "https://issuer.example",
            "discoveryURL": format!("{}/elsewhere", issuer.url),
            "certificateAuthority": issuer.ca,
            "audiences": ["a", "skiff"],
            "audienceMatchPolicy": "MatchAny",
        },
        "claimValidationRules": [{ "expression": "claims.exp - claims.nbf <= 86400", "message": "lives too long" }],
        "claimMappings": {
            "username": { "expression": "claims.sub + ':external'" },
            "groups": { "expression": "claims.roles.split(',')" },
            "uid": { "claim": "sub" },
            "extra": [
                { "key": "example.com/tenant", "valueExpression": "claims.tenant.id" },
                { "key": "example.com/admin", "valueExpression": "claims.?admin.orValue(false) ? 'yes' : ''" },
            ],
        },
        "userValidationRules": [
            { "expression": "user.groups.all(group, !group.startsWith('system:'))", "message": "reserved group" },
        ],
    });
    let path = file(&dir, "config", configuration(&[mapped, other.authenticator()]).to_string());
    let server = start(&[&format!("authentication-config={path}")]).await;
    let good = issuer.claims(json!({
        "iss": "https://issuer.example", "nbf": object::now(), "roles": "a,b", "tenant": { "id": "t" }, "jti": "1",
    }));
    let expected = json!({
        "username": "jane:external",
        "uid": "jane",
        "groups": ["a", "b", "system:authenticated"],
        "extra": { "authentication.kubernetes.io/credential-id": ["JTI=1"], "example.com/tenant": ["t"] },
    });
    assert_eq!(whoami(&server, &key.sign(&good)).await, Some(expected));
    assert_eq!(whoami(&server, &other_key.sign(&other.claims(json!({})))).await.unwrap()["username"], "jane");
    assert_rejected(&server, &other_key.sign(&good), "failed to verify signature").await;
    for (claim, value, reason) in [
        ("nbf", json!(0), "lives too long"),
        ("roles", json!("a,system:masters"), "reserved group"),
        ("tenant", json!({}), "error evaluating expression 'claims.tenant.id'"),
        ("tenant", json!({ "id": 1 }), "must return a string or a list of strings"),
    ] {
        let mut claims = good.clone();
        claims[claim] = value;
        assert_rejected(&server, &key.sign(&claims), reason).await;
    }
}

#[tokio::test]
async fn keys_follow_an_issuer_that_was_down_at_a_bounded_rate() {
    let (old, new, dir) = (Key::ec(), Key::ec(), tempfile::tempdir().unwrap());
    let (down, rotating) = (Issuer::start(&[]).await, Issuer::start(&[&old]).await);
    let path =
        file(&dir, "config", configuration(&[down.authenticator(), rotating.authenticator()]).to_string());
    let began = Instant::now();
    let server = start(&[&format!("authentication-config={path}")]).await;
    let token = |key: &Key, issuer: &Issuer| key.sign(&issuer.claims(json!({})));
    assert_rejected(&server, &token(&new, &down), "not initialized").await;
    assert!(whoami(&server, &token(&old, &rotating)).await.is_some());
    for issuer in [&down, &rotating] {
        issuer.publish(&[&new]);
    }
    for issuer in [&down, &rotating] {
        eventually("the new key is accepted", async || {
            expect_that(whoami(&server, &token(&new, issuer)).await, Option::is_some)
        })
        .await;
    }
    for _ in 0..20 {
        assert_eq!(whoami(&server, &token(&old, &rotating)).await, None, "a key that was withdrawn");
    }
    for issuer in [&down, &rotating] {
        let fetches = issuer.state.fetches.load(Ordering::Relaxed) as u64;
        assert!(fetches <= 1 + began.elapsed().as_secs() / 5, "{fetches} fetches");
    }
}

#[tokio::test]
async fn keys_count_only_from_the_right_issuer_and_within_limits() {
    let (key, dir) = (Key::ec(), tempfile::tempdir().unwrap());
    let mut issuers = Vec::new();
    for _ in 0..4 {
        issuers.push(Issuer::start(&[&key]).await);
    }
    let mut jwt: Vec<Value> = issuers.iter().map(Issuer::authenticator).collect();
    jwt[0]["issuer"]["certificateAuthority"] = issuers[1].ca.clone().into();
    jwt[1]["issuer"]["discoveryURL"] = format!("{}/elsewhere", issuers[1].url).into();
    issuers[2].publish(&[&key; 101]);
    *issuers[3].state.jwks.lock() = Some(json!({ "keys": [key.jwk], "padding": "x".repeat(1 << 20) }));
    let path = file(&dir, "config", configuration(&jwt).to_string());
    let server = start(&[&format!("authentication-config={path}")]).await;
    for issuer in &issuers {
        assert_rejected(&server, &key.sign(&issuer.claims(json!({}))), "not initialized").await;
    }
}

#[tokio::test]
async fn a_changed_file_is_reloaded() {
    let (key, dir) = (Key::ec(), tempfile::tempdir().unwrap());
    let (removed, kept) = (Issuer::start(&[&key]).await, Issuer::start(&[&key]).await);
    let path =
        file(&dir, "config", configuration(&[removed.authenticator(), kept.authenticator()]).to_string());
    let server = start(&[&format!("authentication-config={path}")]).await;
    let [of_removed, of_kept] = [&removed, &kept].map(|issuer| key.sign(&issuer.claims(json!({}))));
    assert!(whoami(&server, &of_removed).await.is_some() && whoami(&server, &of_kept).await.is_some());
    // The keys that were fetched outlive the reload.
    kept.publish(&[]);
    let mut changed = kept.authenticator();
    changed["claimMappings"]["username"]["prefix"] = "new:".into();
    file(&dir, "config", configuration(&[changed]).to_string());
    eventually("the removed one is refused", async || {
        expect_that(whoami(&server, &of_removed).await, Option::is_none)
    })
    .await;
    assert_eq!(whoami(&server, &of_kept).await.unwrap()["username"], "new:jane");
}

#[tokio::test]
async fn a_file_with_a_wrong_ca_is_counted_and_locks_nobody_out() {
    let (key, dir) = (Key::ec(), tempfile::tempdir().unwrap());
    let issuer = Issuer::start(&[&key]).await;
    let path = file(&dir, "config", configuration(&[issuer.authenticator()]).to_string());
    let server = start(&[&format!("authentication-config={path}")]).await;
    tokio::spawn(server.api.clone().publish_identity("host".to_owned()));
    let mut changed = issuer.authenticator();
    changed["issuer"]["certificateAuthority"] = Issuer::start(&[]).await.ca.into();
    file(&dir, "config", configuration(&[changed]).to_string());
    for (name, end) in [("automatic_reloads_total", "status=\"failure\"} 1"), ("last_key_set_info", "} 1")] {
        eventually(name, async || {
            let page = server.get("/metrics").await.good();
            let mut series = page.as_str().unwrap().lines().filter(|line| line.contains(name));
            expect_that(series.any(|line| line.ends_with(end)), |found| *found)
        })
        .await;
    }
    for name in ["jane", ""] {
        assert!(whoami(&server, &key.sign(&issuer.claims(json!({ "sub": name })))).await.is_some());
    }
}

#[tokio::test]
async fn an_issuer_is_reached_through_the_proxy_of_its_egress_selection() {
    let (key, dir) = (Key::ec(), tempfile::tempdir().unwrap());
    let (issuer, socket) = (Issuer::start(&[&key]).await, dir.path().join("s"));
    let (listener, target) = (UnixListener::bind(&socket).unwrap(), issuer.url.replace("https://", ""));
    let (connected, connects) = std::sync::mpsc::channel();
    let expected = format!("CONNECT {target} HTTP/1.1");
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                head.push(client.read_u8().await.unwrap().into());
            }
            connected.send(head).unwrap();
            client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
            let mut backend = TcpStream::connect(&target).await.unwrap();
            tokio::spawn(async move { copy_bidirectional(&mut client, &mut backend).await });
        }
    });
    let egress = |name: &str, protocol: &str| {
        let connection = json!({ "proxyProtocol": protocol, "transport": { "uds": { "udsName": socket } } });
        let content = json!({
            "apiVersion": "apiserver.k8s.io/v1beta1", "kind": "EgressSelectorConfiguration",
            "egressSelections": [{ "name": name, "connection": connection }],
        });
        format!("egress-selector-config-file={}", file(&dir, "egress", content.to_string()))
    };
    let mut jwt = issuer.authenticator();
    jwt["issuer"]["egressSelectorType"] = "cluster".into();
    let flag = format!("authentication-config={}", file(&dir, "config", configuration(&[jwt]).to_string()));
    assert!(super::config(&[&flag]).is_err());
    assert!(super::config(&[&egress("cluster", "GRPC")]).is_err());
    assert!(super::config(&[&egress("etcd", "HTTPConnect")]).is_err());
    let server = start(&[&flag, &egress("cluster", "HTTPConnect")]).await;
    assert!(whoami(&server, &key.sign(&issuer.claims(json!({})))).await.is_some());
    assert_eq!(connects.try_recv().unwrap().lines().next(), Some(expected.as_str()));
}
