//! Packaged manifests, such as that of the cluster DNS, follow the servers' flags.

use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};

use serde_json::{Value, json};
use skiff_addons::dns::{ClusterIps, run_node_hosts};
use skiff_addons::{AddOns, Packaged};
use skiff_apiserver::engine::Target;
use tokio::sync::watch;

use crate::cluster::{Cluster, Place};

const SERVICE: Place<'_> = ("", "services", "kube-dns");
const DEPLOYMENT: Place<'_> = ("apps", "deployments", "coredns");
const CONFIG_MAP: Place<'_> = ("", "configmaps", "coredns");
const ADDON: Place<'_> = ("k3s.cattle.io", "addons", "coredns");

fn at(address: &str) -> ClusterIps {
    ClusterIps::new(&[address.parse().unwrap()], &["10.43.0.0/16".parse().unwrap()])
}

fn target(cluster: &Cluster, (group, plural, name): Place<'_>) -> Target {
    Target::new(&cluster.client.resource(group, plural).unwrap(), "kube-system", name)
}

async fn until(cluster: &Cluster, place: Place<'_>, is: impl Fn(&Value) -> bool) -> Value {
    cluster.until_at(&target(cluster, place), |object| object.is_some_and(&is)).await.unwrap()
}

async fn until_gone(cluster: &Cluster, place: Place<'_>) {
    cluster.until_at(&target(cluster, place), |object| object.is_none()).await;
}

async fn prepare(cluster: &Cluster, folder: &Path, disabled: &[&str], manifest: Packaged) -> AddOns {
    let disabled = disabled.iter().map(|name| (*name).to_owned()).collect();
    AddOns::new(cluster.server.clone(), folder.to_owned(), disabled).with_packaged(vec![manifest]).await
}

/// Runs the deploy controller until the result is dropped, and waits until it has applied a new file that
/// sorts last.
pub(crate) async fn run(cluster: &Cluster, folder: &Path, addons: AddOns) -> watch::Sender<bool> {
    static RUNS: AtomicU32 = AtomicU32::new(0);
    let mark = format!("z{:04}", RUNS.fetch_add(1, Ordering::Relaxed));
    let last = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": mark}});
    std::fs::write(folder.join(format!("{mark}.json")), last.to_string()).unwrap();
    let (stop, stopping) = watch::channel(false);
    tokio::spawn(addons.run(stopping));
    cluster.until(("", "configmaps", &mark), |_| true).await;
    stop
}

async fn start(
    cluster: &Cluster,
    folder: &Path,
    disabled: &[&str],
    manifest: Packaged,
) -> watch::Sender<bool> {
    run(cluster, folder, prepare(cluster, folder, disabled, manifest).await).await
}

#[tokio::test]
async fn providers_and_addresses_change_and_node_hosts_follow_the_nodes() {
    let (cluster, folder) = (&Cluster::start().await, tempfile::tempdir().unwrap());
    let folder = folder.path();
    let addons = prepare(cluster, folder, &[], at("10.43.7.7").builtin()).await;
    let builtin = until(cluster, SERVICE, |service| service["spec"]["clusterIP"] == "10.43.7.7").await;
    drop(run(cluster, folder, addons).await);

    let running = start(cluster, folder, &[], at("10.43.7.7").coredns("cluster.local", "")).await;
    tokio::spawn(run_node_hosts(cluster.server.clone(), running.subscribe()).unwrap());
    until(cluster, DEPLOYMENT, |_| true).await;
    let has_labels =
        |count| move |service: &Value| service["metadata"]["labels"].as_object().unwrap().len() == count;
    assert_eq!(until(cluster, SERVICE, has_labels(4)).await["metadata"]["uid"], builtin["metadata"]["uid"]);
    for address in ["10.0.0.1", "fd00::1"] {
        let addresses = json!([{"type": "InternalIP", "address": address}, {"type": "ExternalIP", "address": "192.0.2.1"}]);
        cluster.edit_status(("", "nodes", "n1"), move |status| status["addresses"] = addresses.clone()).await;
        until(cluster, CONFIG_MAP, |map| map["data"]["NodeHosts"] == format!("{address} n1\n")).await;
    }
    drop(running);

    let running = start(cluster, folder, &[], at("10.43.0.53").builtin()).await;
    until_gone(cluster, DEPLOYMENT).await;
    until_gone(cluster, CONFIG_MAP).await;
    assert_eq!(until(cluster, SERVICE, has_labels(5)).await["spec"]["clusterIP"], "10.43.0.53");
    drop(running);

    let _running = start(cluster, folder, &[], at("169.254.20.10").builtin()).await;
    until_gone(cluster, SERVICE).await;
    until(cluster, ADDON, |addon| addon["metadata"]["annotations"]["addon.k3s.cattle.io/gvks"] == "").await;
}

