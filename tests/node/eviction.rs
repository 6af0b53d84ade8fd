//! Eviction, a full disk, and image garbage collection.
//!
//! The victims ignore SIGTERM: upstream reports an evicted pod whose containers exit with 0 as Succeeded.

use serde_json::Value;
use skiff_test_support::{Rng, disk::leave_free};
use skiff_testbed::{Cluster, Image, Namespace, Options, Pod, Registry};
use skiff_testbed::{condition, eventually, expect_eq, text};

use crate::shared::{assert_contains, scenario, start};

const DISK_MIB: usize = 192;
const CRITICAL: &str = "priorityClassName: system-node-critical";

/// A server, and an agent on a small disk.
fn small_node(kubelet_args: &[&str]) -> Cluster {
    start(Options {
        agents: 1,
        agentless_servers: true,
        agent_disk_mib: Some(DISK_MIB as u64),
        kubelet_args,
        registries: Some("mirrors: {registry.test: {endpoint: ['http://10.77.0.254:5000']}}"),
        ..Options::default()
    })
}

/// Runs a pod of an image of a MiB that the node has to pull; gives the image's name.
fn run_pulled(ns: &Namespace<'_>, registry: &Registry, pod: &str) -> String {
    let image = Image::busybox(&format!("registry.test/{pod}:1")).file(pod, Rng::new(3).bytes(1 << 20));
    registry.push(&image);
    ns.run_pod(pod, &format!("containers: [{{image: '{}'}}]", image.name()));
    image.name().to_owned()
}

#[track_caller]
fn wait_pressure(cluster: &Cluster, kind: &str, reason: &str) {
    let state = |node: &Value| {
        condition(node, kind)["reason"] == reason && condition(node, "Ready")["status"] == "True"
    };
    cluster.wait_node(cluster.worker(), reason, state);
}

#[track_caller]
fn wait_evicted(ns: &Namespace<'_>, name: &str, message: &str) -> Pod {
    let pod = ns.wait_ended(name);
    assert_eq!((pod.phase(), text(&pod["status"]["reason"])), ("Failed", "Evicted"), "{}", pod["status"]);
    assert_contains(text(&pod["status"]["message"]), message);
    pod
}

#[test]
fn a_full_disk_evicts_and_the_node_recovers() {
    let cluster = small_node(&[
        "eviction-hard=nodefs.available<10%,imagefs.available<10%",
        "eviction-pressure-transition-period=1s",
    ]);
    let ns = cluster.namespace("full-disk");
    let critical = ns.run_pod("critical", CRITICAL);
    ns.run_pod("victim", "containers: [{script: head -c 1000000 /dev/zero > /tmp/file; exec sleep 1000000}]");

    let filler = leave_free(&ns.node.host.path("/var/lib"), 0).unwrap();
    wait_pressure(&cluster, "DiskPressure", "KubeletHasDiskPressure");
    ns.create_pod("refused", "{}");
    wait_evicted(&ns, "refused", "The node had condition: [DiskPressure]");
    let message = "The node was low on resource: ephemeral-storage";
    ns.wait_event("victim", "Evicted", message);

    wait_evicted(&ns, "victim", message);
    std::fs::remove_file(filler).unwrap();
    wait_pressure(&cluster, "DiskPressure", "KubeletHasNoDiskPressure");
    assert_eq!(ns.output_of("after", "containers: [{script: echo room again}]"), "room again\n");

    // A pod that keeps filling the disk is got rid of without anybody's help.
    let glutton = "
        volumes: [{name: data, emptyDir: {}}]
        containers: [{script: 'while :; do cat /dev/zero >> /data/file 2>&-; sleep 0.1; done', volumeMounts: [{name: data, mountPath: /data}]}]";
    ns.create_pod("glutton", glutton);
    wait_evicted(&ns, "glutton", message);
    wait_pressure(&cluster, "DiskPressure", "KubeletHasNoDiskPressure");
    assert_eq!(ns.output_of("last", "containers: [{script: echo room again}]"), "room again\n");
    assert_eq!(ns.pod("critical").container("main"), critical.container("main"));
}

