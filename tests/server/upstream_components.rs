//! Upstream's kube-controller-manager and kube-scheduler in place of Skiff's, each with the default RBAC rules of its
//! own identity. The Node is only an object: the test reports its status and that of pods.

use std::fs::File;

use serde_json::{Value, json};
use skiff_test_support::programs::Running;
use skiff_test_support::{Scratch, tools};

use crate::api::{good, run};
use crate::hosts::{Host, Lab, eventually};

const COMPONENTS: [&str; 2] = ["kube-controller-manager", "kube-scheduler"];

/// Errors of races and of the quota, which the components log against kube-apiserver too.
const EXPECTED_ERRORS: [&str; 6] = [
    "the object has been modified",
    "exceeded quota",
    "status unknown for quota",
    "because it is being terminated",
    "not found",
    "unexpected items still remain in namespace",
];

/// Starts a component with the client certificate that the server has issued for it.
fn start(host: &Host, name: &str, certificate: &str, flags: &[&str]) -> Running {
    let tls = |file: &str| host.server_dir().join("tls").join(file);
    let user = json!({ "client-certificate": tls(&format!("{certificate}.crt")), "client-key": tls(&format!("{certificate}.key")) });
    let config = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": name,
        "clusters": [{ "name": name, "cluster": { "server": "https://127.0.0.1:6443", "certificate-authority": tls("server-ca.crt") } }],
        "users": [{ "name": name, "user": user }],
        "contexts": [{ "name": name, "context": { "cluster": name, "user": name } }],
    });
    let path = host.dir.join(format!("{name}.kubeconfig"));
    std::fs::write(&path, config.to_string()).expect("a kubeconfig");
    let mut command = host.command(tools::kubernetes(name).to_str().expect("its path"));
    for flag in ["kubeconfig", "authentication-kubeconfig", "authorization-kubeconfig"] {
        command.arg(format!("--{flag}={}", path.display()));
    }
    command.args(["--bind-address=127.0.0.1", "--kube-api-qps=200", "--kube-api-burst=200"]).args(flags);
    Running::start(command.stderr(File::create(host.dir.join(format!("{name}.log"))).expect("a log")))
}

fn create(host: &Host, api_version: &str, kind: &str, metadata: Value, mut object: Value) -> Value {
    (object["apiVersion"], object["kind"], object["metadata"]) = (api_version.into(), kind.into(), metadata);
    serde_json::from_str(&good(host, "create -o json -f -", &object.to_string())).expect("the object")
}

/// Waits until a kubectl command prints this.
fn prints(host: &Host, line: &str, expected: &str) {
    eventually(line, || match run(host, line, "") {
        (true, printed) if printed == expected => Ok(()),
        (_, printed) => Err(format!("{printed:?}, not {expected:?}; logged: {:#?}", unexpected_errors(host))),
    });
}

fn unexpected_errors(host: &Host) -> Vec<String> {
    let logs = COMPONENTS
        .map(|name| std::fs::read_to_string(host.dir.join(format!("{name}.log"))).expect("its log"));
    let errors = logs
        .iter()
        .flat_map(|log| log.lines())
        .filter(|line| line.starts_with(['E', 'F']) || line.contains("forbidden"));
    errors.filter(|line| !EXPECTED_ERRORS.iter().any(|text| line.contains(text))).map(str::to_owned).collect()
}

fn add_node_and_crd(host: &Host) {
    let resources = json!({ "cpu": "4", "memory": "8Gi", "pods": "110" });
    let status = json!({ "capacity": resources, "allocatable": resources, "conditions": [{ "type": "Ready", "status": "True" }] });
    create(host, "v1", "Node", json!({ "name": "node" }), json!({ "status": status }));
    let version = json!({ "name": "v1", "served": true, "storage": true, "schema": { "openAPIV3Schema": { "type": "object" } } });
    let names = json!({ "plural": "things", "kind": "Thing" });
    let spec =
        json!({ "group": "example.com", "scope": "Namespaced", "names": names, "versions": [version] });
    let name = json!({ "name": "things.example.com" });
    create(host, "apiextensions.k8s.io/v1", "CustomResourceDefinition", name, json!({ "spec": spec }));
    good(host, "wait --for=condition=Established crd/things.example.com", "");
}

