//! Pods with claims on static local and hostPath PersistentVolumes.

use std::fs::File;

use serde_json::{Value, json};
use skiff_testbed::{Namespace, Options, eventually, expect_eq, items, require, text, yaml};

use crate::shared::{cluster, start};

/// The part of a pod's spec that makes the claim `data` its volume `v`.
const DATA: &str = "volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]";
const MOUNT: &str = "volumeMounts: [{name: v, mountPath: /data}]";

/// Creates a PersistentVolume on the namespace's node, reserved for a claim; gives that claim's spec.
fn create_volume(ns: &Namespace<'_>, claim: &str, fields: &str) -> Value {
    let mut spec = yaml(fields);
    let term = json!({"matchExpressions": [
        {"key": "kubernetes.io/hostname", "operator": "In", "values": [ns.node.name()]},
    ]});
    spec["nodeAffinity"] = json!({"required": {"nodeSelectorTerms": [term]}});
    spec["claimRef"] = json!({"namespace": ns.name, "name": claim});
    spec["capacity"] = json!({"storage": "1Mi"});
    if spec["accessModes"].is_null() {
        spec["accessModes"] = json!(["ReadWriteOnce"]);
    }
    let name = format!("{}-{claim}", ns.name);
    let volume =
        json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec});
    let created = ns.api.create("/api/v1/persistentvolumes", &volume);
    json!({
        "storageClassName": "",
        "accessModes": created["spec"]["accessModes"],
        "volumeMode": created["spec"]["volumeMode"],
        "resources": {"requests": {"storage": "1Mi"}},
    })
}

fn create_claim(ns: &Namespace<'_>, claim: &str, fields: &str) {
    let spec = create_volume(ns, claim, fields);
    ns.create_object("PersistentVolumeClaim", claim, &json!({"spec": spec}).to_string());
}

/// A new folder on the namespace's node.
fn folder(ns: &Namespace<'_>) -> String {
    let dir = format!("/var/lib/volumes/{}", ns.name);
    ns.node.host.script(&format!("mkdir -p -m 755 {dir}"));
    dir
}

/// A blank loop device, which the kernel releases once the file is closed and nothing has it mounted.
fn loop_device(ns: &Namespace<'_>) -> (String, File) {
    let (host, image) = (&ns.node.host, format!("{}/disk.img", folder(ns)));
    let device =
        host.script(&format!("truncate -s 16M {image}; losetup --find --show {image}")).trim().to_owned();
    let file = File::open(&device).unwrap();
    host.script(&format!("losetup --detach {device}"));
    (device, file)
}

fn wait_cleaned_up(ns: &Namespace<'_>, uid: &str) {
    eventually("nothing is left of the pod", || expect_eq(ns.node.traces(uid)?, Vec::<String>::new()));
}

#[test]
fn a_local_directory_has_its_options_and_group_and_outlives_its_pods() {
    let ns = cluster().namespace("pv-local");
    let dir = folder(&ns);
    create_claim(&ns, "data", &format!("{{local: {{path: {dir}}}, mountOptions: [noatime]}}"));
    let writer = format!(
        "
        {DATA}
        securityContext: {{runAsUser: 1000, fsGroup: 2000}}
        containers:
        - volumeMounts: [{{name: v, mountPath: /data}}, {{name: v, mountPath: /part, subPath: a/b}}]
          script: echo kept > /part/file; stat -c %g /data/a/b/file; grep ' /data ' /proc/mounts | grep -o noatime"
    );
    assert_eq!(ns.output_of("writer", &writer), "2000\nnoatime\n");
    wait_cleaned_up(&ns, ns.delete_pod("writer").uid());

    let annotation = json!({"metadata": {"annotations": {"pv.beta.kubernetes.io/gid": "3000"}}});
    ns.api.patch(&format!("/api/v1/persistentvolumes/{}-data", ns.name), &annotation);
    let reader = "
        volumes:
        - {name: rw, persistentVolumeClaim: {claimName: data}}
        - {name: ro, persistentVolumeClaim: {claimName: data, readOnly: true}}
        containers:
        - volumeMounts: [{name: rw, mountPath: /rw}, {name: ro, mountPath: /ro}]
          script: cat /ro/a/b/file; touch /rw/new; touch /ro/new 2> /dev/null || ls /ro; id -G | grep -o 3000";
    assert_eq!(ns.output_of("reader", reader), "kept\na\nnew\n3000\n");
    wait_cleaned_up(&ns, ns.delete_pod("reader").uid());
    assert_eq!(ns.node.host.read(&format!("{dir}/a/b/file")).unwrap(), "kept\n");
}

