//! Who may what.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Value, json};
use skiff_test_support::wait::expect_eq;

use crate::client::{Reply, Server, text};
use crate::node::eventually;

const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

/// Makes an account; answers the header with its token.
async fn account(server: &Server, name: &str) -> String {
    server.post(ACCOUNTS, json!({"metadata": {"name": name}})).await.good();
    let made =
        server.post(&format!("{ACCOUNTS}/{name}/token"), json!({"spec": {"audiences": []}})).await.good();
    format!("authorization: Bearer {}", text(&made, "/status/token"))
}

async fn as_account(server: &Server, token: &str, method: &str, path: &str, body: Value) -> Reply {
    let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
    server.call(method, path, &[token], body).await
}

/// Asks until the roles are known: they are followed, not asked for.
async fn until(server: &Server, token: &str, path: &str, code: u16) {
    eventually(&format!("{path} gives {code}"), async || {
        expect_eq(as_account(server, token, "GET", path, Value::Null).await.code, code)
    })
    .await;
}

#[tokio::test]
async fn strangers_see_whether_it_is_well_and_nothing_else() {
    let server = Server::start().await;
    let ask = async |path: &str, headers: &[&str]| server.call("GET", path, headers, Bytes::new()).await;
    assert_eq!(ask("/readyz", &[]).await.body, "ok");
    for path in ["/version", "/metrics", "/readyz/ping", "/api/v1/namespaces/default/pods"] {
        assert_eq!(ask(path, &[]).await.bad(), (401, "Unauthorized", "Unauthorized"), "{path}");
    }
    // Whoever stands for a stranger may as little.
    let stranger = ["x-test-certificate: admin", "impersonate-user: system:anonymous"];
    let refused = ask("/api/v1/namespaces/default/pods", &stranger).await;
    let message = "pods is forbidden: User \"system:anonymous\" cannot list resource \"pods\" in API group \"\" in the \
                   namespace \"default\"";
    assert_eq!(refused.bad(), (403, "Forbidden", message));
    assert_eq!(
        ask("/api", &stranger).await.bad().2,
        "forbidden: User \"system:anonymous\" cannot get path \"/api\""
    );
    assert_eq!(ask("/version", &["authorization: Bearer nonsense"]).await.bad().0, 401);
    let known = ask("/api/v1/nodes", &["x-test-certificate: kube-controller-manager"]).await;
    assert_eq!(known.code, 200, "the controller manager may list everything: {}", known.body);
    assert_eq!(ask("/version", &["x-test-certificate: kube-scheduler"]).await.good()["minor"], "36");
    let verbose = server.get("/readyz?verbose").await;
    assert!(verbose.body.as_str().unwrap().ends_with("readyz check passed\n"), "{}", verbose.body);
}

#[tokio::test]
async fn who_knows_a_bootstrap_token_is_let_in() {
    let server = Server::start().await;
    let encode = |text: &str| STANDARD.encode(text);
    let secret = json!({
        "metadata": { "name": "bootstrap-token-abcdef" }, "type": "bootstrap.kubernetes.io/token",
        "data": {
            "token-id": encode("abcdef"), "token-secret": encode("0123456789abcdef"),
            "usage-bootstrap-authentication": encode("true"),
        },
    });
    let who = async |token: &str| {
        let review = json!({"kind": "SelfSubjectReview", "apiVersion": "authentication.k8s.io/v1"});
        let path = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
        as_account(&server, &format!("authorization: Bearer {token}"), "POST", path, review).await
    };
    let token = "abcdef.0123456789abcdef";
    assert_eq!(who(token).await.code, 401);
    server.post("/api/v1/namespaces/kube-system/secrets", secret).await.good();
    let known = who(token).await.good();
    assert_eq!(text(&known, "/status/userInfo/username"), "system:bootstrap:abcdef");
    assert!(
        known["status"]["userInfo"]["groups"].to_string().contains("\"system:bootstrappers\""),
        "{known}"
    );
    assert_eq!(who("abcdef.0123456789abcdee").await.code, 401);
}