#[test]
fn upstreams_controller_manager_and_scheduler_run_the_cluster() {
    let scratch = Scratch::new("server");
    let lab = Lab::new(scratch.path());
    let mut host = lab.host(1);
    host.start(&["--disable-controller-manager", "--disable-scheduler"]);
    host.ready();
    // The garbage collector looks for new resources only every 30 seconds.
    add_node_and_crd(&host);
    // With any other bundle, upstream's publisher of `kube-root-ca.crt` and the server's would undo each other's writes.
    let root_ca = format!("--root-ca-file={}", host.server_dir().join("tls/server-ca.crt").display());
    let flags = [
        root_ca.as_str(),
        "--use-service-account-credentials",
        "--node-monitor-grace-period=1h",
        "--flex-volume-plugin-dir=plugins",
    ];
    let _manager = start(&host, COMPONENTS[0], "client-controller", &flags);
    let _scheduler = start(&host, COMPONENTS[1], "client-scheduler", &[]);

    let host = &host;
    good(host, "create namespace shop", "");
    good(host, "-n shop create quota pods --hard=pods=3", "");
    prints(host, "-n shop get quota pods -o jsonpath={.status.used.pods}", "0");
    let named = |name: &str| json!({ "name": name, "namespace": "shop" });
    let template = |app: &str, policy: &str| {
        let containers = json!([{ "name": "main", "image": "example.com/app", "args": ["a && b"] }]);
        let spec =
            json!({ "containers": containers, "restartPolicy": policy, "terminationGracePeriodSeconds": 0 });
        json!({ "metadata": { "labels": { "app": app } }, "spec": spec })
    };

    // The DaemonSet controller recognizes its ControllerRevision only if it reads the bytes that it wrote.
    let spec =
        json!({ "selector": { "matchLabels": { "app": "agent" } }, "template": template("agent", "Always") });
    create(host, "apps/v1", "DaemonSet", json!({ "name": "agent" }), json!({ "spec": spec }));
    prints(host, "get pods -o jsonpath={.items[*].spec.nodeName}", "node");
    let version = "get configmap kube-root-ca.crt -o jsonpath={.metadata.resourceVersion}";
    let published = good(host, version, "");

    // A Job completes, and its pod no longer counts against the quota.
    create(
        host,
        "batch/v1",
        "Job",
        named("once"),
        json!({ "spec": { "template": template("once", "Never") } }),
    );
    prints(host, "-n shop get pods -o jsonpath={.items[*].spec.nodeName}", "node");
    let pod = good(host, "-n shop get pods -o name", "");
    good(
        host,
        &format!(r#"-n shop patch {pod} --subresource=status -p {{"status":{{"phase":"Succeeded"}}}}"#),
        "",
    );
    prints(
        host,
        r#"-n shop get job once -o jsonpath={.status.conditions[?(@.type=="Complete")].status}"#,
        "True",
    );
    prints(host, "-n shop get quota pods -o jsonpath={.status.used.pods}", "0");

    // A Deployment gets as many pods as the quota allows.
    let spec = json!({ "replicas": 4, "selector": { "matchLabels": { "app": "web" } }, "template": template("web", "Always") });
    create(host, "apps/v1", "Deployment", named("web"), json!({ "spec": spec }));
    prints(host, "-n shop get pods -l app=web -o jsonpath={.items[*].spec.nodeName}", "node node node");
    prints(
        host,
        r#"-n shop get deployment web -o jsonpath={.status.conditions[?(@.type=="ReplicaFailure")].reason}"#,
        "FailedCreate",
    );

    // Dependents are collected in the foreground and in the background, those of custom resources too.
    good(host, "-n shop delete deployment web --cascade=foreground --timeout=90s", "");
    assert_eq!(good(host, "-n shop get replicasets,pods -l app=web -o name", ""), "");
    let owner = create(host, "example.com/v1", "Thing", named("owner"), json!({}));
    let mut dependent = named("dependent");
    dependent["ownerReferences"] = json!([{ "apiVersion": "example.com/v1", "kind": "Thing", "name": "owner", "uid": owner["metadata"]["uid"] }]);
    create(host, "example.com/v1", "Thing", dependent, json!({}));
    good(host, "-n shop delete thing owner", "");
    prints(host, "-n shop get things -o name", "");
    good(host, "delete namespace shop --timeout=90s", "");

    assert_eq!(good(host, "get controllerrevisions -o jsonpath={.items[*].revision}", ""), "1");
    assert_eq!(good(host, version, ""), published);
    assert_eq!(good(host, "get componentstatuses --no-headers", "").matches(" Healthy ").count(), 3);
    assert_eq!(unexpected_errors(host), [""; 0]);
}
