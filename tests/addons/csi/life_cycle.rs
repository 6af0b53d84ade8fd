//! Persistent, block and inline volumes, from the first pod to the last.

use serde_json::{Value, json};
use skiff_testbed::csi::Method::{Expand, Publish, Stage, Unpublish, Unstage};
use skiff_testbed::csi::pb::volume_capability::AccessType;
use skiff_testbed::csi::{Code, Fault};
use skiff_testbed::{condition, eventually, expect_eq, items, require, text};

use super::sidecars::{ALL, Storage, pod, sha256};
use crate::shared::cluster;

#[test]
fn a_volume_is_attached_staged_once_and_published_for_each_pod() {
    let ns = cluster().namespace("csi-life");
    let storage = Storage::install(&ns, "podInfoOnMount: true", ALL);
    let (driver, name) = (&storage.driver, &ns.name);
    for secret in ["stage", "publish"] {
        ns.create_object("Secret", secret, &format!("stringData: {{key: for-{secret}}}"));
    }
    let source = format!(
        "fsType: ext4, volumeAttributes: {{tier: gold}}, nodeStageSecretRef: {{namespace: {name}, name: stage}}, \
         nodePublishSecretRef: {{namespace: {name}, name: publish}}"
    );
    storage.provision("data", "Filesystem", &source);
    let writer = ns.create_pod("writer", &pod("data", "securityContext: {runAsUser: 1000, fsGroup: 2000}"));
    storage.attachment("data");
    eventually("the volume is in use", || expect_eq(storage.in_use()?, ["data"]));
    assert!(driver.calls().is_empty(), "it is not attached yet");

    storage.attach("data");
    ns.create_pod("reader", &pod("data, readOnly: true", ""));
    ns.wait_ready("writer");
    assert_eq!(ns.exec("writer", "echo kept > /data/file; stat -c %g /data/file"), "2000\n");
    ns.wait_ready("reader");
    assert_eq!(
        ns.exec("reader", "cat /data/file; touch /data/new 2>/dev/null || echo refused"),
        "kept\nrefused\n"
    );

    let [stage] = driver.calls_of(Stage, "data").try_into().unwrap();
    assert_eq!(stage.staging, format!("{}/globalmount", storage.staging_dir("data")));
    let maps = json!([stage.publish_context, stage.volume_context, stage.secrets]);
    assert_eq!(maps, json!([{"lun": "data"}, {"tier": "gold"}, {"key": "for-stage"}]));
    let Some(AccessType::Mount(mount)) = stage.capability.access_type else { panic!("no file system") };
    assert_eq!(json!([mount.fs_type, mount.mount_flags]), json!(["ext4", ["noatime"]]));

    let mut publishes = driver.calls_of(Publish, "data");
    publishes.sort_by_key(|call| call.read_only);
    let [publish, read_only] = publishes.try_into().unwrap();
    assert_eq!((publish.read_only, read_only.read_only), (false, true));
    let dir =
        format!("/var/lib/kubelet/pods/{}/volumes/kubernetes.io~csi/{}", writer.uid(), storage.pv("data"));
    assert_eq!(publish.target, format!("{dir}/mount"));
    assert_eq!(
        json!([publish.publish_context, publish.secrets]),
        json!([{"lun": "data"}, {"key": "for-publish"}])
    );
    let context = json!({
        "tier": "gold",
        "csi.storage.k8s.io/pod.name": "writer",
        "csi.storage.k8s.io/pod.namespace": name,
        "csi.storage.k8s.io/pod.uid": writer.uid(),
        "csi.storage.k8s.io/serviceAccount.name": "default",
        "csi.storage.k8s.io/ephemeral": "false",
    });
    assert_eq!(json!(publish.volume_context), context);

    ns.delete_pod("writer");
    let elsewhere = format!("/run/elsewhere-{name}");
    ns.node.host.script(&format!("mkdir {elsewhere}; mount --bind {} {elsewhere}", stage.staging));
    assert_eq!(driver.paths("data"), [stage.staging, read_only.target]);
    ns.kubectl().ok("delete pod reader --wait=false");
    ns.wait_event("reader", "FailedUnmount", &elsewhere);
    assert!(driver.calls_of(Unstage, "data").is_empty());
    ns.node.host.script(&format!("umount {elsewhere}"));
    ns.wait_deleted("reader");
    let methods: Vec<_> = driver.calls().iter().map(|call| call.method).collect();
    // Each attempt at the tear-down unpublishes again.
    assert_eq!(methods[..5], [Stage, Publish, Publish, Unpublish, Unpublish]);
    assert_eq!((methods.last(), driver.calls_of(Unstage, "data").len()), (Some(&Unstage), 1));
    storage.assert_released("data");
}

#[test]
fn a_block_volume_is_a_device_that_keeps_its_data() {
    let ns = cluster().namespace("csi-block");
    let storage = Storage::install(&ns, "attachRequired: false", ALL);
    storage.provision("disk", "Block", "");
    let run = |name: &str, script: &str| {
        let spec = format!(
            "
            containers: [{{script: '{script}', volumeDevices: [{{name: v, devicePath: /dev/disk0}}]}}]
            volumes: [{{name: v, persistentVolumeClaim: {{claimName: disk}}}}]"
        );
        let output = ns.output_of(name, &spec);
        ns.delete_pod(name);
        output
    };
    run("writer", "test -b /dev/disk0 && echo kept > /dev/disk0");
    assert_eq!(run("reader", "head -c 5 /dev/disk0"), "kept\n");
    let (devices, pv) = ("/var/lib/kubelet/plugins/kubernetes.io/csi/volumeDevices", storage.pv("disk"));
    // A pod that has ended leaves the API at once, before its volumes are torn down.
    let find = format!("find {devices} -path '*{pv}*'");
    eventually("its files are gone", || expect_eq(ns.node.host.try_script(&find)?, ""));
    assert_eq!(storage.driver.calls_of(Unstage, "disk")[0].staging, format!("{devices}/staging/{pv}"));
    storage.assert_released("disk");
}