#[tokio::test]
async fn an_account_may_what_its_roles_say() {
    let server = Server::start().await;
    let token = account(&server, "robot").await;
    let maps = "/api/v1/namespaces/default/configmaps";
    assert_eq!(as_account(&server, &token, "GET", maps, Value::Null).await.code, 403);
    let binding = json!({
        "metadata": {"name": "b"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "view"},
        "subjects": [{"kind": "ServiceAccount", "name": "robot"}],
    });
    server.post(&format!("{RBAC}/namespaces/default/rolebindings"), binding).await.good();
    until(&server, &token, maps, 200).await;
    assert_eq!(as_account(&server, &token, "GET", "/api/v1/configmaps", Value::Null).await.code, 403);
    assert_eq!(
        as_account(&server, &token, "GET", "/api/v1/namespaces/default/secrets", Value::Null).await.code,
        403
    );
    let who = json!({"kind": "SelfSubjectReview", "apiVersion": "authentication.k8s.io/v1"});
    let who = as_account(&server, &token, "POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews", who)
        .await
        .good();
    assert_eq!(text(&who, "/status/userInfo/username"), "system:serviceaccount:default:robot");
    // A token is good for as long as its account is there.
    server.delete(&format!("{ACCOUNTS}/robot"), json!({})).await.good();
    assert_eq!(as_account(&server, &token, "GET", maps, Value::Null).await.code, 401);
    server.post(ACCOUNTS, json!({"metadata": {"name": "robot"}})).await.good();
    assert_eq!(
        as_account(&server, &token, "GET", maps, Value::Null).await.code,
        401,
        "another one of that name"
    );
}

#[tokio::test]
async fn nobody_gives_more_than_he_has() {
    let server = Server::start().await;
    let token = account(&server, "robot").await;
    let binding = |name: &str, role: &str| {
        json!({
            "metadata": {"name": name},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role},
            "subjects": [{"kind": "ServiceAccount", "name": "robot", "namespace": "default"}],
        })
    };
    let bindings = format!("{RBAC}/namespaces/default/rolebindings");
    server.post(&bindings, binding("b", "admin")).await.good();
    until(&server, &token, &bindings, 200).await;
    let role = |verbs: &str| {
        let rules = json!([{"verbs": [verbs], "apiGroups": [""], "resources": ["configmaps"]}]);
        json!({"metadata": {"name": verbs.replace('*', "all")}, "rules": rules})
    };
    let roles = format!("{RBAC}/namespaces/default/roles");
    as_account(&server, &token, "POST", &roles, role("get")).await.good();
    let more = as_account(&server, &token, "POST", &roles, role("*")).await;
    assert!(more.bad().0 == 403 && more.bad().2.contains("not currently held"), "{}", more.body);
    as_account(&server, &token, "POST", &bindings, binding("c", "view")).await.good();
    assert_eq!(
        as_account(&server, &token, "POST", &bindings, binding("d", "cluster-admin")).await.bad().0,
        403
    );
}

#[tokio::test]
async fn who_may_can_be_somebody_else() {
    let server = Server::start().await;
    let admin = "x-test-certificate: admin";
    let ask = async |headers: &[&str]| server.call("GET", "/api/v1/nodes", headers, Bytes::new()).await;
    let jane = ask(&[admin, "impersonate-user: jane", "impersonate-group: devs"]).await;
    assert!(jane.bad().2.contains("User \"jane\" cannot list"), "{}", jane.body);
    assert_eq!(ask(&[admin, "impersonate-user: jane", "impersonate-group: system:masters"]).await.code, 200);
    let denied = ask(&["x-test-certificate: kube-scheduler", "impersonate-user: system:admin"]).await;
    assert!(denied.bad().2.contains("cannot impersonate"), "{}", denied.body);
    assert_eq!(ask(&[admin, "impersonate-group: devs"]).await.bad().0, 400);
    let review = json!({"spec": {"resourceAttributes": {"verb": "list", "resource": "nodes"}}});
    let path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
    assert_eq!(server.post(path, review).await.good()["status"]["allowed"], true);
}

