//! What is decided without a cluster: configuration, commands, repairs and messages.

use serde_json::{Value, json};
use skiff_kube::{Object, ObjectKey};

use crate::command::Commands;
use crate::config::{Config, ConfigError, Data, Inputs};
use crate::job::{JobBuilder, api_address};
use crate::names::{CONFIG_HASH, Names, hash_label};
use crate::release::{Action, Release};
use crate::source::{self, Source};
use crate::status::Failure;
use crate::types::{FailurePolicy, HelmChart, Overridable, Status};
use crate::{manifest, progress};

/// Secrets by name.
impl Inputs for Value {
    fn secret(&self, name: &str) -> Option<Data> {
        let data = self.get(name)?.as_object()?.iter();
        Some(data.map(|(key, value)| (key.clone(), value.as_str().unwrap().into())).collect())
    }

    fn config_map(&self, _: &str) -> Option<Data> {
        None
    }
}

fn from<T: serde::de::DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn chart(spec: Value) -> HelmChart {
    from(json!({"metadata": {"name": "app", "namespace": "ns", "uid": "u"}, "spec": spec}))
}

fn config(chart: &HelmChart, secrets: &Value) -> Result<Config, ConfigError> {
    Config::new(chart, &Overridable::default(), secrets, "image")
}

/// The Job and the Secret of an upgrade.
fn objects(spec: Value, secrets: &Value, was_client_side: bool) -> (Value, Data) {
    let chart = &chart(spec);
    let (config, source) =
        (&config(chart, secrets).unwrap(), &Source::new(chart, secrets, "[fd43::1]:443").unwrap());
    let builder = JobBuilder {
        commands: Commands { chart, config, source, action: Action::Upgrade, was_client_side },
        names: &Names::of(&chart.key()),
        api: "[fd43::1]:443".parse().unwrap(),
        proxy: &[("HTTPS_PROXY".to_owned(), "http://me:hunter2@proxy.test".to_owned())],
    };
    let data = builder.secret().data.unwrap().into_iter().map(|(key, value)| (key, value.0));
    (json!(builder.job(1, "")), data.collect())
}

fn args(spec: Value, was_client_side: bool) -> Vec<String> {
    from(
        objects(spec, &json!({}), was_client_side).0["spec"]["template"]["spec"]["containers"][0]["args"]
            .clone(),
    )
}

#[test]
fn set_keeps_types_and_commas_and_the_chart_is_never_an_option() {
    let set = json!({"a": 1, "b": "NULL", "c": "1", "d": r"x,y\,z\\,", "e": "$(HOME)"});
    let args = args(json!({"chart": "--help", "set": set}), false);
    let expected = [
        "--set=a=1",
        "--set=b=NULL",
        "--set-string=c=1",
        r"--set-string=d=x\,y\,z\\\,",
        "--set-string=e=$$(HOME)",
        "--",
        "app",
        "--help",
    ];
    assert_eq!(args[args.len() - expected.len()..], expected);
}

#[test]
fn conflicts_are_forced_only_with_server_side_apply() {
    for (mode, was_client_side, expected) in
        [("auto", false, true), ("auto", true, false), ("true", true, true), ("false", false, false)]
    {
        let args = args(json!({"chart": "a", "serverSide": mode, "forceConflicts": true}), was_client_side);
        assert!(args.contains(&format!("--server-side={expected}")), "{args:?}");
        assert_eq!(args.contains(&"--force-conflicts".to_owned()), expected, "{args:?}");
    }
}

#[test]
fn a_bootstrap_job_uses_an_address_that_the_server_listens_on() {
    for (service, listen, expected) in [
        ("10.43.0.1:443", "0.0.0.0:6443", "127.0.0.1:6443"),
        ("10.43.0.1:443", "[::]:6443", "127.0.0.1:6443"),
        ("10.43.0.1:443", "192.0.2.1:7443", "192.0.2.1:7443"),
        ("[fd43::1]:443", "[::]:6443", "[::1]:6443"),
        ("[fd43::1]:443", "0.0.0.0:6443", "127.0.0.1:6443"),
    ] {
        let address = |bootstrap| api_address(service.parse().unwrap(), bootstrap, listen.parse().unwrap());
        assert_eq!([address(true).to_string(), address(false).to_string()], [expected, service]);
    }
}

