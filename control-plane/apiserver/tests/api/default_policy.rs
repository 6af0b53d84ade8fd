//! The default roles and bindings: they equal those recorded from kube-apiserver (`identities/record.sh`), and
//! every start reconciles them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Value, json};
use skiff_apiserver::auth::Rule;
use skiff_apiserver::object::text;
use skiff_test_support::wait::expect_that;

use crate::client::Server;
use crate::identities::cluster::{Cluster, file, read};
use crate::node::eventually;

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
const RECORDING: &str = "default-policy.txt";

/// An object, verbs or a field of it, and one value.
type Fact = [String; 3];

fn facts_of(plural: &str, object: &Value) -> Vec<Fact> {
    let name = [plural, text(object, "metadata.namespace"), text(object, "metadata.name")].join("/");
    let mut facts = Vec::new();
    let mut add = |what: &str, value: String| facts.push([name.clone(), what.to_owned(), value]);
    for field in ["labels", "annotations"] {
        for (key, value) in object["metadata"][field].as_object().into_iter().flatten() {
            add("has", format!("{key}={}", value.as_str().unwrap()));
        }
    }
    for selector in object["aggregationRule"]["clusterRoleSelectors"].as_array().into_iter().flatten() {
        add("has", selector.to_string());
    }
    for reference in object["subjects"].as_array().into_iter().flatten().chain(object.get("roleRef")) {
        add("binds", ["kind", "namespace", "name"].map(|field| text(reference, field)).join("/"));
    }
    for rule in Rule::all(object) {
        let names: Vec<String> = rule.names.iter().map(|name| format!("[{name}]")).collect();
        let names = if names.is_empty() { vec![String::new()] } else { names };
        let mut targets = rule.paths.clone();
        for (group, resource) in rule.groups.iter().flat_map(|g| rule.resources.iter().map(move |r| (g, r))) {
            let resource = if group.is_empty() { resource.clone() } else { format!("{resource}.{group}") };
            targets.extend(names.iter().map(|name| format!("{resource}{name}")));
        }
        for verb in &rule.verbs {
            targets.iter().for_each(|target| add(verb, target.clone()));
        }
    }
    facts
}

async fn facts(cluster: &Cluster) -> BTreeSet<Fact> {
    let mut facts = BTreeSet::new();
    for plural in ["clusterroles", "clusterrolebindings", "roles", "rolebindings"] {
        let list = cluster.get(&format!("{RBAC}/{plural}?labelSelector=kubernetes.io/bootstrapping")).await;
        facts.extend(list["items"].as_array().unwrap().iter().flat_map(|object| facts_of(plural, object)));
    }
    facts
}

/// Each object's name, and below it lines of `VERB,VERB VALUE VALUE`.
fn format<'a>(facts: impl IntoIterator<Item = &'a Fact>) -> String {
    let mut objects = BTreeMap::<&str, BTreeMap<&str, Vec<&str>>>::new();
    for [object, what, value] in facts {
        objects.entry(object).or_default().entry(value).or_default().push(what);
    }
    let mut text = String::new();
    for (object, values) in objects {
        let mut lines = BTreeMap::<String, Vec<&str>>::new();
        values.into_iter().for_each(|(value, verbs)| lines.entry(verbs.join(",")).or_default().push(value));
        text += &format!("{object}\n");
        text.extend(lines.into_iter().map(|(verbs, values)| format!("  {verbs} {}\n", values.join(" "))));
    }
    text
}

/// Reads [`format`]'s lines into `facts`. One that begins with `-` removes its facts.
fn apply(text: &str, facts: &mut BTreeSet<Fact>) {
    let mut object = "";
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        let Some((verbs, values)) = line.get(2..).and_then(|rest| rest.split_once(' ')) else {
            object = line;
            continue;
        };
        for (verb, value) in
            verbs.split(',').flat_map(|verb| values.split(' ').map(move |value| (verb, value)))
        {
            let fact = [object, verb, value].map(str::to_owned);
            assert!(
                if line.starts_with('-') { facts.remove(&fact) } else { facts.insert(fact) },
                "no change: {line}"
            );
        }
    }
}

