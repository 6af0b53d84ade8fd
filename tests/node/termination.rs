//! Deletion, deadlines and termination messages.

use std::time::{Duration, Instant};

use serde_json::json;
use skiff_testbed::text;

use crate::shared::{scenario, wait_cleaned_up};

/// A container that reports SIGTERM and goes on.
const STUBBORN: &str =
    r#"containers: [{script: "trap 'echo TERM' TERM; echo up; while :; do sleep 1000 & wait; done"}]"#;

#[test]
fn a_deleted_pod_ends_in_its_own_time_and_its_last_status_is_written() {
    let ns = scenario("graceful");
    let spec = r#"
        terminationGracePeriodSeconds: 3600
        containers: [{serve: "trap 'sleep 1; printf bye > /dev/termination-log; exit 0' TERM; echo up"}]"#;
    ns.run_pod("box", spec);
    ns.wait_log("box", "main", "up");
    let last = ns.delete_pod("box");
    let end = last.terminated("main");
    assert_eq!(json!([last.phase(), end["exitCode"], end["message"]]), json!(["Succeeded", 0, "bye"]));
    ns.wait_event("box", "Killing", "Stopping container main");
    wait_cleaned_up(ns.node, last.uid());
}

#[test]
fn a_container_that_ignores_the_signal_is_killed_after_the_grace_period() {
    let ns = scenario("grace-period");
    ns.run_pod("box", &format!("terminationGracePeriodSeconds: 4\n{STUBBORN}"));
    ns.wait_log("box", "main", "up");
    let begin = Instant::now();
    let last = ns.delete_pod("box");
    assert!(begin.elapsed() >= Duration::from_secs(3), "{:?}", begin.elapsed());
    assert_eq!(json!([last.phase(), last.terminated("main")["exitCode"]]), json!(["Failed", 137]));
}

#[test]
fn a_shorter_grace_period_cuts_a_running_stop_short() {
    let ns = scenario("shortened");
    ns.run_pod("box", &format!("terminationGracePeriodSeconds: 3600\n{STUBBORN}"));
    ns.wait_log("box", "main", "up");
    ns.kubectl().ok("delete pod box --wait=false");
    ns.wait_log("box", "main", "TERM");
    assert_eq!(ns.exec("box", "echo alive"), "alive\n");
    ns.kubectl().ok("delete pod box --grace-period=1");
    let last = ns.wait_deleted("box");
    // A grace period that has run out already lets the API server remove the pod before its last status.
    wait_cleaned_up(ns.node, last.uid());
}

#[test]
fn a_name_returns_with_another_uid_after_a_forced_deletion() {
    let ns = scenario("forced");
    let first = ns.run_pod("box", STUBBORN);
    ns.kubectl().ok("delete pod box --force --grace-period=0");
    let second = ns.run_pod("box", "containers: [{serve: echo second}]");
    wait_cleaned_up(ns.node, first.uid());
    assert_eq!(ns.wait_log("box", "main", "second"), "second\n");
    assert_eq!(ns.pod("box").container("main"), second.container("main"));
    assert_ne!(first.container("main")["containerID"], second.container("main")["containerID"]);
}

#[test]
fn a_pod_fails_at_its_active_deadline() {
    let ns = scenario("deadline");
    ns.create_pod("from-the-start", "activeDeadlineSeconds: 3");
    ns.run_pod("later", "{}");
    ns.patch("pods/later", "spec: {activeDeadlineSeconds: 1}");
    for name in ["from-the-start", "later"] {
        let pod = ns.wait_ended(name);
        assert_eq!((pod.phase(), text(&pod["status"]["reason"])), ("Failed", "DeadlineExceeded"));
        assert_eq!(pod["status"]["message"], "Pod was active on the node longer than the specified deadline");
        assert!(!pod.runs("main"), "{}", pod["status"]);
    }
}

#[test]
fn termination_messages_come_from_the_file_or_the_log() {
    let ns = scenario("messages");
    let spec = r"
        restartPolicy: Never
        containers:
        - name: unprivileged
          script: printf done > /tmp/message
          terminationMessagePath: /tmp/message
          securityContext: {runAsUser: 1000}
        - {name: long, script: 'head -c 9000 /dev/zero | tr \\0 x > /dev/termination-log'}
        - {name: failed, script: seq 100; exit 1, terminationMessagePolicy: FallbackToLogsOnError}
        - {name: succeeded, script: echo fine, terminationMessagePolicy: FallbackToLogsOnError}";
    ns.create_pod("box", spec);
    let pod = ns.wait_ended("box");
    let message = |container| text(&pod.terminated(container)["message"]);
    assert_eq!(message("unprivileged"), "done");
    // The 12 KiB of a pod are shared among its containers.
    assert_eq!(message("long"), "x".repeat(12 * 1024 / 4));
    assert_eq!(message("failed"), (21..=100).map(|line| line.to_string() + "\n").collect::<String>());
    assert_eq!(message("succeeded"), "");
}

#[test]
fn a_pod_that_stops_after_its_deadline_is_not_ready_has_no_liveness_probe_and_can_be_evicted() {
    let ns = scenario("past-deadline");
    let spec = r#"
        terminationGracePeriodSeconds: 3600
        volumes: [{name: data, emptyDir: {sizeLimit: 1Mi}}]
        containers:
        - script: "trap 'echo TERM' TERM; echo up; while :; do sleep 1000 & wait; done"
          livenessProbe: {exec: {command: [sh, -c, echo >> /data/probes]}, periodSeconds: 1, timeoutSeconds: 30}
          volumeMounts: [{name: data, mountPath: /data}]"#;
    ns.run_pod("box", spec);
    ns.wait_log("box", "main", "up");
    ns.patch("pods/box", "spec: {activeDeadlineSeconds: 1}");
    ns.wait("box", "is not ready", |pod| pod.runs("main") && pod.condition("Ready")["reason"] == "PodFailed");
    // One may have been under way.
    let probes = ns.exec("box", ": > /data/probes; sleep 4; cat /data/probes");
    assert!(probes.len() <= 1, "{probes:?}");
    ns.exec("box", "head -c 3000000 /dev/zero > /data/file");
    assert_eq!(ns.wait_ended("box")["status"]["reason"], "DeadlineExceeded");
}
