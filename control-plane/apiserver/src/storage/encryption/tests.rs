use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::*;

/// Secrets as kube-apiserver 1.34 stored them: provider, key length and value. Each key is so many times `k`.
const UPSTREAM: &str = include_str!("upstream.txt");
const KEY: &[u8] = b"/registry/secrets/default/s";

fn provider(name: &str, length: usize) -> Value {
    json!({ name: { "keys": [{ "name": "a", "secret": STANDARD.encode("k".repeat(length)) }] } })
}

fn parse(resources: Value) -> Result<EncryptionConfig, EncryptionConfigError> {
    let file = json!({
        "apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": resources,
    });
    EncryptionConfig::parse(format!("\u{feff}{file}\r\n").as_bytes())
}

#[test]
fn every_provider_reads_what_upstream_stored_and_what_it_wrote() {
    assert_eq!(UPSTREAM.lines().count(), 7);
    for line in UPSTREAM.lines() {
        let [name, length, stored] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
        let providers = [provider(name, length.parse().unwrap())];
        let config = parse(json!([{ "resources": ["secrets"], "providers": providers }])).unwrap();
        let transformer = config.providers(KEY).unwrap().writer().unwrap();
        let stored = STANDARD.decode(stored).unwrap();
        let plain = transformer.decrypt(KEY, &stored).unwrap_or_else(|| panic!("{name} {length}"));
        assert!(String::from_utf8_lossy(&plain).contains("plaintextmarker"), "{name} {length}");
        for size in [0, 1, 15, 16, 17, plain.len()] {
            let own = transformer.encrypt(KEY, plain[..size].to_vec()).unwrap();
            assert_eq!(transformer.decrypt(KEY, &own).as_deref(), Some(&plain[..size]));
        }
        for cut in 0..stored.len() {
            let opened = transformer.decrypt(KEY, &stored[..cut]);
            // CBC is not authenticated: the end of a block may look like padding.
            assert!(opened.is_none() || name == "aescbc", "{name} {cut}");
        }
    }
}

#[test]
fn the_narrowest_rule_counts() {
    let config = parse(json!([
        { "resources": ["events", "things.example.com"], "providers": [{ "identity": {} }] },
        { "resources": ["*.", "*.apiextensions.k8s.io"], "providers": [provider("aescbc", 32)] },
        { "resources": ["ingresses.networking.k8s.io"], "providers": [provider("secretbox", 32)] },
        { "resources": ["*.*"], "providers": [provider("aesgcm", 32), { "identity": {} }] },
    ]));
    let config = config.unwrap();
    for (key, expected) in [
        ("events/a/b", None),
        ("example.com/things/a/b", None),
        ("minions/n", Some("aescbc")),
        ("services/specs/a/b", Some("aescbc")),
        ("apiextensions.k8s.io/customresourcedefinitions/a", Some("aescbc")),
        ("ingress/a/b", Some("secretbox")),
        ("deployments/a/b", Some("aesgcm")),
        ("example.com/secrets/a", Some("aesgcm")),
    ] {
        let writer = config.providers(format!("{ROOT}{key}").as_bytes()).unwrap().writer();
        let stored = writer.map(|writer| writer.encrypt(b"", Vec::new()).unwrap());
        let name = stored.as_ref().and_then(|stored| stored.split(|byte| *byte == b':').nth(2));
        assert_eq!(name, expected.map(str::as_bytes), "{key}");
    }
}

#[test]
fn what_cannot_be_used_is_named_without_its_secret() {
    let secrets = |providers: Value| json!([{ "resources": ["secrets"], "providers": providers }]);
    let named = |names: Value| json!([{ "resources": names, "providers": [{ "identity": {} }] }]);
    for (resources, expected) in [
        (json!([]), "at least one resource"),
        (secrets(json!([])), "at least one provider"),
        (secrets(json!([{ "kms": { "name": "a" } }])), "providers[0].kms.apiVersion: must be v2"),
        (secrets(json!([{ "kms": { "apiVersion": "v2", "name": "a", "endpoint": "a" } }])), "kms.endpoint"),
        (secrets(json!([{ "identity": {}, "aesgcm": {} }])), "exactly one"),
        (secrets(json!([{ "aesgcm": {} }])), "at least one key"),
        (secrets(json!([provider("secretbox", 16)])), "got 16"),
        (secrets(json!([{ "aescbc": { "keys": [{ "name": "a", "secret": "hunter2!" }] } }])), "base64"),
        (secrets(json!([{ "aescbc": { "keys": ["hunter2"] } }])), "wrong type"),
        (
            secrets(json!([{ "aescbc": { "keys": [{ "secret:hunter2": null }] } }])),
            "expected `name` or `secret`",
        ),
        (named(json!(["Secrets"])), "capital letters"),
        (named(json!(["*"])), "use '*.'"),
        (named(json!(["secrets.*"])), "across groups"),
        (named(json!(["*.", "secrets"])), "masked"),
    ] {
        let error = parse(resources).err().expect(expected).to_string();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
    }
}