#[tokio::test]
async fn names_to_impersonate_may_have_any_letters() {
    let server = Server::start().await;
    let headers = ["x-test-certificate: admin", "impersonate-user: jürgen"];
    let refused = server.call("GET", "/api/v1/nodes", &headers, Bytes::new()).await;
    assert!(refused.bad().2.contains("User \"jürgen\" cannot list resource \"nodes\""), "{}", refused.body);
}

#[tokio::test]
async fn nobody_makes_a_role_that_gets_what_others_give_it() {
    let server = Server::start().await;
    let token = account(&server, "maker").await;
    let rules = json!([{ "verbs": ["create"], "apiGroups": ["rbac.authorization.k8s.io"], "resources": ["clusterroles"] }]);
    let role = json!({ "metadata": { "name": "maker" }, "rules": rules });
    server.post(&format!("{RBAC}/clusterroles"), role).await.good();
    let binding = json!({
        "metadata": { "name": "maker" },
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "maker" },
        "subjects": [{ "kind": "ServiceAccount", "name": "maker", "namespace": "default" }],
    });
    server.post(&format!("{RBAC}/clusterrolebindings"), binding).await.good();
    let path = format!("{RBAC}/clusterroles");
    // Until then he may make none at all.
    while as_account(&server, &token, "POST", &path, json!({ "metadata": { "name": "empty" } })).await.code
        == 403
    {}
    let selectors = json!([{ "matchLabels": { "a": "b" } }]);
    let sum =
        json!({ "metadata": { "name": "sum" }, "aggregationRule": { "clusterRoleSelectors": selectors } });
    let refused = as_account(&server, &token, "POST", &path, sum).await;
    assert!(refused.bad().2.ends_with("privileges to use the aggregationRule"), "{}", refused.body);
}

#[tokio::test]
async fn an_eviction_that_is_only_tried_ends_nothing() {
    let server = Server::start().await;
    server.post(ACCOUNTS, json!({ "metadata": { "name": "default" } })).await.good();
    let pods = "/api/v1/namespaces/default/pods";
    let pod =
        json!({ "metadata": { "name": "p" }, "spec": { "containers": [{ "name": "c", "image": "i" }] } });
    server.post(pods, pod).await.good();
    let eviction = |options: Value| json!({ "metadata": { "name": "p" }, "deleteOptions": options });
    let path = format!("{pods}/p/eviction");
    server.post(&path, eviction(json!({ "dryRun": ["All"] }))).await.good();
    assert_eq!(server.get(&format!("{pods}/p")).await.code, 200);
    server.post(&path, eviction(json!({}))).await.good();
    assert_eq!(server.get(&format!("{pods}/p")).await.code, 404);
}

