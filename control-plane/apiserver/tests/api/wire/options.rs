//! The options of each verb, and what a delete returns.

use serde_json::json;

use super::{ADMIN, MAPS, warnings};
use crate::client::{Server, text};

#[tokio::test]
async fn invalid_options_are_refused_with_all_their_causes() {
    let server = Server::start().await;
    server.config_map("a", json!({})).await;
    let long = format!("PUT /a?fieldManager={}", "é".repeat(65).replace('é', "%C3%A9"));
    for (request, kind, causes) in [
        (
            "POST ?dryRun=x&fieldManager=a%09",
            "Create",
            r#"[fieldManager: Invalid value: "a\t": invalid character U+0009 (at position 1), dryRun: Unsupported value: ["x"]: supported values: "All"]"#,
        ),
        ("POST ?dryRun", "Create", r#"dryRun: Unsupported value: [""]: supported values: "All""#),
        (&long, "Update", "fieldManager: Too long: may not be more than 128 bytes"),
        (
            "PUT /a?fieldValidation=strict",
            "Update",
            r#"fieldValidation: Unsupported value: "strict": supported values: "", "Ignore", "Strict", "Warn""#,
        ),
        ("PATCH /a?force=false", "Patch", "force: Forbidden: may not be specified for non-apply patch"),
        (
            "DELETE /a?propagationPolicy=Orphan&orphanDependents=true",
            "Delete",
            r#"propagationPolicy: Invalid value: "Orphan": orphanDependents and deletionPropagation cannot be both set"#,
        ),
        (
            "GET ?sendInitialEvents=true",
            "List",
            "sendInitialEvents: Forbidden: sendInitialEvents is forbidden for list",
        ),
        (
            "GET ?resourceVersionMatch=Exact&resourceVersion=0",
            "List",
            r#"resourceVersionMatch: Forbidden: resourceVersionMatch "exact" is forbidden for resourceVersion "0""#,
        ),
        (
            "GET ?watch&resourceVersionMatch=NotOlderThan",
            "List",
            "resourceVersionMatch: Forbidden: resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided",
        ),
    ] {
        let (method, rest) = request.split_once(' ').unwrap();
        let headers = [ADMIN, "content-type: application/merge-patch+json"];
        let reply = server.call(method, &format!("{MAPS}{rest}"), &headers, "".into()).await;
        let message = format!("{kind}Options.meta.k8s.io \"\" is invalid: {causes}");
        assert_eq!(reply.bad(), (422, "Invalid", message.as_str()), "{request}");
    }
    // A misspelt dry run must not delete.
    assert_eq!(server.delete(&format!("{MAPS}/a"), json!({ "dryRun": ["all"] })).await.code, 422);
    assert_eq!(server.delete(&format!("{MAPS}/a"), json!({ "dryRun": "All" })).await.code, 400);
    server.get(&format!("{MAPS}/a?dryRun=x&fieldValidation=x&includeObject=x")).await.good();
}

#[tokio::test]
async fn malformed_parameters_are_bad_requests() {
    let server = Server::start().await;
    let timeout = |problem| format!("invalid timeout specified in the request URL - time: {problem}");
    for (query, message) in [
        ("timeout=5", timeout(r#"missing unit in duration "5""#)),
        ("timeout=5x", timeout(r#"unknown unit "x" in duration "5x""#)),
        ("timeout=soon", timeout(r#"invalid duration "soon""#)),
        ("limit=x", r#"strconv.ParseInt: parsing "x": invalid syntax"#.to_owned()),
        (
            "fieldSelector=a=b",
            r#""a" is not a known field selector: only "metadata.name", "metadata.namespace""#.to_owned(),
        ),
    ] {
        assert_eq!(server.get(&format!("{MAPS}?{query}")).await.bad(), (400, "BadRequest", message.as_str()));
    }
    for query in ["timeout=32s", "timeout=0", "timeout=-1s", "limit=-1"] {
        server.get(&format!("{MAPS}?{query}")).await.good();
    }
    assert_eq!(server.get("/api/v1/namespaces/default?resourceVersion=99999999").await.code, 504);
    for path in ["pods/p/exec?command=ls&dryRun=x", "services/s/proxy/?dryRun=All"] {
        let reply = server.post(&format!("/api/v1/namespaces/default/{path}"), json!({})).await;
        assert_eq!(reply.bad(), (400, "BadRequest", "dryRun is not supported"));
    }
}

#[tokio::test]
async fn a_watch_can_skip_the_initial_events_and_has_no_deadline() {
    let server = Server::start().await;
    server.config_map("old", json!({})).await;
    let query = "watch&sendInitialEvents=false&resourceVersionMatch=NotOlderThan&timeout=1ns";
    let mut events = server.watch(&format!("{MAPS}?{query}")).await;
    server.config_map("new", json!({})).await;
    assert_eq!(events.told().await, ("ADDED".to_owned(), "new".to_owned()));
}

#[tokio::test]
async fn a_delete_answers_as_its_store_does() {
    let server = Server::start().await;
    let classes = "/apis/storage.k8s.io/v1/storageclasses";
    server.post(classes, json!({ "metadata": { "name": "a" }, "provisioner": "example.com/a" })).await.good();
    assert_eq!(server.delete(&format!("{classes}/a"), json!({})).await.good()["kind"], "StorageClass");
    server.post(MAPS, json!({ "metadata": { "name": "a", "finalizers": ["example.com/a"] } })).await.good();
    let path = format!("{MAPS}/a");
    assert_eq!(server.call("DELETE", &format!("{path}?uid=other"), &[ADMIN], "".into()).await.code, 409);
    assert_eq!(server.delete(&path, json!({ "propagationPolicy": "Foreground" })).await.code, 200);
    assert_eq!(server.delete(&path, json!({ "orphanDependents": false })).await.code, 202);
}

#[tokio::test]
async fn a_long_user_agent_is_cut_to_a_field_manager() {
    let server = Server::start().await;
    let agent = format!("user-agent: {}/1.0", "a".repeat(200));
    let body = json!({ "metadata": { "name": "a" }, "data": { "a": "b" } }).to_string();
    let made = server.call("POST", MAPS, &[ADMIN, &agent], body.into()).await.good();
    assert_eq!(text(&made, "/metadata/managedFields/0/manager"), "a".repeat(128));
}

#[tokio::test]
async fn a_deprecated_resource_warns_on_reads_and_errors() {
    let server = Server::start().await;
    let expected = [r#"299 - "v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice""#];
    for path in ["endpoints", "namespaces/default/endpoints/missing"] {
        assert_eq!(warnings(&server.get(&format!("/api/v1/{path}")).await), expected);
    }
    let watch = server.send("GET", "/api/v1/endpoints?watch", &[ADMIN], "".into()).await;
    assert_eq!(watch.headers()["warning"], expected[0]);
    assert_eq!(warnings(&server.get(MAPS).await), [""; 0]);
}
