//! What files say is so in the cluster.

use std::os::unix::fs::symlink;
use std::path::Path;

use serde_json::Value;
use skiff_controllers::AddOns;
use skiff_kube::ObjectKey;
use tokio::sync::watch;

use crate::cluster::Cluster;
use crate::idle::counting::Counting;

const DEFINED: &str = "
apiVersion: example.com/v1
kind: Boat
metadata: {name: one, namespace: default}
spec: {sails: 2}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: boats.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Boat, plural: boats, singular: boat, listKind: BoatList}
  versions:
  - name: v1
    served: true
    storage: true
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
";

fn map(name: &str, value: &str) -> String {
    format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\ndata: {{{value}}}\n---\n")
}

/// Looks after the folder until it is dropped.
fn start(cluster: &Cluster, folder: &Path, disabled: &[&str]) -> watch::Sender<bool> {
    let (stop, stopping) = watch::channel(false);
    let disabled = disabled.iter().map(|name| (*name).to_owned()).collect();
    tokio::spawn(AddOns::new(cluster.server.clone(), folder.to_owned(), disabled).run(stopping));
    stop
}

/// Applies or deletes each file once.
pub(crate) async fn deploy(cluster: &Cluster, folder: &Path, disabled: &[&str]) {
    let disabled = disabled.iter().map(|name| (*name).to_owned()).collect();
    let addons = AddOns::new(cluster.server.clone(), folder.to_owned(), disabled);
    drop(crate::packaged::run(cluster, folder, addons).await);
}

async fn has_map(cluster: &Cluster, name: &str) -> bool {
    cluster.client.get(&cluster.target(("", "configmaps", name))).await.is_ok()
}

/// Waits until an event says this of an addon.
pub(crate) async fn addon_event(cluster: &Cluster, addon: &str, reason: &str) -> Value {
    let events = cluster.client.cache(&cluster.client.resource("", "events").unwrap()).unwrap();
    let (_, revision) = events.objects("").await.unwrap();
    let mut changes = events.follow(revision);
    loop {
        let all = events.all().into_iter().map(|event| event.value().unwrap());
        let mut found =
            all.filter(|event| event["involvedObject"]["name"] == addon && event["reason"] == reason);
        if let Some(event) = found.next() {
            return event;
        }
        changes.next().await.unwrap();
    }
}

#[tokio::test]
async fn files_are_applied_and_what_they_lose_goes() {
    let cluster = Cluster::start().await;
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: String| std::fs::write(folder.path().join(name), text).unwrap();
    write("boats.yaml", DEFINED.to_owned());
    write("maps.yaml", map("a", "x: '1', y: '1'") + &map("b", "x: '1'"));
    write("broken.yaml", "apiVersion: v1\nkind: ConfigMap\n".to_owned());
    let running = start(&cluster, folder.path(), &[]);
    addon_event(&cluster, "boats", "AppliedManifest").await;
    addon_event(&cluster, "maps", "AppliedManifest").await;
    let broken = addon_event(&cluster, "broken", "ParseManifestFailed").await;
    let message = broken["message"].as_str().unwrap();
    assert!(message.ends_with("failed: document 1: an object has no metadata.name"), "{message}");
    cluster.until(("example.com", "boats", "one"), |boat| boat["spec"]["sails"] == 2).await;

    drop(running);
    write("maps.yaml", map("a", "x: '2'"));
    std::fs::remove_file(folder.path().join("boats.yaml")).unwrap();
    let _running = start(&cluster, folder.path(), &[]);
    cluster.until_gone(("", "configmaps", "b")).await;
    let left = cluster.until(("", "configmaps", "a"), |map| map["data"]["x"] == "2").await;
    assert_eq!(left["data"].get("y"), None, "a field that has left the file is gone");
    assert_eq!(cluster.list("example.com", "boats").await.len(), 1, "without a file all stays");
}