#[tokio::test]
async fn the_default_policy_is_upstreams() {
    let cluster = Cluster::start().await;
    if cluster.is_real() {
        // The aggregation controller fills `admin` last.
        let aggregated = ["clusterroles//admin", "get", "pods"].map(str::to_owned);
        let facts = eventually("the roles are aggregated", async || {
            expect_that(facts(&cluster).await, |facts| facts.contains(&aggregated))
        });
        return std::fs::write(file(RECORDING), format(&facts.await)).unwrap();
    }
    let (actual, mut expected) = (facts(&cluster).await, BTreeSet::new());
    apply(&read(RECORDING), &mut expected);
    apply(&read("default-policy-1.36.txt"), &mut expected);
    apply(&read("default-policy-skiff.txt"), &mut expected);
    let (missing, extra) = (format(expected.difference(&actual)), format(actual.difference(&expected)));
    assert!(actual == expected, "missing:\n{missing}\nnot upstream's:\n{extra}");
}

#[tokio::test]
async fn a_start_restores_what_is_missing_and_keeps_what_was_added() {
    let server = Server::start().await;
    let patch = async |path: &str, patch: Value| {
        server.patch(&format!("{RBAC}/{path}"), "merge-patch+json", &patch.to_string()).await.good()
    };
    let get = async |path: &str| server.get(&format!("{RBAC}/{path}")).await.good();
    let own_rule = json!({ "verbs": ["get"], "nonResourceURLs": ["/own"] });
    let untouched = get("clusterroles/system:node").await;
    let monitoring = get("clusterroles/system:monitoring").await;
    patch("clusterroles/system:monitoring", json!({ "metadata": { "labels": null }, "rules": [own_rule] }))
        .await;
    let jane = json!({ "kind": "User", "apiGroup": "rbac.authorization.k8s.io", "name": "jane" });
    patch("clusterrolebindings/system:discovery", json!({ "subjects": [jane] })).await;
    let deleted = "namespaces/kube-system/roles/system:controller:token-cleaner";
    server.delete(&format!("{RBAC}/{deleted}"), json!({})).await.good();
    server.delete(&format!("{RBAC}/clusterrolebindings/system:basic-user"), json!({})).await.good();
    let rebound = json!({ "metadata": { "name": "system:basic-user" }, "roleRef": { "kind": "ClusterRole", "name": "view" } });
    server.post(&format!("{RBAC}/clusterrolebindings"), rebound).await.good();
    let protections = [
        ("clusterroles/system:heapster", "rbac.authorization.kubernetes.io/autoupdate"),
        ("clusterroles/system:kube-dns", "rbac.authorization.k8s.io/autoupdate"),
    ];
    for (role, key) in protections {
        patch(role, json!({ "metadata": { "annotations": { key: "false" } }, "rules": [own_rule] })).await;
    }
    let dead = json!({
        "name": "dead.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"],
        "rules": [{ "apiGroups": ["rbac.authorization.k8s.io"], "apiVersions": ["*"], "operations": ["*"], "resources": ["*"] }],
        "clientConfig": { "service": { "namespace": "default", "name": "missing" } },
    });
    for kind in ["mutating", "validating"] {
        let path = format!("/apis/admissionregistration.k8s.io/v1/{kind}webhookconfigurations");
        server.post(&path, json!({ "metadata": { "name": "dead" }, "webhooks": [dead] })).await.good();
    }

    tokio::time::timeout(Duration::from_secs(120), server.api.prepare()).await.expect("no webhook blocks it");

    let restored = get("clusterroles/system:monitoring").await;
    assert_eq!(
        restored["rules"].as_array().unwrap().split_first(),
        Some((&own_rule, &monitoring["rules"].as_array().unwrap()[..]))
    );
    assert_eq!(restored["metadata"]["labels"], monitoring["metadata"]["labels"]);
    let subjects = get("clusterrolebindings/system:discovery").await["subjects"].take();
    assert_eq!((&subjects[0], text(&subjects[1], "name")), (&jane, "system:authenticated"));
    get(deleted).await;
    assert_eq!(get("clusterrolebindings/system:basic-user").await["roleRef"]["name"], "system:basic-user");
    for (role, _) in protections {
        assert_eq!(get(role).await["rules"], json!([own_rule]), "{role}");
    }
    assert_eq!(get("clusterroles/system:node").await, untouched);
}
