//! The checkpoint, as its clients see it.

use std::os::unix::fs::PermissionsExt;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, stream};
use serde_json::{Value, json};
use skiff_kube::api::authentication::v1::TokenRequest;
use skiff_kube::api::discovery::v1::EndpointSlice;
use skiff_kube::checkpoint::AWAITS_SERVER;
use skiff_kube::informer::Informer;
use skiff_kube::{ByteStream, Request, Task};

use super::*;

const PODS: &str = "/api/v1/pods?fieldSelector=spec.nodeName%3Dn&";
const SECRET: &str = "/api/v1/namespaces/ns/secrets?fieldSelector=metadata.name%3Ds&";
const TOKEN: &str = "/api/v1/namespaces/ns/serviceaccounts/default/token";

/// Its responses by path. Without any it is unreachable.
#[derive(Default)]
struct Server(Mutex<BTreeMap<&'static str, Value>>);

#[async_trait]
impl Client for Server {
    async fn send(&self, request: Request) -> Result<Bytes, Error> {
        let responses = self.0.lock();
        match responses.get(request.path.as_str()) {
            Some(body) => Ok(body.to_string().into()),
            None if responses.is_empty() => Err(Error::Transport("down".to_owned())),
            None => Err(Error::not_found(request.path)),
        }
    }

    async fn watch(&self, _: String) -> Result<ByteStream, Error> {
        Ok(stream::pending().boxed())
    }
}

fn object(name: &str, mut fields: Value) -> Value {
    for (field, value) in [("name", name), ("uid", name), ("namespace", "ns")] {
        fields["metadata"][field] = value.into();
    }
    fields
}

fn list(revision: u64, items: &[Value]) -> Value {
    json!({"metadata": {"resourceVersion": revision.to_string()}, "items": items})
}

fn decode<K: Object>(value: &Value) -> K {
    K::decode(value.to_string().as_bytes()).unwrap()
}

fn record(cache: &mut Cache, path: &str, response: Value) -> Key {
    let key = Key::of_path(path).unwrap();
    cache.record(&key, response.to_string().as_bytes()).unwrap();
    key
}

fn files(dir: &Path) -> Vec<PathBuf> {
    std::fs::read_dir(dir.join(DIR)).unwrap().map(|entry| entry.unwrap().path()).collect()
}

#[tokio::test(start_paused = true)]
async fn reads_are_replayed_until_a_server_returns_and_secrets_go_with_their_pods() {
    let (dir, server) = (tempfile::tempdir().unwrap(), Arc::new(Server::default()));
    let start = || {
        let autonomy = Autonomy::open(dir.path(), "n");
        let client = autonomy.wrap(server.clone());
        let pods = Informer::<Pod>::start(Api::all(&client), Selector::field("spec.nodeName", "n"), |_| {});
        (Task::spawn(autonomy.run(server.clone())), client, pods)
    };
    let token = async |client: &Arc<dyn Client>, pod: &str| {
        let request: TokenRequest =
            decode(&json!({"metadata": {}, "spec": {"boundObjectRef": {"uid": pod}}}));
        Api::service_account_token(client, "ns", "default").create(&request).await.ok()?.status?.token
    };
    let db =
        object("db", json!({"metadata": {"ownerReferences": [{"kind": "StatefulSet", "controller": true}]}}));
    let web = object("web", json!({"spec": {"imagePullSecrets": [{"name": "s"}]}}));
    let secret = object("s", json!({"data": {"key": "aHVzaA=="}}));
    let issued = json!({"metadata": {}, "status": {"token": "t"}});
    server.0.lock().extend([
        (PODS, list(1, &[db.clone(), web])),
        (SECRET, list(1, &[secret])),
        (TOKEN, issued),
    ]);
    let first = start();
    assert_eq!(token(&first.1, "web").await.as_deref(), Some("t"));
    sleep(SERVER_TIMEOUT).await;
    drop(first);
    let modes: Vec<_> =
        files(dir.path()).iter().map(|file| file.metadata().unwrap().permissions().mode() & 0o777).collect();
    assert_eq!(modes, [0o600; 3]);

    server.0.lock().clear();
    let (_task, client, pods) = start();
    let waits = || pods.list().iter().map(|pod| pod.annotation(AWAITS_SERVER).is_some()).collect::<Vec<_>>();
    assert!(pods.wait_for_sync(SERVER_TIMEOUT / 2).await.is_err());
    sleep(Duration::from_secs(3600)).await;
    assert_eq!((waits(), pods.has_live_list()), (vec![true, false], false));
    assert_eq!((token(&client, "web").await.as_deref(), token(&client, "db").await), (Some("t"), None));
    let secrets = Api::<Secret>::namespaced(&client, "ns");
    assert_eq!(secrets.get("s").await.unwrap().data.unwrap()["key"].0, b"hush");
    assert!(secrets.list(&Selector::name("other")).await.is_err(), "unknown is not the same as absent");

    server.0.lock().insert(PODS, list(2, &[db]));
    sleep(SERVER_TIMEOUT).await;
    assert_eq!((waits(), pods.has_live_list(), files(dir.path()).len()), (vec![false], true, 1));
}

#[test]
fn a_damaged_or_newer_file_is_not_used_and_foreign_files_stay() {
    let (root, key) = (tempfile::tempdir().unwrap(), Key::pods_of("n"));
    let dir = root.path().join(DIR);
    disk::write(&dir, &key, Some(&BTreeMap::new())).unwrap();
    let file = files(root.path()).remove(0);
    let text = std::fs::read_to_string(&file).unwrap();
    for (text, entries) in [("", 0), (&text[..20], 0), (&text.replace(":1,", ":2,"), 0), (&text, 1)] {
        std::fs::write(&file, text).unwrap();
        assert_eq!(disk::load(&dir).len(), entries, "{text}");
    }
    std::fs::write(dir.join("notes.json"), "").unwrap();
    Autonomy::remove(root.path());
    assert_eq!(files(root.path()), [dir.join("notes.json")]);
}

#[test]
fn two_watches_of_one_list_neither_skip_nor_repeat_an_event_and_heartbeats_change_nothing() {
    let mut cache = Cache::new("n", Vec::new());
    let key = record(&mut cache, "/api/v1/nodes?", list(10, &[]));
    let mut cursors = [11, 10].map(|revision| cache.watch(key.clone(), revision));
    for (watch, kind, name, revision, expected) in [
        (0, "ADDED", "b", 12, (0, false)),
        (1, "ADDED", "a", 11, (1, true)),
        (1, "ADDED", "b", 12, (2, true)),
        (0, "MODIFIED", "a", 13, (2, false)),
        (0, "DELETED", "a", 14, (1, true)),
        (1, "MODIFIED", "a", 13, (1, false)),
    ] {
        let status = json!({"conditions": [{"lastHeartbeatTime": revision}]});
        let node =
            object(name, json!({"metadata": {"resourceVersion": revision.to_string()}, "status": status}));
        cache.dirty.clear();
        cache.record_event(&mut cursors[watch], json!({"type": kind, "object": node}).to_string().as_bytes());
        assert_eq!((cache.objects(&key).unwrap().len(), cache.dirty.contains(&key)), expected, "{revision}");
    }
}

#[test]
fn the_namespace_that_fills_the_checkpoint_loses_its_own_entries() {
    let mut cache = Cache::new("n", Vec::new());
    for (path, bytes) in [("a/secrets/x", 900), ("b/secrets/x", 500), ("b/secrets/y", 600)] {
        record(&mut cache, &format!("/api/v1/namespaces/{path}"), json!({"type": "x".repeat(bytes)}));
    }
    cache.enforce_limit(1800);
    assert!(cache.evicted().eq([&Target::of::<Secret>("b", "y").get()]));
}

#[test]
fn a_pod_waits_if_another_node_could_have_taken_its_volume() {
    let (nfs, csi) = (json!({"server": "s", "path": "/"}), |driver| json!({"driver": driver}));
    for (source, fields, mode, choice, waits) in [
        ("local", json!({"path": "/"}), "ReadWriteOnce", None, false),
        ("local", json!({"path": "/"}), "ReadWriteOnce", Some("false"), true),
        ("nfs", nfs.clone(), "ReadWriteMany", None, false),
        ("nfs", nfs, "ReadWriteOnce", None, true),
        ("csi", csi("files"), "ReadWriteMany", None, false),
        ("csi", csi("disks"), "ReadWriteMany", None, true),
        ("csi", csi("disks"), "ReadWriteOnce", Some("true"), false),
    ] {
        let mut cache = Cache::new("n", Vec::new());
        for (path, spec) in [
            ("/api/v1/namespaces/ns/persistentvolumeclaims/c", json!({"volumeName": "v"})),
            ("/api/v1/persistentvolumes/v", json!({source: fields, "accessModes": [mode]})),
            ("/apis/storage.k8s.io/v1/csidrivers/files", json!({"attachRequired": false})),
        ] {
            record(&mut cache, path, object("x", json!({"spec": spec})));
        }
        let annotations = choice.map(|choice| json!({"skiff.io/node-autonomy": choice}));
        let spec = json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]});
        let pod = decode(&object("p", json!({"metadata": {"annotations": annotations}, "spec": spec})));
        assert_eq!(pods::must_wait(&cache, &pod), waits, "{fields} {mode} {choice:?}");
    }
}