#[tokio::test]
async fn a_node_sees_what_its_pods_use_and_writes_about_itself() {
    let server = Server::start().await;
    server.post(ACCOUNTS, json!({ "metadata": { "name": "default" } })).await.good();
    let node =
        ["x-test-certificate: admin", "impersonate-user: system:node:n1", "impersonate-group: system:nodes"];
    let ask = async |method: &str, path: &str, body: Value| {
        let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
        server.call(method, path, &node, body).await
    };
    let (core, all) = ("/api/v1/namespaces/default", "/api/v1/nodes");
    for name in ["its", "other"] {
        server.post(&format!("{core}/secrets"), json!({ "metadata": { "name": name } })).await.good();
    }
    let pod = |name: &str, node: &str| {
        let volume = json!({ "name": "v", "secret": { "secretName": "its" } });
        let spec =
            json!({ "nodeName": node, "volumes": [volume], "containers": [{ "name": "c", "image": "i" }] });
        json!({ "metadata": { "name": name }, "spec": spec })
    };
    let own = server.post(&format!("{core}/pods"), pod("own", "n1")).await.good();
    server.post(&format!("{core}/pods"), pod("foreign", "n2")).await.good();
    // Pods are followed, not asked for.
    while ask("GET", &format!("{core}/secrets/its"), Value::Null).await.code == 403 {
        tokio::task::yield_now().await;
    }
    for path in ["secrets/other", "secrets", "configmaps/any", "persistentvolumeclaims/any"] {
        assert_eq!(ask("GET", &format!("{core}/{path}"), Value::Null).await.bad().0, 403, "{path}");
    }
    ask("GET", "/api/v1/pods?fieldSelector=spec.nodeName%3Dn1", Value::Null).await.good();
    ask("GET", &format!("{core}/pods/own"), Value::Null).await.good();
    for path in ["/api/v1/pods", &format!("{core}/pods/foreign"), all] {
        assert_eq!(ask("GET", path, Value::Null).await.bad().0, 403, "{path}");
    }

    let registered = ask("POST", all, json!({ "metadata": { "name": "n1" } })).await.good();
    let refused = ask("POST", all, json!({ "metadata": { "name": "n2" } })).await;
    assert!(
        refused.bad().2.ends_with("node \"n1\" is not allowed to modify node \"n2\""),
        "{}",
        refused.body
    );
    let mut label = registered.clone();
    label["metadata"]["labels"] = json!({ "node-restriction.kubernetes.io/a": "b" });
    let refused = ask("PUT", &format!("{all}/n1"), label).await;
    assert!(refused.bad().2.ends_with("labels: node-restriction.kubernetes.io/a"), "{}", refused.body);
    let lease = |name: &str| json!({ "metadata": { "name": name } });
    let leases = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
    ask("POST", leases, lease("n1")).await.good();
    assert_eq!(ask("POST", leases, lease("n2")).await.bad().0, 403);

    let tokens = format!("{ACCOUNTS}/default/token");
    assert_eq!(ask("POST", &tokens, json!({ "spec": {} })).await.bad().0, 403);
    let bound =
        json!({ "apiVersion": "v1", "kind": "Pod", "name": "own", "uid": text(&own, "/metadata/uid") });
    ask("POST", &tokens, json!({ "spec": { "boundObjectRef": bound } })).await.good();

    assert_eq!(ask("POST", &format!("{core}/pods"), pod("new", "n1")).await.bad().0, 403);
    // A pod that it only shows must not open secrets to it.
    let mut shown = pod("shown", "n1");
    shown["metadata"]["annotations"] = json!({ "kubernetes.io/config.mirror": "x" });
    shown["spec"]["volumes"] = json!([]);
    let uid = text(&registered, "/metadata/uid");
    shown["metadata"]["ownerReferences"] =
        json!([{ "apiVersion": "v1", "kind": "Node", "name": "n1", "uid": uid, "controller": true }]);
    let mut prying = shown.clone();
    prying["spec"]["imagePullSecrets"] = json!([{ "name": "other" }]);
    let refused = ask("POST", &format!("{core}/pods"), prying).await;
    assert!(refused.bad().2.ends_with("a mirror pod may not reference secrets"), "{}", refused.body);
    let mut prying = shown.clone();
    prying["spec"]["volumes"] = json!([{ "name": "v", "configMap": { "name": "other" } }]);
    let refused = ask("POST", &format!("{core}/pods"), prying).await;
    assert!(refused.bad().2.contains("can not create pods that reference"), "{}", refused.body);
    ask("POST", &format!("{core}/pods"), shown).await.good();
    assert_eq!(ask("DELETE", &format!("{core}/pods/foreign"), Value::Null).await.bad().0, 403);
    assert!(ask("DELETE", &format!("{core}/pods/own"), Value::Null).await.code < 300);
}
