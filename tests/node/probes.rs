//! Startup, liveness and readiness probes, readiness gates, and lifecycle hooks.

use std::time::{Duration, Instant};

use skiff_testbed::{Lab, text};

use crate::shared::{assert_contains, scenario};

/// A probe's handler, with what makes it succeed, what makes it fail, and its event's message then.
struct Handler {
    yaml: &'static str,
    heal: &'static str,
    harm: &'static str,
    message: &'static str,
}

const EXEC: Handler = Handler {
    yaml: "exec: {command: [cat, /tmp/well]}",
    heal: "touch /tmp/well",
    harm: "rm /tmp/well",
    message: "can't open '/tmp/well'",
};
const HTTP: Handler = Handler {
    yaml: "httpGet: {port: http, path: /well}",
    heal: "touch /www/well; pidof httpd || httpd -p 8080 -h /www",
    harm: "rm /www/well",
    message: "HTTP probe failed with statuscode: 404",
};
const TCP: Handler = Handler {
    yaml: "tcpSocket: {port: 8080}",
    heal: "httpd -p 8080 -h /www",
    harm: "kill $(pidof httpd)",
    message: "connection refused",
};

const OFTEN: &str = "periodSeconds: 1, timeoutSeconds: 30";

fn readiness_follows(handler: &Handler) {
    let ns = scenario("readiness");
    let Handler { yaml, heal, harm, message } = handler;
    let spec = format!(
        "containers: [{{ports: [{{name: http, containerPort: 8080}}], readinessProbe: {{{yaml}, {OFTEN}, failureThreshold: 1}}}}]"
    );
    ns.create_pod("box", &spec);
    ns.wait_event("box", "Unhealthy", "Readiness probe failed");
    let pod = ns.wait("box", "runs", |pod| pod.runs("main"));
    assert_eq!(pod.condition("Ready")["reason"], "ContainersNotReady");
    assert_eq!(pod.condition("Ready")["message"], "containers with unready status: [main]");
    ns.exec("box", heal);
    ns.wait_ready("box");
    ns.exec("box", harm);
    let pod = ns.wait("box", "is not Ready", |pod| !pod.is_ready());
    assert_eq!((pod.restarts("main"), pod.runs("main")), (0, true));
    ns.wait_event("box", "Unhealthy", message);
}

fn liveness_restarts(handler: &Handler) {
    let ns = scenario("liveness");
    let Handler { yaml, heal, harm, .. } = handler;
    let spec = format!(
        "
        containers:
        - serve: {heal}
          ports: [{{name: http, containerPort: 8080}}]
          startupProbe: {{{yaml}, {OFTEN}, failureThreshold: 300}}
          livenessProbe: {{{yaml}, {OFTEN}, failureThreshold: 2}}"
    );
    assert_eq!(ns.run_pod("box", &spec).restarts("main"), 0);
    // The container may be stopped before the command's exit code is known.
    ns.kubectl().start("exec box", Some(harm)).finish();
    ns.wait("box", "is restarted", |pod| pod.restarts("main") == 1 && pod.is_ready());
    ns.wait_event("box", "Unhealthy", "Liveness probe failed");
    ns.wait_event("box", "Killing", "Container main failed liveness probe, will be restarted");
}

#[test]
fn readiness_follows_an_exec_probe() {
    readiness_follows(&EXEC);
}

#[test]
fn readiness_follows_an_http_probe() {
    readiness_follows(&HTTP);
}

#[test]
fn readiness_follows_a_tcp_probe() {
    readiness_follows(&TCP);
}

#[test]
fn liveness_restarts_by_an_exec_probe() {
    liveness_restarts(&EXEC);
}

#[test]
fn liveness_restarts_by_an_http_probe() {
    liveness_restarts(&HTTP);
}

#[test]
fn liveness_restarts_by_a_tcp_probe() {
    liveness_restarts(&TCP);
}

#[test]
fn an_exec_probe_that_hangs_fails() {
    let ns = scenario("probe-timeout");
    let probe =
        "{exec: {command: [sleep, '1000']}, periodSeconds: 1, timeoutSeconds: 1, failureThreshold: 1}";
    ns.create_pod("box", &format!("containers: [{{livenessProbe: {probe}}}]"));
    ns.wait_event("box", "Unhealthy", "timed out");
    ns.wait("box", "is restarted", |pod| pod.restarts("main") > 0);
}

#[test]
fn a_startup_probe_holds_the_other_probes_back() {
    let ns = scenario("startup");
    let spec = format!(
        "
        containers:
        - startupProbe: {{exec: {{command: [sh, -c, 'echo >> /tmp/tries; test -e /tmp/up']}}, {OFTEN}, failureThreshold: 600}}
          livenessProbe: {{exec: {{command: ['false']}}, {OFTEN}, failureThreshold: 1}}"
    );
    ns.create_pod("box", &spec);
    ns.wait("box", "runs", |pod| pod.runs("main"));
    ns.exec("box", "touch /tmp/tries; until [ $(wc -l < /tmp/tries) -ge 3 ]; do sleep 0.2; done");
    let pod = ns.pod("box");
    assert_eq!(pod.container("main")["started"], false);
    assert_eq!((pod.restarts("main"), pod.is_ready()), (0, false));
    ns.kubectl().run("exec box -- touch /tmp/up");
    ns.wait("box", "fails its liveness probe", |pod| pod.restarts("main") == 1);
}

#[test]
fn a_failing_startup_probe_restarts() {
    let ns = scenario("startup-failure");
    ns.create_pod(
        "box",
        &format!("containers: [{{startupProbe: {{{}, {OFTEN}, failureThreshold: 2}}}}]", TCP.yaml),
    );
    ns.wait_event("box", "Killing", "Container main failed startup probe, will be restarted");
    ns.wait("box", "is restarted", |pod| pod.restarts("main") > 0);
}

