//! Aggregated ClusterRoles, and the roles that approve CSRs.

use serde_json::{Value, json};

use crate::cluster::{Cluster, condition};

const RBAC: &str = "rbac.authorization.k8s.io";

#[tokio::test]
async fn aggregated_rules_belong_to_upstreams_field_manager() {
    let cluster = Cluster::start().await;
    let [whole, part] = ["whole", "part"].map(|name| (RBAC, "clusterroles", name));
    let labels = json!({ "part-of": "whole" });
    let rules = json!([{ "apiGroups": [""], "resources": ["pods"], "verbs": ["get"] }]);
    let aggregation = json!({ "clusterRoleSelectors": [{ "matchLabels": labels }] });
    for role in [
        json!({ "metadata": { "name": "whole" }, "aggregationRule": aggregation }),
        json!({ "metadata": { "name": "part", "labels": labels }, "rules": rules }),
    ] {
        cluster.create(RBAC, "clusterroles", role).await;
    }

    let role = cluster.until(whole, |role| role["rules"] == rules).await;
    let entries = role["metadata"]["managedFields"].as_array().unwrap();
    let owner = entries.iter().find(|entry| entry["fieldsV1"].get("f:rules").is_some()).unwrap();
    assert_eq!(owner["manager"], "clusterrole-aggregation-controller");
    assert_eq!(owner["operation"], "Apply");
    assert_eq!(owner["fieldsV1"], json!({ "f:rules": {} }));

    cluster.edit(part, |role| role["metadata"]["labels"] = Value::Null).await;
    let role = cluster.until(whole, |role| role["rules"].as_array().is_none_or(Vec::is_empty)).await;
    assert_eq!(role["aggregationRule"], aggregation);
}

#[tokio::test]
async fn aggregated_rules_are_in_the_order_of_their_selectors() {
    let cluster = Cluster::start().await;
    let rule = |name: &str| json!({ "apiGroups": [""], "resources": [name], "verbs": ["get"] });
    let selectors = ["b", "a"].map(|name| json!({ "matchLabels": { "part": name } }));
    for name in ["a", "b"] {
        let part = json!({ "metadata": { "name": name, "labels": { "part": name } }, "rules": [rule(name)] });
        cluster.create(RBAC, "clusterroles", part).await;
    }
    let whole =
        json!({ "metadata": { "name": "whole" }, "aggregationRule": { "clusterRoleSelectors": selectors } });
    cluster.create(RBAC, "clusterroles", whole).await;
    let whole = cluster.until((RBAC, "clusterroles", "whole"), |role| role["rules"][1].is_object()).await;
    assert_eq!(whole["rules"], json!([rule("b"), rule("a")]));
}

#[tokio::test]
async fn a_kubelets_csr_is_approved_when_its_requester_gets_the_role_later() {
    let cluster = Cluster::start().await;
    let mut params = rcgen::CertificateParams::default();
    params.distinguished_name.push(rcgen::DnType::CommonName, "system:node:n1");
    params.distinguished_name.push(rcgen::DnType::OrganizationName, "system:nodes");
    let pem = params.serialize_request(&rcgen::KeyPair::generate().unwrap()).unwrap().pem().unwrap();
    let request = skiff_kube::ByteString(pem.into());
    for (name, group) in [("early", "joiners"), ("allowed", "system:masters")] {
        let csr = json!({
            "apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest", "status": {},
            "metadata": { "name": name, "uid": name, "creationTimestamp": skiff_kube::now() },
            "spec": {
                "signerName": "kubernetes.io/kube-apiserver-client-kubelet", "usages": ["client auth"],
                "request": request, "username": name, "groups": [group],
            },
        });
        cluster
            .store_bytes(&format!("/registry/certificatesigningrequests/{name}"), csr.to_string().into())
            .await;
    }
    let [early, allowed] =
        ["early", "allowed"].map(|name| ("certificates.k8s.io", "certificatesigningrequests", name));
    let is_approved = |csr: &Value| condition(csr, "Approved")["status"] == "True";
    cluster.until(allowed, is_approved).await;
    assert!(!is_approved(&cluster.until(early, |_| true).await));
    let role = "system:certificates.k8s.io:certificatesigningrequests:nodeclient";
    let binding = json!({
        "metadata": { "name": "join" }, "subjects": [{ "kind": "Group", "name": "joiners" }],
        "roleRef": { "apiGroup": RBAC, "kind": "ClusterRole", "name": role },
    });
    cluster.create(RBAC, "clusterrolebindings", binding).await;
    cluster.until(early, is_approved).await;
}