#[test]
fn an_inline_volume_gets_tokens_and_is_republished_with_the_current_secret() {
    let ns = cluster().namespace("csi-inline");
    let settings =
        "{volumeLifecycleModes: [Ephemeral], requiresRepublish: true, tokenRequests: [{audience: vault}]}";
    let storage = Storage::install(&ns, settings, ALL);
    ns.create_object("Secret", "login", "stringData: {key: first}");
    let spec = format!(
        "
        containers: [{{serve: '', volumeMounts: [{{name: v, mountPath: /data}}]}}]
        volumes: [{{name: v, csi: {{driver: {}, nodePublishSecretRef: {{name: login}}}}}}]",
        ns.name
    );
    let handle = format!("csi-{}", sha256(&format!("{}v", ns.run_pod("app", &spec).uid())));
    assert_eq!(ns.exec("app", "df -k /data | awk 'END { print $2 }'"), "8192\n");

    let first = storage.driver.calls_of(Publish, &handle).remove(0);
    let tokens: Value = first.volume_context["csi.storage.k8s.io/serviceAccount.tokens"].parse().unwrap();
    let review = json!({"spec": {"token": tokens["vault"]["token"], "audiences": ["vault"]}});
    let review = ns.api.create("/apis/authentication.k8s.io/v1/tokenreviews", &review);
    assert_eq!(review["status"]["user"]["extra"]["authentication.kubernetes.io/pod-name"], json!(["app"]));

    ns.patch("secrets/login", "stringData: {key: second}");
    storage.touch("app", "once");
    let again = eventually("it is republished", || {
        let mut calls = storage.driver.calls_of(Publish, &handle).into_iter();
        calls.find(|call| call.secrets["key"] == "second").ok_or_else(|| "it is not".to_owned())
    });
    assert!(again.volume_context == first.volume_context, "the token is still fresh");
    ns.delete_pod("app");
    assert_eq!(storage.driver.paths(&handle), [""; 0]);
    assert!(storage.driver.calls().iter().all(|call| matches!(call.method, Publish | Unpublish)));
}

#[test]
fn a_volume_grows_under_its_pod_and_is_measured() {
    let ns = cluster().namespace("csi-expand");
    let storage = Storage::install(&ns, "attachRequired: false", ALL);
    ns.create_object("Secret", "expand", "stringData: {key: for-expand}");
    storage.provision(
        "data",
        "Filesystem",
        &format!("nodeExpandSecretRef: {{namespace: {}, name: expand}}", ns.name),
    );
    let app = ns.run_pod("app", &pod("data", ""));
    assert_eq!(storage.in_use().unwrap(), [""; 0], "it needs no attaching");

    storage.driver.inject(Expand, "data", Fault::Fail(Code::OutOfRange));
    storage.resize("data", "1Gi", "app");
    let is_infeasible =
        |status: &Value| status["allocatedResourceStatuses"]["storage"] == "NodeResizeInfeasible";
    let claim = storage.wait_claim("data", "cannot grow", is_infeasible);
    let message = text(&condition(&claim, "NodeResizeError")["message"]);
    assert!(message.contains("OutOfRange") && !message.contains("for-expand"), "{message}");
    ns.wait_event("app", "VolumeResizeFailed", "NodeExpandVolume");

    // After another refusal the node keeps trying, until the claim asks for another size.
    storage.driver.heal();
    storage.driver.inject(Expand, "data", Fault::Fail(Code::PermissionDenied));
    storage.resize("data", "2Gi", "app");
    let is_refused = |status: &Value| status["conditions"].to_string().contains("PermissionDenied");
    assert!(!is_infeasible(&storage.wait_claim("data", "is refused", is_refused)["status"]));
    ns.patch("persistentvolumeclaims/data", "spec: {resources: {requests: {storage: 32Mi}}}");
    storage.wait_claim("data", "is handed back", is_infeasible);

    storage.driver.heal();
    storage.resize("data", "16Mi", "app");
    let claim = storage.wait_claim("data", "has grown", |status| status["capacity"]["storage"] == "16Mi");
    assert_eq!(
        json!([claim["status"]["conditions"], claim["status"]["allocatedResourceStatuses"]]),
        json!([null, null])
    );
    assert_eq!(ns.exec("app", "df -k /data | awk 'END { print $2 }'"), "16384\n");
    assert_eq!(storage.driver.calls_of(Expand, "data").pop().unwrap().secrets["key"], "for-expand");
    ns.wait_event("data", "FileSystemResizeSuccessful", "");

    eventually("the summary has the driver's figures", || {
        let summary = ns.api.get(&format!("{}/proxy/stats/summary", ns.node.path()))?;
        let pod =
            items(&summary["pods"]).iter().find(|pod| pod["podRef"]["uid"] == app.uid()).ok_or("no pod")?;
        let is_measured =
            |volume: &Value| volume["pvcRef"]["name"] == "data" && volume["capacityBytes"] == 16 << 20;
        require(items(&pod["volume"]).iter().any(is_measured), &pod["volume"])
    });
    ns.delete_pod("app");
}