#[test]
fn a_readiness_gate_waits_for_a_condition_of_others() {
    let ns = scenario("gate");
    ns.create_pod("box", "readinessGates: [{conditionType: example.com/gate}]");
    let pod =
        ns.wait("box", "has ready containers", |pod| pod.condition("ContainersReady")["status"] == "True");
    assert_eq!(pod.condition("Ready")["reason"], "ReadinessGatesNotReady");
    for (status, ready) in [("True", true), ("False", false)] {
        ns.patch(
            "pods/box/status",
            &format!("status: {{conditions: [{{type: example.com/gate, status: '{status}'}}]}}"),
        );
        let pod = ns.wait("box", "follows the gate", |pod| pod.is_ready() == ready);
        assert_eq!(pod.condition("example.com/gate")["status"], status);
    }
}

#[test]
fn exec_hooks_run_after_the_start_and_before_the_signal() {
    let ns = scenario("exec-hooks");
    let spec = format!(
        "
        {}
        terminationGracePeriodSeconds: 300
        containers:
        - serve: trap 'echo TERM >> /host/journal; exit 0' TERM; echo up
          volumeMounts: [{{name: host, mountPath: /host}}]
          lifecycle:
            postStart: {{exec: {{command: [sh, -c, 'sleep 1; echo postStart >> /host/journal']}}}}
            preStop: {{exec: {{command: [sh, -c, 'sleep 1; echo preStop >> /host/journal']}}}}",
        ns.host_volume()
    );
    ns.run_pod("box", &spec);
    assert_eq!(ns.journal(), ["postStart"]);
    ns.wait_log("box", "main", "up");
    ns.delete_pod("box");
    assert_eq!(ns.journal(), ["postStart", "preStop", "TERM"]);
}

#[test]
fn a_hook_that_a_probe_began_outlasts_the_deletion_and_a_shorter_grace_period() {
    let ns = scenario("hook-goes-on");
    let hook = "echo begun >> /host/journal; until [ -e /tmp/go ]; do sleep 0.1; done; sleep 2; echo done >> /host/journal";
    let spec = format!(
        "
        {}
        terminationGracePeriodSeconds: 600
        containers:
        - serve: trap 'echo TERM >> /host/journal; exit 0' TERM; echo up
          volumeMounts: [{{name: host, mountPath: /host}}]
          lifecycle: {{preStop: {{exec: {{command: [sh, -c, '{hook}']}}}}}}
          livenessProbe:
            {{exec: {{command: [test, '!', -e, /tmp/sick]}}, periodSeconds: 1, timeoutSeconds: 60, failureThreshold: 1}}",
        ns.host_volume()
    );
    ns.run_pod("box", &spec);
    ns.wait_log("box", "main", "up");
    ns.exec("box", "touch /tmp/sick; until [ -s /host/journal ]; do sleep 0.1; done");
    ns.kubectl().ok("delete pod box --wait=false");
    ns.kubectl().ok("delete pod box --wait=false --grace-period=300");
    ns.exec("box", "touch /tmp/go");
    ns.wait_deleted("box");
    assert_eq!(ns.journal(), ["begun", "done", "TERM"]);
}

#[test]
fn http_and_sleep_hooks_run() {
    let ns = scenario("http-hooks");
    let (port, requests) = ns.http_listener();
    let get = |path: &str| format!("{{httpGet: {{host: {}, port: {port}, path: {path}}}}}", Lab::ADDRESS);
    let spec = format!(
        "
        terminationGracePeriodSeconds: 300
        containers:
        - lifecycle: {{postStart: {}, preStop: {}}}
        - {{name: sleeper, lifecycle: {{preStop: {{sleep: {{seconds: 3}}}}}}}}",
        get("/started"),
        get("/stopping"),
    );
    ns.run_pod("box", &spec);
    assert_eq!(requests.try_recv().unwrap().1, "GET /started HTTP/1.1");
    let begin = Instant::now();
    ns.delete_pod("box");
    assert!(begin.elapsed() >= Duration::from_secs(3), "{:?}", begin.elapsed());
    assert_eq!(requests.try_recv().unwrap().1, "GET /stopping HTTP/1.1");
}

#[test]
fn failing_hooks_are_reported() {
    let ns = scenario("hook-failures");
    let failing = "{exec: {command: ['false']}}";
    ns.create_pod("start", &format!("containers: [{{lifecycle: {{postStart: {failing}}}}}]"));
    let event = ns.wait_event("start", "FailedPostStartHook", "");
    assert_contains(text(&event["message"]), "PostStartHook failed");
    ns.wait("start", "is restarted", |pod| pod.restarts("main") > 0);

    let spec = format!(
        "{{terminationGracePeriodSeconds: 300, containers: [{{lifecycle: {{preStop: {failing}}}}}]}}"
    );
    ns.run_pod("stop", &spec);
    ns.delete_pod("stop");
    ns.wait_event("stop", "FailedPreStopHook", "PreStopHook failed");
}

#[test]
fn an_overdue_hook_goes_on_after_the_signal() {
    let ns = scenario("overdue-hook");
    let spec = r#"
        terminationGracePeriodSeconds: 5
        containers:
        - script: "mkfifo /tmp/hook; trap 'sleep 0.3; echo > /tmp/hook; exit 0' TERM; echo up; sleep 1000000 & wait"
          lifecycle: {preStop: {exec: {command: [cat, /tmp/hook]}}}"#;
    ns.run_pod("box", spec);
    ns.wait_log("box", "main", "up");
    ns.patch("pods/box", "spec: {activeDeadlineSeconds: 1}");
    assert_eq!(ns.wait_ended("box").terminated("main")["exitCode"], 0);
}