#[test]
fn image_gc_removes_only_unused_pulled_images() {
    let cluster = small_node(&[
        "image-gc-high-threshold=60",
        "image-gc-low-threshold=10",
        "minimum-image-ttl-duration=1ms",
    ]);
    let registry = Registry::start(&cluster.lab, 5000);
    let ns = cluster.namespace("image-gc");
    let imported = Image::busybox("images.test/imported:1").file("/imported", "");
    ns.node.add_image(&imported);
    ns.node.wait_for_image(imported.name());
    let [used, unused] = ["used", "unused"].map(|pod| run_pulled(&ns, &registry, pod));
    crate::shared::wait_cleaned_up(ns.node, ns.delete_pod("unused").uid());
    assert_eq!(ns.node.has_image(&unused), Ok(true));

    leave_free(&ns.node.host.path("/var/lib"), (DISK_MIB << 20) / 4).unwrap();
    eventually("the unused image is removed", || expect_eq(ns.node.has_image(&unused)?, false));
    // Less can be freed than is asked for: the event marks the end of the round.
    eventually("the node reports it", || {
        let events = ns.api.list("/api/v1/namespaces/default/events")?;
        events
            .iter()
            .find(|event| event["reason"] == "FreeDiskSpaceFailed")
            .map(drop)
            .ok_or("no event".to_owned())
    });
    for name in [&used, imported.name()] {
        assert_eq!(ns.node.has_image(name), Ok(true), "{name}");
    }
    // The sandbox image is there too.
    ns.output_of("after", "containers: [{command: ['true']}]");
}

#[test]
fn memory_pressure_evicts_those_above_their_request_first() {
    let cluster = start(Options { agents: 1, agentless_servers: true, ..Options::default() });
    let ns = cluster.namespace("memory-pressure");
    let critical = ns.run_pod("critical", CRITICAL);
    for (name, request) in [("within", "64Mi"), ("above", "1Ki")] {
        let resources = format!("resources: {{requests: {{memory: {request}}}}}");
        ns.run_pod(name, &format!("containers: [{{script: exec sleep 1000000, {resources}}}]"));
    }
    let restart = |flags: &[&str]| {
        ns.node.end("TERM");
        ns.node.set_kubelet_args(flags);
        ns.node.start();
    };

    // The machine's memory is not the test's to fill. A soft threshold, unlike a hard one, leaves the node's
    // allocatable memory as it is.
    restart(&["eviction-soft=memory.available<1000Ti", "eviction-soft-grace-period=memory.available=1s"]);
    wait_pressure(&cluster, "MemoryPressure", "KubeletHasInsufficientMemory");
    let ends = ["above", "within"].map(|name| {
        let pod = wait_evicted(&ns, name, "The node was low on resource: memory");
        assert_eq!(pod.condition("DisruptionTarget")["reason"], "TerminationByKubelet");
        ns.history.saw(name, "Failed", |change| change.pod.phase() == "Failed").at
    });
    assert!(ends[0] <= ends[1], "the pod within its request went first");
    wait_evicted(&ns, "above", "request is 1Ki, has larger consumption of memory");
    assert_eq!(ns.pod("critical").container("main"), critical.container("main"));

    restart(&["eviction-soft=memory.available<1Mi"]);
    wait_pressure(&cluster, "MemoryPressure", "KubeletHasSufficientMemory");
    ns.run_pod("after", "{}");
    assert_eq!(ns.pod("above").phase(), "Failed");
}

#[test]
fn a_pod_above_its_storage_limit_is_evicted() {
    let ns = scenario("storage-limit");
    let spec = "
        volumes: [{name: data, emptyDir: {sizeLimit: 1Mi}}]
        containers: [{script: head -c 3000000 /dev/zero > /data/file; exec sleep 1000000, volumeMounts: [{name: data, mountPath: /data}]}]";
    ns.create_pod("volume", spec);
    ns.create_pod("layer", "containers: [{script: head -c 3000000 /dev/zero > /tmp/file; exec sleep 1000000, resources: {limits: {ephemeral-storage: 1Mi}}}]");
    wait_evicted(&ns, "volume", r#"Usage of EmptyDir volume "data" exceeds the limit "1Mi""#);
    wait_evicted(&ns, "layer", "Pod ephemeral local storage usage exceeds the total limit of containers 1Mi");
}

#[test]
fn a_pod_above_its_storage_limit_goes_before_those_that_rank_first() {
    let cluster = small_node(&["eviction-hard=nodefs.available<20%"]);
    let ns = cluster.namespace("limit-first");
    let innocent = ns.run_pod("innocent", "containers: [{serve: head -c 100000 /dev/zero > /tmp/file}]");
    ns.kubectl().ok("create priorityclass high --value 1000");
    let spec = "
        priorityClassName: high
        volumes: [{name: data, emptyDir: {sizeLimit: 1Mi}}]
        containers: [{volumeMounts: [{name: data, mountPath: /data}]}]";
    let glutton = ns.run_pod("glutton", spec);
    // So that the kubelet's first look finds both the limit exceeded and the threshold met.
    ns.node.end("TERM");
    let volume = format!("/var/lib/kubelet/pods/{}/volumes/kubernetes.io~empty-dir/data", glutton.uid());
    leave_free(&ns.node.host.path(&volume), (DISK_MIB << 20) / 10).unwrap();
    ns.node.start();
    wait_evicted(&ns, "glutton", "exceeds the limit");
    assert_eq!(ns.pod("innocent").container("main"), innocent.container("main"));
}
