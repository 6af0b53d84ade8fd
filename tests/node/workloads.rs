//! Deployments and Jobs, driven by kubectl alone.

use serde_json::json;
use skiff_testbed::{BUSYBOX, Namespace, Options, Pod, eventually, expect_eq, pod_spec};

use crate::shared::{assert_contains, assert_lines, scenario, start};
use crate::streams::forward;

/// What a pod's node gets from the pod's port 8080.
fn page(ns: &Namespace<'_>, pod: &Pod) -> String {
    let node = ns.cluster.nodes().find(|node| node.name() == pod.node()).expect("a node of the cluster");
    eventually("the pod answers", || node.host.fetch(&format!("http://{}:8080/", pod.ip())))
}

#[test]
fn a_lone_server_runs_a_deployment_and_reaches_into_it() {
    let cluster = start(Options::default());
    let ns = cluster.namespace("first-steps");
    let kubectl = ns.kubectl();
    assert_contains(&kubectl.ok("get nodes --no-headers"), " Ready ");
    kubectl.ok(&format!("create deployment web --image={BUSYBOX} -- httpd -f -vv -p 8080 -h /www"));
    kubectl.ok("rollout status deployment/web");
    let pod = &ns.pods("app=web").unwrap()[0];
    assert_eq!((pod.phase(), pod.node()), ("Running", "n1"));

    let log = kubectl.start("logs -f deployment/web", None);
    assert_eq!(page(&ns, pod), "hello\n");
    log.expect("response:200");
    let mut shell = kubectl.in_terminal("exec -it deployment/web -- sh");
    shell.expect("/ #");
    shell.send("echo $((6 * 7)) on $(hostname); exit\n");
    assert_contains(&shell.finish().ok(), &format!("42 on {}", pod.name()));
    let (_forwarder, url) = forward(kubectl, "deployment/web");
    assert_eq!(cluster.lab.fetch(&url).unwrap(), "hello\n");
    assert_eq!(ns.api.raw(&ns.path(&format!("pods/{}:8080/proxy/", pod.name()))).unwrap(), "hello\n");
}

#[test]
fn a_rollout_replaces_every_pod_and_can_be_undone() {
    let ns = scenario("rollout");
    let kubectl = ns.kubectl();
    let spec = pod_spec(
        "
        containers:
        - serve: echo $VERSION > /www/index.html; httpd -p 8080 -h /www
          env: [{name: VERSION, value: one}]
          readinessProbe: {httpGet: {port: 8080}, periodSeconds: 1, timeoutSeconds: 30}",
    );
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"},
        "spec": {
            "replicas": 2,
            "selector": {"matchLabels": {"app": "web"}},
            "template": {"metadata": {"labels": {"app": "web"}}, "spec": spec},
        },
    });
    let serves = |version: &str| {
        kubectl.ok("rollout status deployment/web");
        let pods = eventually("the old pods are gone", || {
            let pods = ns.pods("app=web")?;
            expect_eq(pods.len(), 2).map(|()| pods)
        });
        assert_eq!(pods.iter().map(|pod| page(&ns, pod)).collect::<Vec<_>>(), [version, version]);
    };
    kubectl.apply(&deployment.to_string());
    serves("one\n");
    kubectl.ok("set env deployment/web VERSION=two");
    serves("two\n");
    kubectl.ok("rollout undo deployment/web");
    serves("one\n");
}

fn job(name: &str, script: &str, mut spec: serde_json::Value) -> String {
    spec["template"]["spec"] =
        pod_spec(&format!("{{restartPolicy: Never, containers: [{{script: '{script}'}}]}}"));
    json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec}).to_string()
}

#[test]
fn a_job_runs_to_completion() {
    let ns = scenario("job");
    let kubectl = ns.kubectl();
    let spec = json!({"completions": 3, "parallelism": 2, "completionMode": "Indexed"});
    kubectl.apply(&job("count", "echo part $JOB_COMPLETION_INDEX", spec));
    kubectl.ok("wait --for=condition=Complete --timeout=10m job/count");
    let log = kubectl.ok("logs -l job-name=count");
    let mut lines: Vec<&str> = log.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines, ["part 0", "part 1", "part 2"]);
}

#[test]
fn a_job_whose_pod_fails_fails() {
    let ns = scenario("job-failure");
    let kubectl = ns.kubectl();
    kubectl.apply(&job("doomed", "echo giving up; exit 9", json!({"backoffLimit": 0})));
    kubectl.ok("wait --for=condition=Failed --timeout=10m job/doomed");
    assert_lines(&kubectl.ok("logs job/doomed"), &["giving up"]);
    assert_eq!(ns.pods("").unwrap()[0].terminated("main")["exitCode"], 9);
}