#[tokio::test]
async fn a_disabled_or_skipped_manifest_leaves_the_users_own_service_alone() {
    let (cluster, folder) = (&Cluster::start().await, tempfile::tempdir().unwrap());
    let (folder, manifest) = (folder.path(), || at("10.43.0.10").builtin());
    drop(start(cluster, folder, &[], manifest()).await);
    until(cluster, SERVICE, |_| true).await;
    // As on a server that was restored from a snapshot.
    std::fs::remove_file(folder.join("coredns.yaml")).unwrap();
    drop(start(cluster, folder, &["coredns"], manifest()).await);
    until_gone(cluster, SERVICE).await;
    until_gone(cluster, ADDON).await;
    assert!(!folder.join("coredns.yaml").exists());

    let own = json!({"metadata": {"name": "kube-dns"}, "spec": {"clusterIP": "10.43.0.11", "ports": [{"port": 53}]}});
    let service = target(cluster, SERVICE);
    let own = cluster.client.create(&service.resource, "kube-system", own).await.unwrap();
    drop(start(cluster, folder, &["coredns"], manifest()).await);
    std::fs::write(folder.join("coredns.yaml.skip"), "").unwrap();
    drop(start(cluster, folder, &[], manifest()).await);
    assert!(folder.join("coredns.yaml").exists(), "a skipped manifest is there to be copied");
    until_gone(cluster, ADDON).await;
    drop(start(cluster, folder, &["coredns"], manifest()).await);
    let left = until(cluster, SERVICE, |_| true).await;
    assert_eq!(left["metadata"]["resourceVersion"], own["metadata"]["resourceVersion"]);
}

#[tokio::test]
async fn a_manifest_yields_while_its_api_service_has_a_service() {
    const NAME: &str = "v1.extra.example.com";
    const LOCAL: &str =
        "{apiVersion: apiregistration.k8s.io/v1, kind: APIService, metadata: {name: v1.extra.example.com},
        spec: {group: extra.example.com, version: v1, groupPriorityMinimum: 100, versionPriority: 100}}";
    let (cluster, folder) = (&Cluster::start().await, tempfile::tempdir().unwrap());
    let manifest = || Packaged::new("extra/api.yaml", LOCAL, &[]).yielding_to_api_service(NAME);
    let restart = async |disabled: &[&str]| drop(start(cluster, folder.path(), disabled, manifest()).await);
    let place = ("apiregistration.k8s.io", "apiservices", NAME);
    let target = cluster.target(place);
    let get = async || cluster.client.get(&target).await;
    restart(&[]).await;
    assert_eq!(get().await.unwrap()["spec"]["versionPriority"], 100);
    restart(&["extra"]).await;
    assert_eq!(get().await.unwrap_err().code(), 404);

    restart(&[]).await;
    cluster
        .edit(place, |api_service| {
            api_service["spec"]["service"] = json!({"namespace": "default", "name": "absent"});
            api_service["spec"]["versionPriority"] = 7.into();
        })
        .await;
    for disabled in [&[][..], &["extra"], &[]] {
        restart(disabled).await;
        let spec = &get().await.unwrap()["spec"];
        assert_eq!((&spec["service"]["name"], &spec["versionPriority"]), (&json!("absent"), &json!(7)));
    }
}

#[tokio::test]
async fn a_disabled_manifest_leaves_the_addon_of_another_servers_file_alone() {
    let cluster = &Cluster::idle().await;
    let (first, second) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let own = "{apiVersion: v1, kind: ConfigMap, metadata: {name: mine}}";
    std::fs::write(first.path().join("api.yaml"), own).unwrap();
    for folder in [first.path(), second.path()] {
        drop(start(cluster, folder, &["extra"], Packaged::new("extra/api.yaml", "", &[])).await);
        cluster.client.get(&cluster.target(("", "configmaps", "mine"))).await.unwrap();
    }
}
