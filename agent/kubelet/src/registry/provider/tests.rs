use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use super::*;

const API_VERSION: &str = "credentialprovider.kubelet.k8s.io/v1";

fn provider(extra: Value) -> Value {
    let mut provider = json!({"name": "sh", "matchImages": ["*.test"], "defaultCacheDuration": "1h", "apiVersion": API_VERSION});
    provider.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
    provider
}

fn load(dir: &Path, providers: &[Value]) -> (Vec<config::Spec>, Vec<String>) {
    let file = json!({"apiVersion": "kubelet.config.k8s.io/v1", "kind": "CredentialProviderConfig", "providers": providers});
    fs::write(dir.join("providers.json"), format!("\u{feff}{file:#}").replace('\n', "\r\n")).unwrap();
    let (specs, errors) = config::load(dir);
    (specs, errors.iter().map(|(_, error)| error.to_string()).collect())
}

/// One that appends its requests to the file `requests`.
fn responding(dir: &Path, key_type: &str, life: Option<&str>) -> Plugin {
    let response = json!({
        "apiVersion": API_VERSION, "kind": "CredentialProviderResponse", "cacheKeyType": key_type,
        "cacheDuration": life, "auth": {"*.test": {"username": "me", "password": "s3cret"}},
    });
    let extra = json!({
        "args": ["-c", r#"cat >>"$0/requests"; echo "$RESPONSE""#, dir],
        "env": [{"name": "RESPONSE", "value": response.to_string()}],
        "tokenAttributes": {"serviceAccountTokenAudience": "a", "cacheType": "ServiceAccount", "requireServiceAccount": false},
    });
    Plugin::new(load(dir, &[provider(extra)]).0.remove(0), Path::new("/bin"))
}

fn identity(scope: &str, token: &str) -> Identity {
    Identity { scope: scope.to_owned(), token: token.to_owned(), annotations: BTreeMap::new() }
}

#[tokio::test]
async fn a_response_is_cached_as_widely_as_it_says_and_never_across_accounts() {
    for (key_type, life, runs) in
        [("Global", None, 2), ("Registry", None, 3), ("Image", None, 4), ("Global", Some("0s"), 5)]
    {
        let dir = tempfile::tempdir().unwrap();
        let plugin = responding(dir.path(), key_type, life);
        for repository in ["a.test/x", "a.test/x", "a.test/y", "b.test/x"] {
            let auth = plugin.provide(repository, Some(&identity("one", "t"))).await.unwrap();
            assert_eq!(auth["*.test"].password, "s3cret");
        }
        plugin.provide("a.test/x", Some(&identity("two", "t"))).await.unwrap();
        assert_eq!(
            fs::read_to_string(dir.path().join("requests")).unwrap().lines().count(),
            runs,
            "{key_type}"
        );
        let echoed = plugin.provide("a.test/x", Some(&identity("three", "s3cret"))).await;
        assert!(matches!(echoed, Err(PluginError::SharedToken)));
    }
}

#[tokio::test]
async fn a_failure_shows_nothing_of_the_output() {
    let dir = tempfile::tempdir().unwrap();
    for (script, expected) in
        [("echo s3cret", "not a CredentialProviderResponse"), ("echo s3cret >&2; exit 3", "status: 3")]
    {
        let spec = load(dir.path(), &[provider(json!({"args": ["-c", script]}))]).0.remove(0);
        let error =
            Plugin::new(spec, Path::new("/bin")).provide("a.test/x", None).await.err().unwrap().to_string();
        assert!(error.contains(expected) && !error.contains("s3cret"), "{error}");
    }
}

#[test]
fn an_invalid_provider_is_named_by_its_field_and_costs_no_other() {
    let dir = tempfile::tempdir().unwrap();
    for (field, value) in
        [("name", "../sh"), ("env", "s3cret"), ("defaultCacheDuration", "1 day"), ("tokenAtributes", "")]
    {
        let (specs, errors) = load(dir.path(), &[provider(json!({field: value})), provider(json!({}))]);
        assert!(specs.len() == 1 && errors[0].contains(field) && !errors[0].contains("s3cret"), "{errors:?}");
    }
}