#[tokio::test]
async fn a_component_that_is_not_wanted_goes() {
    let cluster = Cluster::start().await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("traefik.yaml");
    std::fs::write(&file, map("a", "x: '1'")).unwrap();
    let running = start(&cluster, folder.path(), &[]);
    cluster.until(("", "configmaps", "a"), |_| true).await;
    addon_event(&cluster, "traefik", "AppliedManifest").await;
    drop(running);
    let _running = start(&cluster, folder.path(), &["traefik"]);
    cluster.until_gone(("", "configmaps", "a")).await;
    addon_event(&cluster, "traefik", "DeletingManifest").await;
}

#[tokio::test]
async fn disabling_deletes_no_file_behind_a_symlink_and_none_of_a_similar_name() {
    let (cluster, root) = (&Cluster::idle().await, tempfile::tempdir().unwrap());
    let folder = &root.path().join("manifests");
    // Each with its ConfigMap, whether that stays, and whether the file stays.
    let files = [
        ("manifests/traefik/a.yaml", "a", false, false),
        ("manifests/apps/traefik/b.yaml", "b", true, true),
        ("manifests/traefik.mine.yaml", "c", true, true),
        ("checkout/deep/d.yaml", "d", false, true),
        ("single.yaml", "e", false, true),
        // Two files of one Addon.
        ("manifests/traefik/routes.yaml", "f", false, true),
        ("manifests/wiki/routes.yaml", "g", true, true),
    ];
    for (file, name, ..) in files {
        let path = root.path().join(file);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, map(name, "")).unwrap();
    }
    symlink("../checkout", folder.join("extras")).unwrap();
    symlink("../single.yaml", folder.join("link.yaml")).unwrap();
    deploy(cluster, folder, &[]).await;
    for name in ["a", "d", "e", "f"] {
        assert!(has_map(cluster, name).await, "{name}");
    }
    deploy(cluster, folder, &["traefik", "extras", "link"]).await;
    for (file, name, map_stays, file_stays) in files {
        let found = (has_map(cluster, name).await, root.path().join(file).exists());
        assert_eq!(found, (map_stays, file_stays), "{file}");
    }
    assert!(folder.join("extras").is_symlink() && !folder.join("link.yaml").is_symlink());
}

#[tokio::test]
async fn an_object_with_prune_false_outlives_its_manifest() {
    let cluster = &Cluster::idle().await;
    for disabled in [&[][..], &["shop"]] {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("shop.yaml");
        let labelled = |name: &str, prune: &str| {
            map(&format!("{name}, labels: {{objectset.rio.cattle.io/prune: '{prune}'}}"), "")
        };
        std::fs::write(&file, labelled("guarded", "false") + &labelled("plain", "true")).unwrap();
        deploy(cluster, folder.path(), &[]).await;
        assert!(has_map(cluster, "plain").await);
        std::fs::write(&file, "").unwrap();
        deploy(cluster, folder.path(), disabled).await;
        assert_eq!((has_map(cluster, "guarded").await, has_map(cluster, "plain").await), (true, false));
    }
}

#[tokio::test]
async fn an_object_that_has_moved_to_another_file_is_not_pruned_from_a_stale_cache() {
    let (cluster, folder) = (&Cluster::idle().await, tempfile::tempdir().unwrap());
    let folder = folder.path();
    std::fs::write(folder.join("old.yaml"), map("moved", "")).unwrap();
    deploy(cluster, folder, &[]).await;
    let server = Counting::new(cluster.server.clone());
    server.freeze("configmaps", &ObjectKey::new("default", "moved"));
    std::fs::rename(folder.join("old.yaml"), folder.join("new.yaml")).unwrap();
    std::fs::write(folder.join("old.yaml"), "").unwrap();
    drop(crate::packaged::run(cluster, folder, AddOns::new(server, folder.to_owned(), Vec::new())).await);
    assert!(has_map(cluster, "moved").await);
}