#[test]
fn a_generic_ephemeral_volume_gets_its_host_path() {
    let ns = cluster().namespace("pv-ephemeral");
    let dir = format!("{}/new", folder(&ns));
    let claim = create_volume(&ns, "box-v", &format!("hostPath: {{path: {dir}, type: DirectoryOrCreate}}"));
    let spec = format!(
        "
        volumes: [{{name: v, ephemeral: {{volumeClaimTemplate: {{spec: {claim}}}}}}}]
        containers: [{{{MOUNT}, script: echo kept > /data/file}}]"
    );
    ns.output_of("box", &spec);
    wait_cleaned_up(&ns, ns.delete_pod("box").uid());
    assert_eq!(ns.node.host.read(&format!("{dir}/file")).unwrap(), "kept\n");
}

#[test]
fn a_device_that_hangs_holds_up_nothing_and_is_then_formatted_expanded_and_measured() {
    let ns = cluster().namespace("pv-device");
    let (device, file) = loop_device(&ns);
    create_claim(&ns, "data", &format!("local: {{path: {device}}}"));
    let spec =
        format!("{{{DATA}, containers: [{{{MOUNT}, serve: head -c 2097152 /dev/zero > /data/file}}]}}");
    file.lock().unwrap();
    let stuck = ns.create_pod("stuck", &spec);
    let volumes = format!("/var/lib/kubelet/pods/{}/volumes/kubernetes.io~local-volume", stuck.uid());
    eventually("the set-up has begun", || expect_eq(ns.node.host.list(&volumes).len(), 1));
    assert_eq!(ns.output_of("other", "containers: [{script: echo ran}]"), "ran\n");
    assert!(!ns.delete_pod("stuck").runs("main"));
    wait_cleaned_up(&ns, stuck.uid());

    // As a resizer leaves them.
    let (claim, size) = (ns.path("persistentvolumeclaims/data"), json!({"storage": "16Mi"}));
    ns.api
        .patch(&format!("/api/v1/persistentvolumes/{}-data", ns.name), &json!({"spec": {"capacity": size}}));
    let pending = json!({"status": {"allocatedResourceStatuses": {"storage": "NodeResizePending"}}});
    ns.api.patch(&format!("{claim}/status"), &pending);

    ns.create_pod("box", &spec);
    file.unlock().unwrap();
    let pod = ns.wait_ready("box");
    eventually("the claim is expanded", || {
        let status = ns.api.get(&claim)?["status"].clone();
        require(status["capacity"] == size && status["allocatedResourceStatuses"].is_null(), &status)
    });
    let proxy = format!("{}/proxy", ns.node.path());
    let stats = eventually("the summary has the file", || {
        let summary = ns.api.get(&format!("{proxy}/stats/summary"))?;
        let of_pod = items(&summary["pods"]).iter().find(|stats| stats["podRef"]["uid"] == pod.uid());
        let of_pod = of_pod.ok_or("it lacks the pod")?;
        let volume =
            items(&of_pod["volume"]).iter().find(|volume| volume["name"] == "v").ok_or("no volume")?;
        require(volume["usedBytes"].as_u64() >= Some(2 << 20), volume)?;
        assert!(of_pod["ephemeral-storage"]["usedBytes"].as_u64().unwrap() < 2 << 20, "{of_pod}");
        Ok(volume.clone())
    });
    assert_eq!(stats["pvcRef"], json!({"name": "data", "namespace": ns.name}));
    assert!((8 << 20..=16 << 20).contains(&stats["capacityBytes"].as_u64().unwrap()), "{stats}");
    let labels = format!(r#"{{namespace="{}",persistentvolumeclaim="data"}}"#, ns.name);
    let series = format!("kubelet_volume_stats_capacity_bytes{labels} {}\n", stats["capacityBytes"]);
    let metrics = || eventually("the kubelet answers", || ns.api.raw(&format!("{proxy}/metrics")));
    assert!(metrics().contains(&series), "{series}");
    wait_cleaned_up(&ns, ns.delete_pod("box").uid());
    assert!(!metrics().contains(&labels));
}

#[test]
fn a_block_volume_is_a_device_in_the_container() {
    let ns = cluster().namespace("pv-block");
    let (device, _file) = loop_device(&ns);
    create_claim(&ns, "data", &format!("{{volumeMode: Block, local: {{path: {device}}}}}"));
    let run = |name: &str, read_only: bool, script: &str| {
        let spec = json!({
            "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data", "readOnly": read_only}}],
            "containers": [{"volumeDevices": [{"name": "v", "devicePath": "/dev/disk0"}], "script": script}],
        });
        ns.output_of(name, &spec.to_string())
    };
    run("writer", false, "test -b /dev/disk0 && printf kept > /dev/disk0");
    assert_eq!(
        run("reader", true, "(printf lost > /dev/disk0) 2> /dev/null; head -c 4 /dev/disk0; echo"),
        "kept\n"
    );
    ns.create_pod("mounts", &format!("{{{DATA}, containers: [{{{MOUNT}}}]}}"));
    ns.wait_event("mounts", "FailedMount", "volume v has volumeMode Block, but is specified in volumeMounts");
}