#[test]
fn endpoints_follow_local_pods_and_remote_ones_of_an_earlier_run_are_the_last_resort() {
    let endpoint =
        |name| json!({"addresses": [name], "targetRef": {"kind": "Pod", "namespace": "ns", "name": name}});
    let slice =
        object("s", json!({"addressType": "IPv4", "endpoints": [endpoint("own"), endpoint("remote")]}));
    let mut live = Cache::new("n", Vec::new());
    let key = record(&mut live, "/apis/discovery.k8s.io/v1/endpointslices?", list(1, &[slice]));
    let restored = Cache::new("n", vec![(key.clone(), live.stored(&key).unwrap())]);
    let addresses = |cache: &Cache, status: &str| {
        let conditions =
            ["Ready", "PodReadyToStartContainers"].map(|kind| json!({"type": kind, "status": status}));
        let status = json!({"conditions": conditions, "podIPs": [{"ip": "fd42::9"}, {"ip": "10.42.0.9"}]});
        let pods = endpoints::local_pods(&[Arc::new(decode(&object("own", json!({"status": status}))))]);
        let slice: EndpointSlice = endpoints::slices(cache, &key, &pods).remove(0);
        slice.endpoints.into_iter().flatten().flat_map(|endpoint| endpoint.addresses).collect::<Vec<_>>()
    };
    assert_eq!(addresses(&live, "True"), ["10.42.0.9", "remote"]);
    assert_eq!(addresses(&restored, "True"), ["10.42.0.9"]);
    assert_eq!(addresses(&restored, "False"), ["remote"]);
}
