//! Patches of all kinds, and fields that have managers.

use serde_json::json;

use crate::client::{Server, text};

const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

async fn deployment(server: &Server) {
    let containers = json!([{"name": "a", "image": "a:1"}, {"name": "b", "image": "b:1"}]);
    let object = json!({"metadata": {"name": "d"}, "spec": {
        "selector": {"matchLabels": {"a": "b"}},
        "template": {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": containers}},
    }});
    server.post(DEPLOYMENTS, object).await.good();
}

#[tokio::test]
async fn each_kind_of_patch_has_its_own_way_with_lists() {
    let server = Server::start().await;
    deployment(&server).await;
    let path = format!("{DEPLOYMENTS}/d");
    let one = r#"{"spec":{"template":{"spec":{"containers":[{"name":"b","image":"b:2"}]}}}}"#;
    let containers = |object: &serde_json::Value| {
        let containers = object["spec"]["template"]["spec"]["containers"].as_array().unwrap().clone();
        containers.iter().map(|container| text(container, "/image").to_owned()).collect::<Vec<_>>()
    };
    let merged = server.patch(&path, "strategic-merge-patch+json", one).await.good();
    assert_eq!(containers(&merged), ["a:1", "b:2"]);
    let first = r#"[{"op":"test","path":"/spec/replicas","value":1},{"op":"replace","path":"/spec/template/spec/containers/0/image","value":"a:3"}]"#;
    let patched = server.patch(&path, "json-patch+json", first).await.good();
    assert_eq!(containers(&patched), ["a:3", "b:2"]);
    let replaced = server.patch(&path, "merge-patch+json", one).await.good();
    assert_eq!(containers(&replaced), ["b:2"]);
    let unfit =
        server.patch(&path, "json-patch+json", r#"[{"op":"test","path":"/spec/replicas","value":7}]"#).await;
    assert_eq!(unfit.bad().0, 422);
    assert_eq!(server.patch(&path, "xml", "<a/>").await.bad().0, 415);
    assert_eq!(server.patch(&format!("{DEPLOYMENTS}/none"), "merge-patch+json", "{}").await.bad().0, 404);
}

#[tokio::test]
async fn applied_fields_have_managers() {
    let server = Server::start().await;
    let path = |manager: &str, more: &str| {
        format!("/api/v1/namespaces/default/configmaps/a?fieldManager={manager}{more}")
    };
    let map =
        |value: &str| format!("apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: a\ndata:\n  k: {value}\n");
    let made = server.patch(&path("one", ""), "apply-patch+yaml", &map("x")).await;
    assert_eq!(made.code, 201);
    let made = made.good();
    assert_eq!(text(&made, "/metadata/managedFields/0/manager"), "one");
    assert_eq!(text(&made, "/metadata/managedFields/0/operation"), "Apply");
    // The same again is no new version.
    let again = server.patch(&path("one", ""), "apply-patch+yaml", &map("x")).await;
    assert_eq!(
        (again.code, again.good()["metadata"]["resourceVersion"].clone()),
        (200, made["metadata"]["resourceVersion"].clone())
    );
    let conflict = server.patch(&path("two", ""), "apply-patch+yaml", &map("z")).await;
    assert_eq!((conflict.bad().0, conflict.bad().1), (409, "Conflict"));
    let cause = &conflict.body["details"]["causes"][0];
    assert_eq!((&cause["reason"], &cause["field"]), (&json!("FieldManagerConflict"), &json!(".data.k")));
    let forced = server.patch(&path("two", "&force=true"), "apply-patch+yaml", &map("z")).await.good();
    assert_eq!(forced["data"]["k"], "z");
    let nobody = server.patch("/api/v1/namespaces/default/configmaps/a", "apply-patch+yaml", &map("z")).await;
    assert_eq!(nobody.bad().0, 422);
}

#[tokio::test]
async fn a_configuration_says_nothing_about_fields_that_it_leaves_out() {
    let server = Server::start().await;
    let path =
        |manager: &str| format!("/apis/apps/v1/namespaces/default/deployments/a?fieldManager={manager}");
    let head = "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: a";
    let whole = format!(
        "{head}}}\nspec:\n  selector: {{matchLabels: {{a: b}}}}\n  template:\n    metadata: {{labels: {{a: b}}}}\n    \
         spec: {{containers: [{{name: a, image: a}}]}}\n"
    );
    let made = server.patch(&path("one"), "apply-patch+yaml", &whole).await.good();
    // The selector belongs to somebody as a whole, and is never left out of an object.
    let part = format!("{head}, annotations: {{x: z}}}}");
    let more = server.patch(&path("two"), "apply-patch+yaml", &part).await.good();
    assert_eq!((&more["spec"], &more["metadata"]["annotations"]["x"]), (&made["spec"], &json!("z")));
    let twice = format!("{part}\nspec: {{}}\nspec: {{}}\n");
    let twice =
        server.patch(&format!("{}&fieldValidation=Strict", path("two")), "apply-patch+yaml", &twice).await;
    assert!(twice.bad().2.starts_with("error strict decoding YAML: "), "{}", twice.body);
}

#[tokio::test]
async fn unknown_fields_are_refused_told_or_dropped() {
    let server = Server::start().await;
    let maps = "/api/v1/namespaces/default/configmaps";
    let map =
        |name: &str| json!({"kind": "ConfigMap", "apiVersion": "v1", "metadata": {"name": name}, "dato": {}});
    let strict = server.post(&format!("{maps}?fieldValidation=Strict"), map("a")).await;
    let (code, _, message) = strict.bad();
    assert_eq!(code, 400);
    assert!(message.ends_with("strict decoding error: unknown field \"dato\""), "{message}");
    let warned = server.post(&format!("{maps}?fieldValidation=Warn"), map("a")).await;
    assert_eq!(warned.headers["warning"], "299 - \"unknown field \\\"dato\\\"\"");
    assert!(warned.good().get("dato").is_none());
    let silent = server.post(&format!("{maps}?fieldValidation=Ignore"), map("b")).await;
    assert!(!silent.headers.contains_key("warning") && silent.good().get("dato").is_none());
}

#[tokio::test]
async fn a_body_that_does_not_fit_is_refused_in_the_words_of_its_decoder() {
    let (server, path) = (Server::start().await, format!("{DEPLOYMENTS}/d"));
    deployment(&server).await;
    for (kind, labels, words) in [
        ("strategic-merge-patch+json", json!("a"), "cannot restore map from string"),
        ("strategic-merge-patch+json", json!({"a": 1}), "cannot convert int64 to string"),
        ("strategic-merge-patch+json", json!({"a": true}), "unrecognized type: string"),
        ("merge-patch+json", json!("a"), "cannot unmarshal string"),
    ] {
        let reply = server.patch(&path, kind, &json!({"metadata": {"labels": labels}}).to_string()).await;
        assert!(reply.bad().2.contains(words), "{}", reply.body);
    }
    let headers = ["x-test-certificate: admin", "content-type: application/json"];
    let reply = server.call("PUT", &path, &headers, "a: b".into()).await;
    let (_, _, message) = reply.bad();
    assert!(message.contains("(must be of type Deployment)") && message.ends_with("(613a2062)"), "{message}");
}
