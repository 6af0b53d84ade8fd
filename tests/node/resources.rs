//! QoS cgroups, limits, in-place resize, and admission by resources. For cgroup v1 and v2.

use std::fs;

use skiff_testbed::{Pod, eventually, expect_eq, text};

use crate::shared::{Scenario, assert_contains, scenario};

const MIB: u64 = 1 << 20;

/// The memory limit and the CPU quota that the container `main` finds in its cgroup.
fn container_limits(ns: &Scenario, pod: &str) -> [String; 2] {
    let script = "cd /sys/fs/cgroup
        if [ -e memory.max ]; then cat memory.max cpu.max; else cat memory/memory.limit_in_bytes cpu/cpu.cfs_quota_us; fi";
    let output = ns.exec(pod, script);
    let mut words = output.split_whitespace().map(str::to_owned);
    [words.next().unwrap(), words.next().unwrap()]
}

/// The same of a pod's cgroup, which must be below `parent`.
fn pod_limits(ns: &Scenario, parent: &str, pod: &Pod) -> [String; 2] {
    let mut folders = ns.node.host.cgroups();
    folders.retain(|folder| folder.ends_with(format!("{parent}/pod{}", pod.uid())));
    [["memory.max", "memory.limit_in_bytes"], ["cpu.max", "cpu.cfs_quota_us"]].map(|names| {
        let mut files = folders.iter().flat_map(|folder| names.map(|name| folder.join(name)));
        let content = files.find_map(|file| fs::read_to_string(file).ok());
        let content = content.unwrap_or_else(|| panic!("none of {names:?} in {folders:?}"));
        content.split_whitespace().next().unwrap().to_owned()
    })
}

fn limits(mib: u64, millicores: u64) -> [String; 2] {
    [mib * MIB, millicores * 100].map(|figure| figure.to_string())
}

#[test]
fn each_qos_class_has_its_cgroup_and_oom_score() {
    let ns = scenario("qos");
    ns.create_pod("guaranteed", "containers: [{resources: {limits: {cpu: 300m, memory: 64Mi}}}]");
    let resources = "resources: {requests: {cpu: 10m, memory: 16Mi}, limits: {cpu: 400m, memory: 48Mi}}";
    ns.create_pod("burstable", &format!("containers: [{{{resources}}}, {{name: other, {resources}}}]"));
    ns.create_pod("best-effort", "{}");
    let score = |pod| ns.exec(pod, "cat /proc/1/oom_score_adj").trim().parse::<i32>().unwrap();

    let pod = ns.wait_ready("guaranteed");
    assert_eq!(pod["status"]["qosClass"], "Guaranteed");
    assert_eq!(pod_limits(&ns, "kubepods", &pod), limits(64, 300));
    assert_eq!(container_limits(&ns, "guaranteed"), limits(64, 300));

    let pod = ns.wait_ready("burstable");
    assert_eq!(pod_limits(&ns, "kubepods/burstable", &pod), limits(96, 800));
    assert_eq!(container_limits(&ns, "burstable"), limits(48, 400));

    let pod = ns.wait_ready("best-effort");
    let [_, quota] = pod_limits(&ns, "kubepods/besteffort", &pod);
    assert!(quota == "-1" || quota == "max", "{quota}");

    // Without CAP_SYS_RESOURCE the runtime cannot go as low as -997.
    let scores = ["guaranteed", "burstable", "best-effort"].map(score);
    assert!(scores[0] < scores[1] && scores[1] < 1000 && scores[2] == 1000, "{scores:?}");
}

#[test]
fn a_container_above_its_memory_limit_is_oom_killed() {
    let ns = scenario("oom");
    let spec = "containers: [{script: sleep 1; exec dd if=/dev/zero of=/dev/null bs=200M, resources: {limits: {memory: 32Mi}}}]";
    ns.create_pod("greedy", spec);
    // containerd may see the exit before the OOM event, so any of the container's lives counts.
    let last = |pod: &Pod| pod.container("main")["lastState"]["terminated"].clone();
    let seen = ns.history.saw("greedy", "OOMKilled", |change| last(&change.pod)["reason"] == "OOMKilled");
    assert_eq!(last(&seen.pod)["exitCode"], 137);
}

fn resize(ns: &Scenario, resources: &str) {
    ns.patch("pods/box/resize", &format!("spec: {{containers: [{{name: main, resources: {resources}}}]}}"));
}

fn wait_resized(ns: &Scenario, memory: &str) -> Pod {
    ns.wait("box", "is resized", |pod| {
        pod.container("main")["resources"]["limits"]["memory"] == memory
            && pod.condition("PodResizePending").is_null()
            && pod.condition("PodResizeInProgress").is_null()
            && pod.is_ready()
    })
}

#[test]
fn a_resize_changes_the_cgroups_in_place() {
    let ns = scenario("resize");
    ns.run_pod(
        "box",
        "containers: [{resources: {requests: {cpu: 10m, memory: 16Mi}, limits: {cpu: 400m, memory: 64Mi}}}]",
    );
    for (mib, millicores) in [(128, 600), (48, 300)] {
        resize(&ns, &format!("{{limits: {{cpu: {millicores}m, memory: {mib}Mi}}}}"));
        let pod = wait_resized(&ns, &format!("{mib}Mi"));
        assert_eq!(container_limits(&ns, "box"), limits(mib, millicores));
        eventually("the pod's cgroup follows", || {
            expect_eq(pod_limits(&ns, "kubepods/burstable", &pod), limits(mib, millicores))
        });
        assert_eq!(pod.restarts("main"), 0);
    }
    ns.wait_event("box", "ResizeCompleted", "");
}

#[test]
fn a_resize_restarts_the_container_where_its_policy_says_so() {
    let ns = scenario("resize-restart");
    let spec = "
        containers:
        - resources: {requests: {cpu: 10m, memory: 16Mi}, limits: {cpu: 400m, memory: 64Mi}}
          resizePolicy: [{resourceName: memory, restartPolicy: RestartContainer}]";
    ns.run_pod("box", spec);
    resize(&ns, "{limits: {memory: 96Mi}}");
    ns.wait("box", "is restarted", |pod| pod.restarts("main") == 1);
    wait_resized(&ns, "96Mi");
    assert_eq!(container_limits(&ns, "box"), limits(96, 400));
}

#[test]
fn a_pod_that_does_not_fit_is_rejected() {
    let ns = scenario("admission");
    for (resource, amount) in [("cpu", "10000"), ("memory", "1000Ti")] {
        ns.create_pod(
            resource,
            &format!("containers: [{{resources: {{requests: {{{resource}: {amount}}}}}}}]"),
        );
        let (pod, reason) = (ns.wait_ended(resource), format!("OutOf{resource}"));
        assert_eq!((pod.phase(), text(&pod["status"]["reason"])), ("Failed", &*reason));
        let message = format!("Node didn't have enough resource: {resource}, requested: ");
        assert_contains(text(&pod["status"]["message"]), &format!("Pod was rejected: {message}"));
        ns.wait_event(resource, &reason, &message);
    }
}
