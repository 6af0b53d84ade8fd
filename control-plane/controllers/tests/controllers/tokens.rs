//! Tokens by which somebody new introduces himself.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use skiff_apiserver::engine::Target;

use crate::cluster::Cluster;

fn token(id: &str, more: &[(&str, &str)]) -> Value {
    let mut data = json!({});
    let usual = [("token-id", id), ("token-secret", "0123456789abcdef"), ("usage-bootstrap-signing", "true")];
    for (field, value) in usual.iter().chain(more) {
        data[*field] = STANDARD.encode(value).into();
    }
    let name = format!("bootstrap-token-{id}");
    json!({ "metadata": { "name": name }, "type": "bootstrap.kubernetes.io/token", "data": data })
}

#[tokio::test]
async fn tokens_sign_what_is_told_of_the_cluster_and_go_when_they_end() {
    let cluster = Cluster::start().await;
    let place = |plural: &str, namespace: &str, name: &str| {
        Target::new(&cluster.client.resource("", plural).unwrap(), namespace, name)
    };
    let create = async |target: &Target, object: Value| {
        cluster.client.create(&target.resource, &target.namespace, object).await.unwrap()
    };
    let told = place("configmaps", "kube-public", "cluster-info");
    let text = json!({ "metadata": { "name": "cluster-info" }, "data": { "kubeconfig": "where it is" } });
    create(&told, text).await;
    let [first, second] =
        ["aaaaaa", "bbbbbb"].map(|id| place("secrets", "kube-system", &format!("bootstrap-token-{id}")));
    create(&first, token("aaaaaa", &[("token-secret", "OfAnyForm")])).await;
    create(&second, token("bbbbbb", &[("expiration", "2999-01-01T00:00:00Z")])).await;
    let signed = |ids: &'static [&str]| {
        move |map: Option<&Value>| {
            let data = map.and_then(|map| map["data"].as_object());
            let names =
                data.into_iter().flatten().filter_map(|(name, _)| name.strip_prefix("jws-kubeconfig-"));
            names.eq(ids.iter().copied())
        }
    };
    let before = cluster.until_at(&told, signed(&["aaaaaa", "bbbbbb"])).await.unwrap();

    let change = |map: &mut Value| {
        map["data"]["kubeconfig"] = "where it is now".into();
        Ok(())
    };
    cluster.client.edit(&told, change).await.unwrap();
    let other = |map: Option<&Value>| {
        map.is_some_and(|map| map["data"]["jws-kubeconfig-aaaaaa"] != before["data"]["jws-kubeconfig-aaaaaa"])
    };
    cluster.until_at(&told, other).await;

    let end = |secret: &mut Value| {
        secret["data"]["expiration"] = STANDARD.encode("2001-01-01T00:00:00Z").into();
        Ok(())
    };
    cluster.client.edit(&second, end).await.unwrap();
    cluster.until_at(&second, |secret| secret.is_none()).await;
    cluster.until_at(&told, signed(&["aaaaaa"])).await;

    // One that lets nobody in ends too.
    let wrong = [("expiration", "2001-01-01T00:00:00Z"), ("auth-extra-groups", "system:masters")];
    let third = place("secrets", "kube-system", "bootstrap-token-cccccc");
    create(&third, token("cccccc", &wrong)).await;
    cluster.until_at(&third, |secret| secret.is_none()).await;
}