#[test]
fn what_keeps_a_volume_from_being_mounted_is_named_until_it_is_corrected() {
    let ns = cluster().namespace("pv-failures");
    let dir = format!("{}/later", folder(&ns));
    let using = |claim: &str| {
        let volumes = format!("volumes: [{{name: v, persistentVolumeClaim: {{claimName: {claim}}}}}]");
        format!("{{{volumes}, containers: [{{{MOUNT}, serve: ''}}]}}")
    };
    create_claim(
        &ns,
        "iscsi",
        "iscsi: {targetPortal: '127.0.0.1', iqn: 'iqn.2026-01.test.lab:disk', lun: 0}",
    );
    ns.create_pod("iscsi", &using("iscsi"));
    ns.create_pod("box", &using("data"));
    ns.wait_event("box", "FailedMount", r#""data" not found"#);
    create_claim(&ns, "data", &format!("local: {{path: {dir}}}"));
    let event = ns.wait_event("box", "FailedMount", &dir);
    assert!(text(&event["message"]).contains("No such file"), "{event}");
    ns.node.host.script(&format!("mkdir {dir}"));

    let mut elsewhere = yaml(&using("data"));
    elsewhere["nodeName"] = json!(ns.cluster.server().name());
    ns.create_pod("elsewhere", &elsewhere.to_string());
    ns.wait_event("elsewhere", "FailedMount", "NodeAffinity check failed");
    ns.wait_event("iscsi", "FailedMount", "iscsi volumes are not supported");
    ns.wait_ready("box");
    ns.delete_pod("iscsi");
}

#[test]
fn a_killed_agent_adopts_volumes_and_tears_down_those_of_orphans() {
    let cluster = start(Options { agents: 1, agentless_servers: true, ..Options::default() });
    let ns = cluster.namespace("pv-kill");
    let (node, dir) = (ns.node, folder(&ns));
    create_claim(&ns, "data", &format!("local: {{path: {dir}}}"));
    let spec = |name: &str| {
        let script = format!(
            "echo {name} >> /data/journal; until rm /data/end-{name} 2> /dev/null; do sleep 0.1; done"
        );
        let mounts = "volumeMounts: [{name: v, mountPath: /data, subPath: part}]";
        format!("{{{DATA}, containers: [{{{mounts}, script: '{script}'}}]}}")
    };
    let wait_journal = |expected: &str| {
        eventually("the pods have written", || {
            expect_eq(node.host.read(&format!("{dir}/part/journal"))?, expected)
        });
    };
    let kept = ns.run_pod("kept", &spec("kept"));
    wait_journal("kept\n");
    let orphan = ns.run_pod("orphan", &spec("orphan"));
    wait_journal("kept\norphan\n");
    let mounts_of_kept = || node.host.mounts().iter().filter(|point| point.contains(kept.uid())).count();
    let mounts = mounts_of_kept();

    node.end("KILL");
    ns.api.delete(&ns.path("pods/orphan?gracePeriodSeconds=0"));
    ns.api.delete(&ns.path("persistentvolumeclaims/data"));
    node.start();
    wait_cleaned_up(&ns, orphan.uid());
    // A container restarts with a claim that is being deleted, which its pod still protects.
    node.host.write(&format!("{dir}/part/end-kept"), "");
    wait_journal("kept\norphan\nkept\n");
    assert_eq!(mounts_of_kept(), mounts);

    ns.api.delete(&ns.path("pods/kept"));
    node.end("KILL");
    node.start();
    ns.wait_deleted("kept");
    wait_cleaned_up(&ns, kept.uid());
    wait_journal("kept\norphan\nkept\n");
}

#[test]
fn files_below_a_lost_mount_stay_until_they_are_rescued() {
    let cluster = start(Options { agents: 1, agentless_servers: true, ..Options::default() });
    let ns = cluster.namespace("pv-lost");
    let (node, dir) = (ns.node, folder(&ns));
    create_claim(&ns, "data", &format!("local: {{path: {dir}}}"));
    let pod = ns.run_pod("box", &format!("{{{DATA}, containers: [{{{MOUNT}, serve: ''}}]}}"));
    let pods = "/var/lib/kubelet/pods";
    let point = format!("{pods}/{}/volumes/kubernetes.io~local-volume/{}-data", pod.uid(), ns.name);
    node.host.script(&format!("umount {point}; echo kept > {point}/orders"));
    ns.delete_pod("box");
    ns.wait_event("box", "FailedUnmount", &point);

    node.end("KILL");
    let warnings = || node.log().matches(&point).count();
    let before = warnings();
    node.start();
    eventually("the orphan is reported", || require(warnings() > before, "not yet"));
    node.end("KILL");
    // A file beside the pods' folders is no orphan.
    node.host.script(&format!("mv {point}/orders {pods}"));
    node.start();
    wait_cleaned_up(&ns, pod.uid());
    assert_eq!(node.host.read(&format!("{pods}/orders")).unwrap(), "kept\n");
}

#[test]
fn a_read_write_once_pod_volume_has_one_pod_at_a_time() {
    let cluster = start(Options { agents: 1, agentless_servers: true, ..Options::default() });
    let ns = cluster.namespace("pv-single");
    let (node, dir) = (ns.node, folder(&ns));
    // A hostPath leaves no mount by which its pod could be found.
    create_claim(&ns, "data", &format!("{{hostPath: {{path: {dir}}}, accessModes: [ReadWriteOncePod]}}"));
    let script = "while true; do hostname >> /data/journal; sleep 0.05; done";
    let spec = format!("{{{DATA}, containers: [{{{MOUNT}, script: '{script}'}}]}}");
    let writers = || node.host.try_script(&format!("uniq {dir}/journal"));
    let first = ns.run_pod("first", &spec);

    // As after an upgrade from a release without marks.
    node.end("KILL");
    let mark = format!("/var/lib/kubelet/pods/{}/read-write-once-pod-*", first.uid());
    node.host.script(&format!("rm {mark}"));
    ns.create_pod("second", &spec);
    node.start();
    ns.wait_event("second", "FailedMount", "ReadWriteOncePod access mode and is already in use");
    eventually("the holder has its mark", || node.host.try_script(&format!("ls {mark}")));
    assert_eq!(ns.pod("first").container("main"), first.container("main"));

    // An orphan writes until it is killed.
    node.end("KILL");
    ns.api.delete(&ns.path("pods/first?gracePeriodSeconds=0"));
    node.start();
    wait_cleaned_up(&ns, first.uid());
    eventually("one has written after the other", || expect_eq(writers()?, "first\nsecond\n"));
}