#[test]
fn credentials_are_in_the_secret_and_not_in_the_job() {
    let secrets = json!({"login": {"username": "me", "password": "hunter2\r\n"}});
    for (spec, key, content) in [
        (
            json!({"chart": "https://me:hunter2@%{KUBERNETES_API}%/a.tgz"}),
            "CHART",
            "https://me:hunter2@[fd43::1]:443/a.tgz",
        ),
        (json!({"chart": "a", "repo": "https://me:hunter2@repo.test"}), "repositories.yaml", "me:hunter2@"),
        (
            json!({"chart": "a", "repo": "https://repo.test", "authSecret": {"name": "login"}}),
            "repositories.yaml",
            r#""hunter2""#,
        ),
        (json!({"chart": "a"}), "NO_PROXY", "fd43::1,"),
    ] {
        assert!(!source::describe(&chart(spec.clone())).contains("hunter2"));
        let (job, data) = objects(spec, &secrets, false);
        assert!(!job.to_string().contains("hunter2"), "{job}");
        assert!(String::from_utf8_lossy(&data[key]).contains(content), "{key}");
    }
}

#[test]
fn an_error_is_redacted_and_bounded() {
    let secrets = json!({"s": {"k": "database:\r\n  token: \"s3cr3t-token\"\r\n  port: 80\r\n"}});
    let config =
        config(&chart(json!({"chart": "a", "valuesSecrets": [{"name": "s", "keys": ["k"]}]})), &secrets);
    let text = "database: s3cr3t-token on 80 from https://a:b@host/x@y with pw";
    let redacted = source::redact(text, &config.unwrap(), &["pw".to_owned()]);
    assert_eq!(redacted, "database: [redacted] on 80 from https://[redacted]@host/x@y with [redacted]");

    let mut status = Status::default();
    status.failed(Failure::Job, &"€".repeat(1000));
    assert_eq!(status.failure().unwrap().message.len(), 2046);
}

#[test]
fn a_pod_fails_with_helms_error_or_its_exit_code() {
    let failure = |ended: Value| {
        let container = json!({"name": "helm", "state": {"terminated": ended}});
        progress::failure(&from(json!({"status": {"containerStatuses": [container]}}))).unwrap()
    };
    assert_eq!(failure(json!({"exitCode": 1, "message": "Installing.\nError: a\n  b\n"})), "Error: a\n  b");
    assert_eq!(
        failure(json!({"exitCode": 137, "reason": "OOMKilled"})),
        "helm ended with exit code 137 (OOMKilled)"
    );
}

#[test]
fn the_hash_covers_watched_values_and_no_credentials() {
    let secrets = [
        json!({"name": "watched", "keys": ["k"]}),
        json!({"name": "ignored", "keys": ["k"], "ignoreUpdates": true}),
    ];
    let chart =
        chart(json!({"chart": "a", "repo": "r", "authSecret": {"name": "login"}, "valuesSecrets": secrets}));
    let hash = |secrets: Value| config(&chart, &secrets).unwrap().hash;
    let first = hash(json!({"watched": {"k": "a: 1"}}));
    assert_eq!(
        first,
        hash(
            json!({"watched": {"k": "a: 1", "l": ""}, "ignored": {"k": "b: 1"}, "login": {"password": "p"}})
        )
    );
    assert_ne!(first, hash(json!({"watched": {"k": "a: 2"}})));
}

#[test]
fn an_invalid_field_is_named_and_does_not_prevent_an_uninstall() {
    for (field, value, part) in [
        ("helmVersion", json!("v2"), "spec.helmVersion \"v2\""),
        ("chart", json!(" "), "neither spec.chart"),
        ("timeout", json!("300"), "spec.timeout is invalid"),
        ("targetNamespace", json!("A/b"), "spec.targetNamespace is invalid"),
        ("securityContext", json!({"runAsUser": "me"}), "spec.securityContext is invalid"),
        ("podSecurityContext", json!({"seccompProfile": {"type": "a", "typo": 1}}), "unknown field \"typo\""),
        ("valuesSecrets", json!([{"name": "s", "keys": ["k"]}]), "has no key \"k\""),
    ] {
        let mut spec = json!({"chart": "a"});
        spec[field] = value;
        let error = config(&chart(spec.clone()), &json!({"s": {}})).unwrap_err().to_string();
        assert!(error.contains(part), "{error}");
        let uninstall = Config::for_uninstall(&chart(spec), "image");
        assert_eq!((uninstall.timeout, uninstall.security_context), (None, None));
    }
    let wrapped = config(&chart(json!({"chartContent": "YW\r\nJj\n"})), &json!({}));
    assert_eq!(wrapped.unwrap().archive.unwrap(), b"abc");
}

