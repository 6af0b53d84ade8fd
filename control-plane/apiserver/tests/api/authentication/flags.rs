//! Token files, anonymous requests, and flags and files that are refused.

use bytes::Bytes;
use serde_json::json;

use super::oidc::configuration;
use super::{config, file, review, start, whoami};

#[tokio::test]
async fn a_token_file_reads_the_same_however_it_was_saved() {
    let dir = tempfile::tempdir().unwrap();
    let clean = "hush1,jane,1,\"a,b\"\nhush2,joe,2\n";
    let untidy =
        "\u{feff}token,user,uid\r\n#old,joe,2\r\n\r\nhush1, jane, 1, \"a, b\"\r\n\"hush2\",joe,2,\r\n,,,";
    let utf16: Vec<u8> = untidy.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for content in [clean.as_bytes(), untidy.as_bytes(), &utf16] {
        let flag = format!("token-auth-file={}", file(&dir, "tokens", content));
        assert!(!format!("{:?}", config(&[&flag])).contains("hush"));
        let server = start(&[&flag]).await;
        let jane = json!({ "username": "jane", "uid": "1", "groups": ["a", "b", "system:authenticated"] });
        assert_eq!(whoami(&server, "hush1").await, Some(jane));
        assert_eq!(whoami(&server, "hush2").await.unwrap()["groups"], json!(["system:authenticated"]));
        for wrong in ["hush", "token", "#old", ""] {
            assert_eq!(whoami(&server, wrong).await, None, "{wrong}");
        }
        assert!(review(&server, "hush1", &["vault"]).await["authenticated"].is_null());
    }
}

#[tokio::test]
async fn anonymous_requests_get_as_far_as_configured() {
    let dir = tempfile::tempdir().unwrap();
    let mut conditions = configuration(&[]);
    conditions["anonymous"] = json!({ "enabled": true, "conditions": [{ "path": "/version" }] });
    let conditions = format!("authentication-config={}", file(&dir, "config", conditions.to_string()));
    assert!(config(&[&conditions, "anonymous-auth=false"]).is_err());
    for (flags, expected) in [
        (vec![], [200, 401, 401]),
        (vec!["anonymous-auth=false"], [401, 401, 401]),
        (vec!["anonymous-auth=true"], [200, 200, 403]),
        (vec![conditions.as_str()], [401, 200, 401]),
    ] {
        let server = start(&flags).await;
        for (path, code) in ["/livez", "/version", "/api/v1/pods"].into_iter().zip(expected) {
            assert_eq!(server.call("GET", path, &[], Bytes::new()).await.code, code, "{flags:?} {path}");
            let wrong = server.call("GET", path, &["authorization: Bearer wrong"], Bytes::new()).await;
            assert_eq!(wrong.code, 401, "a wrong token is never anonymous");
        }
    }
}

#[tokio::test]
async fn the_first_valid_credential_counts_and_a_certificate_comes_first() {
    const CERTIFICATE: &str = "x-test-certificate: admin";
    const BASIC: &str = "authorization: Basic YTpi";
    const UPGRADE: [&str; 2] = ["connection: upgrade", "upgrade: websocket"];
    let dir = tempfile::tempdir().unwrap();
    let tokens = format!("token-auth-file={}", file(&dir, "tokens", "hush1,jane,1\nhush2,joe,2\n"));
    let server = start(&[&tokens, "anonymous-auth=true"]).await;
    let [jane, wrong] = ["authorization: bearer hush1", "authorization: Bearer wrong"];
    let [joe, garbled] = ["aHVzaDI", "!"]
        .map(|token| format!("sec-websocket-protocol: base64url.bearer.authorization.k8s.io.{token}, other"));
    for (headers, expected) in [
        (vec![CERTIFICATE, jane], "system:admin"),
        (vec![CERTIFICATE, wrong], "system:admin"),
        (vec![CERTIFICATE, BASIC], "system:admin"),
        (vec![CERTIFICATE, &joe], "system:admin"),
        (vec![jane, &joe], "jane"),
        (vec![wrong, &joe], "joe"),
        (vec![BASIC, &joe], "joe"),
        (vec![BASIC], "system:anonymous"),
        (vec!["authorization: Bearer"], "system:anonymous"),
        (vec![wrong], "nobody"),
        (vec![garbled.as_str()], "nobody"),
    ] {
        // The refusal of an impersonation names the user; only the administrator gets no refusal.
        let all = [&headers[..], &UPGRADE, &["impersonate-user: system:kube-scheduler"]].concat();
        let reply = server.call("GET", "/version", &all, Bytes::new()).await;
        let user = match reply.code {
            200 => "system:admin",
            401 => "nobody",
            _ => reply.bad().2.split("User \"").nth(1).unwrap().split('"').next().unwrap(),
        };
        assert_eq!(user, expected, "{headers:?}");
    }
}

#[track_caller]
fn assert_refused(flags: &[&str], cause: &str) {
    let error = config(flags).expect_err(cause).to_string();
    assert!(error.contains(cause) && !error.contains("hush"), "{cause}: {error}");
}

