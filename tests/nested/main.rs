//! Clusters within a cluster as their users meet them: the chart under the real Helm, `skiff cluster`, and the real
//! kubectl, on the hosts of `skiff-testbed`. Needs root.

mod faults;
mod isolation;
mod manifests;
mod shared;
mod virtual_mode;

use serde_json::Value;
use skiff_test_support::needs::Fixture;
use skiff_testbed::nested::{Guest, HostCluster};
use skiff_testbed::{BUSYBOX, Kubectl, Options, eventually, expect_eq, require, tour};

/// The binary under test.
const SKIFF: &str = env!("CARGO_BIN_EXE_skiff");

/// A server and an agent, with Traefik. Never dropped: the hosts end with the test program.
static HOST: Fixture<HostCluster> = Fixture::new(|| {
    let options = Options { agents: 1, traefik: true, images: tour::images(), ..Options::default() };
    HostCluster::start(SKIFF.as_ref(), options)
});

/// What kubectl prints, if it succeeds.
fn output(kubectl: Kubectl<'_>, line: &str) -> Result<String, String> {
    let finished = kubectl.run(line);
    require(finished.code == 0, &finished.stderr).map(|()| finished.stdout)
}

fn get(kubectl: Kubectl<'_>, what: &str) -> Result<Value, String> {
    serde_json::from_str(&output(kubectl, &format!("get {what} -o json"))?).map_err(|error| error.to_string())
}

/// What a script prints in a pod, if it succeeds.
fn exec(kubectl: Kubectl<'_>, pod: &str, script: &str) -> Result<String, String> {
    let finished = kubectl.start(&format!("exec {pod}"), Some(script)).finish();
    require(finished.code == 0, &finished.stderr).map(|()| finished.stdout)
}

/// A pod that waits, with more fields of its spec and of its container.
fn pod(name: &str, spec: &str, container: &str) -> String {
    format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {{containers: [{{name: main, image: {BUSYBOX}, \
         {container}}}], {spec}}}}}"
    )
}

/// Waits until a pod is ready.
#[track_caller]
fn wait_ready(kubectl: Kubectl<'_>, pod: &str) -> Value {
    eventually(&format!("{pod} is ready"), || {
        let pod = skiff_testbed::Pod(get(kubectl, &format!("pod {pod}"))?);
        require(pod.is_ready(), &pod.0["status"]).map(|()| pod.0)
    })
}

/// Waits until pods can be created.
#[track_caller]
fn wait_for_service_account(kubectl: Kubectl<'_>) {
    eventually("the default ServiceAccount exists", || get(kubectl, "serviceaccount default"));
}

/// Runs the Deployment `web`, which logs `serving TEXT` and serves the text behind the Service `web`, and the pod
/// `client`; returns once that gets it by the Service's name.
#[track_caller]
fn run_web(kubectl: Kubectl<'_>, image: &str, text: &str, service: &str) {
    wait_for_service_account(kubectl);
    kubectl.apply(&format!(
        r#"
apiVersion: apps/v1
kind: Deployment
metadata: {{name: web}}
spec:
  selector: {{matchLabels: {{app: web}}}}
  template:
    metadata: {{labels: {{app: web}}}}
    spec:
      containers:
        - name: main
          image: {image}
          command: [sh, -c, "echo {text} >/www/index.html; echo serving {text}; trap exit TERM; httpd -f -p 8080 -h /www & wait"]
          ports: [{{name: http, containerPort: 8080}}]
          readinessProbe: {{tcpSocket: {{port: 8080}}, periodSeconds: 1}}
---
{{apiVersion: v1, kind: Service, metadata: {{name: web}}, spec: {{selector: {{app: web}}, ports: [{{port: 80, targetPort: http}}], {service}}}}}
---
{}"#,
        pod("client", "", "").replace(BUSYBOX, image),
    ));
    wait_for_web(kubectl, text);
    eventually("the Deployment is available", || {
        expect_eq(get(kubectl, "deployment web")?["status"]["readyReplicas"].as_u64(), Some(1))
    });
}

#[track_caller]
fn wait_for_web(kubectl: Kubectl<'_>, text: &str) {
    eventually("the Service answers", || {
        expect_eq(exec(kubectl, "client", "timeout 3 wget -qO- http://web")?.trim(), text)
    });
}

/// The objects of a cluster on the host, as `KIND/NAME`.
fn leftovers(guest: &Guest<'_>) -> Result<Vec<String>, String> {
    let kinds = "all,configmaps,secrets,pvc,serviceaccounts,rolebindings,networkpolicies,ingresses,clusterrolebindings";
    let names =
        output(guest.on_host(), &format!("get {kinds} -l k3k.io/clusterName={} -o name", guest.name))?;
    Ok(names.lines().map(str::to_owned).collect())
}

/// Deletes a cluster, and waits until nothing of it is left.
#[track_caller]
fn delete(guest: &Guest<'_>) {
    guest.cli("delete", "").ok();
    eventually("nothing of it is left", || expect_eq(leftovers(guest)?, Vec::<String>::new()));
}
