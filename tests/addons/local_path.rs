//! The default StorageClass with real pods. Bad input, and an interruption at each step, are tested in process with
//! the controllers.

use serde_json::{Value, json};
use skiff_testbed::{Namespace, Node, Options, eventually, expect_eq, pod_spec, require, text};

use crate::shared;

const CLASS: &str = "/apis/storage.k8s.io/v1/storageclasses/local-path";
const RECORDS: &str = "/var/lib/skiff/agent/local-path";

/// A claim, with the names that its volume gets.
struct Claim<'a> {
    namespace: &'a Namespace<'a>,
    name: &'a str,
    volume: String,
    directory: String,
}

impl<'a> Claim<'a> {
    fn create(namespace: &'a Namespace<'a>, name: &'a str, annotations: &str) -> Claim<'a> {
        let fields = format!(
            "{{metadata: {{annotations: {annotations}}},
              spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Mi}}}}}}}}"
        );
        let claim = namespace.create_object("PersistentVolumeClaim", name, &fields);
        let volume = format!("pvc-{}", text(&claim["metadata"]["uid"]));
        let directory = format!("/var/lib/skiff/storage/{volume}_{}_{name}", namespace.name);
        Claim { namespace, name, volume, directory }
    }

    fn path(&self) -> String {
        self.namespace.path(&format!("persistentvolumeclaims/{}", self.name))
    }

    fn volume_path(&self) -> String {
        format!("/api/v1/persistentvolumes/{}", self.volume)
    }

    /// Creates a pod without root that has the claim at `/data`. It must pass the scheduler.
    fn create_pod(&self, name: &str) {
        let mut spec = pod_spec("containers: [{name: main, volumeMounts: [{name: data, mountPath: /data}]}]");
        spec["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": self.name}}]);
        spec["nodeSelector"] = json!({"kubernetes.io/hostname": self.namespace.node.name()});
        spec["securityContext"] = json!({"runAsUser": 1000});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
        self.namespace.api.create(&self.namespace.path("pods"), &pod);
    }

    /// Runs a script in a pod once that is Ready, and deletes the pod.
    fn finish_pod(&self, name: &str, script: &str) -> String {
        self.namespace.wait_ready(name);
        let output = self.namespace.exec(name, script);
        self.namespace.delete_pod(name);
        output
    }

    fn wait_failed_delete(&self, cause: &str) {
        let matches = |event: &Value| {
            event["involvedObject"]["name"] == self.volume
                && event["reason"] == "VolumeFailedDelete"
                && text(&event["message"]).contains(cause)
        };
        eventually(&format!("the deletion fails with {cause:?}"), || {
            let events = self.namespace.api.list("/api/v1/namespaces/default/events")?;
            require(events.iter().any(matches), json!(events))
        });
    }

    fn wait_deleted(&self) {
        eventually("the volume is deleted", || self.namespace.api.absent(&self.volume_path()));
        let host = &self.namespace.node.host;
        assert!(!host.path(&self.directory).exists());
        assert!(!host.list(RECORDS).iter().any(|record| record.starts_with(&self.volume)));
    }

    fn data(&self) -> String {
        self.namespace.node.host.read(&format!("{}/file", self.directory)).unwrap()
    }
}

#[test]
fn data_outlives_its_pod_and_is_not_deleted_while_it_is_mounted() {
    let namespace = shared::cluster().namespace("local-path");
    let (api, host) = (namespace.api, &namespace.node.host);
    let below = Claim::create(&namespace, "below", "{}");
    let bound = Claim::create(&namespace, "bound", "{volumeType: hostPath}");
    for claim in [&below, &bound] {
        claim.create_pod(claim.name);
    }
    for (claim, source) in [(&below, "local"), (&bound, "hostPath")] {
        claim.finish_pod(claim.name, "mkdir /data/sub && printf kept > /data/file");
        assert_eq!(api.get(&claim.volume_path()).unwrap()["spec"][source]["path"], claim.directory);
    }
    assert_eq!(host.script(&format!("stat -c %a {0} {0}/..", below.directory)).trim(), "777\n700");
    below.create_pod("second");
    assert_eq!(below.finish_pod("second", "cat /data/file"), "kept");

    host.script(&format!("mount -t tmpfs tmpfs {}/sub", below.directory));
    // This bind mount exists only in the container's mount namespace.
    let spec = format!(
        "{{volumes: [{{name: data, hostPath: {{path: {}/sub}}}}],
          containers: [{{name: main, volumeMounts: [{{name: data, mountPath: /backup}}]}}]}}",
        bound.directory
    );
    namespace.run_pod("backup", &spec);
    for (claim, cause) in [(&below, "/sub is a mount point"), (&bound, "is bind-mounted at /backup")] {
        api.delete(&claim.path());
        claim.wait_failed_delete(cause);
        assert_eq!(claim.data(), "kept");
    }
    host.script(&format!("umount {}/sub", below.directory));
    namespace.delete_pod("backup");
    below.wait_deleted();
    bound.wait_deleted();
}

#[test]
fn sigkill_during_provisioning_and_deletion_loses_and_leaks_nothing() {
    let cluster = shared::start(Options { agents: 1, agentless_servers: true, ..Options::default() });
    let namespace = cluster.namespace("killed");
    let (api, server, agent) = (&cluster.api, cluster.server(), cluster.worker());
    let start = |nodes: &[&Node]| nodes.iter().for_each(|node| node.start());

    // A stopped agent holds provisioning at the request for the directory.
    agent.host.script(&format!("kill -STOP {}", agent.pid()));
    let [kept, deleted, abandoned] =
        ["kept", "deleted", "abandoned"].map(|name| Claim::create(&namespace, name, "{}"));
    for claim in [&kept, &deleted, &abandoned] {
        claim.create_pod(claim.name);
    }
    for claim in [&kept, &deleted, &abandoned] {
        eventually("the node is asked for the directory", || {
            expect_eq(
                &api.get(&claim.path())?["metadata"]["annotations"]["local-path.skiff.io/pending-nodes"],
                &json!(agent.name()),
            )
        });
    }
    api.delete(&namespace.path("pods/abandoned"));
    api.delete(&abandoned.path());
    server.end("KILL");
    agent.end("KILL");
    start(&[server, agent]);
    eventually("the abandoned claim is deleted", || api.absent(&abandoned.path()));
    abandoned.wait_deleted();
    for claim in [&kept, &deleted] {
        namespace.wait_ready(claim.name);
        namespace.exec(claim.name, "printf kept > /data/file");
    }
    api.delete(&namespace.path("pods/deleted"));
    eventually("the pod is deleted", || api.absent(&namespace.path("pods/deleted")));

    agent.end("KILL");
    api.delete(&deleted.volume_path());
    api.delete(&deleted.path());
    deleted.wait_failed_delete(&format!("node {}", agent.name()));
    server.end("KILL");
    assert_eq!(deleted.data(), "kept");
    start(&[server, agent]);
    deleted.wait_deleted();

    server.end("KILL");
    server.start_with(&["--disable=local-storage"]);
    for path in [CLASS, "/api/v1/namespaces/kube-system/configmaps/local-path-config"] {
        eventually("the packaged objects are deleted", || api.absent(path));
    }
    assert_eq!(kept.data(), "kept");
}