#[test]
fn the_jobs_of_long_names_are_valid_and_distinct() {
    let job =
        |last: char| Names::of(&ObjectKey::new("ns", &format!("{}{last}", "a".repeat(52)))).job(false).name;
    assert_eq!(job('b').len(), 63);
    assert_ne!(job('b'), job('c'));
}

const STATELESS: &str = "---\n# Source: a\napiVersion: apps/v1\nkind: \"Deployment\"\r\n---\n# Source: b\n";
const CLAIM: &str = "\n---\napiVersion: v1\nkind: PersistentVolumeClaim\n";

fn release(statuses: &[&str], manifest: &str, hash: &str) -> Release {
    let revision = |status| from(json!({"labels": {"status": status, CONFIG_HASH: hash_label(hash)}}));
    let last = from(json!({"info": {"status": statuses.last()}, "manifest": manifest}));
    Release { history: statuses.iter().map(revision).collect(), last }
}

#[test]
fn a_release_that_ran_or_holds_data_is_never_uninstalled() {
    let config = Config { hash: "NEW".to_owned(), ..Config::default() };
    assert_eq!(release(&["failed"], STATELESS, "OLD").action(&config), Action::Reinstall);
    assert_eq!(release(&["failed"], STATELESS, "NEW").action(&config), Action::Replace);
    for data in [CLAIM, "\n---\napiVersion: db.test/v1\nkind: Service", "\n---\n{\"kind\": \"Namespace\"}"] {
        assert_eq!(
            release(&["failed"], &format!("{STATELESS}{data}"), "OLD").action(&config),
            Action::Replace
        );
    }
    for history in
        [&["deployed", "failed"][..], &["superseded", "failed"], &["uninstalling"], &["pending-upgrade"]]
    {
        assert_eq!(release(history, STATELESS, "OLD").action(&config), Action::Upgrade, "{history:?}");
    }
    let retry = Config { failure_policy: FailurePolicy::Retry, ..config };
    assert_eq!(release(&["failed"], STATELESS, "OLD").action(&retry), Action::Upgrade);
}

#[test]
fn an_interruption_is_repaired_and_does_not_abort() {
    let abort = Config { failure_policy: FailurePolicy::Abort, ..Config::default() };
    for (history, repaired) in [
        (&["pending-install"][..], "failed"),
        (&["deployed", "pending-upgrade"], "failed"),
        (&["deployed", "pending-rollback"], "failed"),
        (&["superseded", "pending-upgrade"], "superseded"),
        (&["uninstalling"], "superseded"),
    ] {
        let mut release = release(history, "", "");
        assert!(release.repair() && !release.repair() && !release.is_aborted(&abort), "{history:?}");
        assert_eq!(release.last.info.status, repaired);
    }
    let mut failed = release(&["deployed", "failed"], "", "");
    assert!(!failed.repair() && failed.is_aborted(&abort));
    failed.last.info.description = r#"Upgrade "app" failed: context canceled"#.to_owned();
    assert!(!failed.is_aborted(&abort));
}

#[test]
fn only_unserved_kinds_leave_a_manifest() {
    let manifest = format!("{STATELESS}{CLAIM}");
    assert_eq!(manifest::without_unserved(&manifest, |_, kind| kind == "Deployment").unwrap(), STATELESS);
    assert_eq!(manifest::without_unserved(&manifest, |_, _| true), None);
}

#[test]
fn values_that_multiply_a_secret_end_at_a_limit() {
    let secrets = json!({"s": {"large": "x".repeat(600_000), "small": "a: 1"}});
    let error = |key: &str, times| {
        config(
            &chart(json!({"chart": "c", "valuesSecrets": [{"name": "s", "keys": vec![key; times]}]})),
            &secrets,
        )
        .err()
    };
    assert_eq!((error("large", 1), error("small", 100)), (None, None));
    assert_eq!(error("large", 2), Some(ConfigError::ValuesTooLarge));
    assert_eq!(error("small", 101), Some(ConfigError::TooMany { field: "valuesSecrets", limit: 100 }));
}