#[test]
fn wrong_flags_and_files_are_refused_by_name() {
    let (url, id) = ("oidc-issuer-url=https://a.example", "oidc-client-id=a");
    assert_refused(&["anonymous-auth=no"], "anonymous-auth");
    assert_refused(&[url], "must be specified together");
    assert_refused(&["oidc-issuer-url=http://a.example", id], "URL scheme must be https");
    assert_refused(&[url, id, "oidc-signing-algs=HS256"], "oidc-signing-algs");
    assert_refused(&[url, id, "oidc-required-claim=a"], "claim=value");
    assert_refused(&[url, id, "authentication-config=a"], "mutually exclusive");
    assert_refused(&[url, id, "service-account-issuer=https://a.example"], "must not overlap");
    assert_refused(&["service-account-max-token-expiration=59m"], "between 1 hour");
    assert_refused(&["service-account-jwks-uri=http://a.example"], "https");
    assert_refused(&["authentication-token-webhook-version=v2"], "v1 or v1beta1");
    assert_refused(&["token-auth-file=/nonexistent"], "cannot read /nonexistent");

    let dir = tempfile::tempdir().unwrap();
    let with = |flag: &str, content: &str| format!("{flag}={}", file(&dir, "file", content));
    assert_refused(&[url, id, &with("oidc-ca-file", "text")], "no PEM certificate");
    assert_refused(&[&with("token-auth-file", "a,b,c\nhush;jane;1")], "line 2: expected at least 3 columns");
    assert_refused(&[&with("token-auth-file", "hush,jane,1,\"a")], "quote is not closed");
    assert_refused(&[&with("authentication-config", "")], "found 0");
    assert_refused(&[&with("authentication-config", "kind: Policy")], "kind: Unsupported value");
    assert_refused(&[&with("authentication-config", "jwt: []\njwt: []")], "already set");
    let webhook = "authentication-token-webhook-config-file";
    assert_refused(&[&with(webhook, "kind: Config")], "current-context is not set");
    let kubeconfig = "current-context: c\ncontexts: [{name: c, context: {cluster: c, user: u}}]\n\
                      clusters: [{name: c, cluster: {server: 'https://a.example'}}]\nusers: [{name: u, user: USER}]";
    assert_refused(
        &[&with(webhook, &kubeconfig.replace("USER", "{exec: {command: a}}"))],
        "exec is not supported",
    );
    assert_refused(&[&with(webhook, &kubeconfig.replace("USER", "hush"))], "users[0].user: expected");
}

#[test]
fn a_configuration_is_validated_field_by_field() {
    let dir = tempfile::tempdir().unwrap();
    let flag =
        |jwt: &[_]| format!("authentication-config={}", file(&dir, "config", configuration(jwt).to_string()));
    let good = json!({
        "issuer": { "url": "https://a.example", "audiences": ["a"], "discoveryURL": null },
        "claimMappings": { "username": { "claim": "sub", "prefix": "" }, "extra": null },
        "claimValidationRules": null,
        "userValidationRules": null,
    });
    config(&[&flag(std::slice::from_ref(&good))]).unwrap();
    assert_refused(&[&flag(&[good.clone(), good.clone()])], "jwt[1].issuer.url: Duplicate value");
    assert_refused(&[&flag(&vec![good.clone(); 65])], "at most 64");
    let extra = |key: &str| json!([{ "key": key, "valueExpression": "'a'" }]);
    for (pointer, value, cause) in [
        ("/issuer", json!({ "URL": "https://a.example" }), "unknown field `URL`"),
        ("/issuer/url", json!("https://a:hush@a.example"), "username or password"),
        ("/issuer/url", json!("https://a.example?a"), "must not contain a query"),
        ("/issuer/discoveryURL", json!("https://a.example/"), "must be different from URL"),
        ("/issuer/audiences", json!([]), "audiences: Required value"),
        ("/issuer/audiences", json!(["a", "b"]), "must be MatchAny"),
        ("/claimMappings/username", json!({}), "claim or expression is required"),
        ("/claimMappings/username", json!({ "claim": "sub" }), "prefix is required"),
        (
            "/claimMappings/username",
            json!({ "expression": "claims.sub", "prefix": "" }),
            "may not be specified",
        ),
        ("/claimMappings/username", json!({ "expression": "claims.email" }), "email_verified must be used"),
        ("/claimMappings/username", json!({ "expression": "user.name" }), "compilation failed"),
        ("/claimMappings/extra", extra("tenant"), "domain-prefixed path"),
        ("/claimMappings/extra", extra("a.example/A"), "must be lowercase"),
        ("/claimMappings/extra", extra("authentication.kubernetes.io/node-name"), "reserved for Kubernetes"),
        ("/claimValidationRules", json!([{ "claim": "a", "expression": "true" }]), "can't both be set"),
        ("/claimValidationRules", json!([{ "claim": "a" }, { "claim": "a" }]), "[1].claim: Duplicate"),
        ("/userValidationRules", json!([{ "expression": "claims.a" }]), "compilation failed"),
    ] {
        let mut wrong = good.clone();
        *wrong.pointer_mut(pointer).unwrap() = value;
        assert_refused(&[&flag(&[wrong])], cause);
    }
}
