//! What set-ups for K3s expect of the runtime: its paths and RuntimeClasses, rewrites, credential providers and the
//! embedded registry. And what a pod cannot make the runtime send.

use serde_json::{Value, json};
use skiff_testbed::{Cluster, Image, Options, Registry, eventually, require};

use crate::shared::{assert_contains, scenario, start};

const REGISTRIES: &str = r#"
mirrors:
  shared.test:
  cloud.test:
    endpoint: ["http://10.77.0.254:5000"]
    rewrite: {"^team/(.*)": "private/$1"}
  tls.test:
    endpoint: ["https://10.77.0.254:5001"]
    rewrite: {"^team/(.*)": "$1"}
configs:
  10.77.0.254:5001: {tls: {insecure_skip_verify: true}}
"#;

const PROVIDERS: &str = "
apiVersion: kubelet.config.k8s.io/v1
kind: CredentialProviderConfig
providers:
- name: cloud
  apiVersion: credentialprovider.kubelet.k8s.io/v1
  matchImages: [cloud.test]
  defaultCacheDuration: 1h
  tokenAttributes:
    serviceAccountTokenAudience: registry
    cacheType: ServiceAccount
    requireServiceAccount: true
    requiredServiceAccountAnnotationKeys: [role]
";

const ACCOUNT: &str = "
{apiVersion: v1, kind: ServiceAccount, metadata: {name: puller, annotations: {role: reader, other: x}}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: audience}
rules: [{verbs: [request-serviceaccounts-token-audience], apiGroups: [''], resources: [registry]}]
";

const PROVIDER_DIR: &str = "/var/lib/rancher/credentialprovider";

fn print_version(image: &str) -> String {
    format!("containers: [{{image: '{image}', imagePullPolicy: IfNotPresent, script: cat /version}}]")
}

#[test]
fn paths_runtime_classes_credential_providers_and_shared_images_work_as_under_k3s() {
    // In Spegel's place, a relay to the registry that plays its peers.
    let relay = Image::busybox("ghcr.io/spegel-org/spegel:v0.7.4").entrypoint(&[
        "sh",
        "-c",
        "nc -ll -p 5000 -e nc 10.77.0.254 5001",
    ]);
    let cluster = start(Options {
        images: &[relay],
        server_args: &["--embedded-registry"],
        registries: Some(REGISTRIES),
        ..Options::default()
    });
    let [cloud, peers] = [5000, 5001].map(|port| Registry::start(&cluster.lab, port));
    cloud.push(&Image::busybox("cloud.test/private/app:1").file("/version", "private"));
    peers.push(&Image::busybox("shared.test/app:1").file("/version", "shared"));
    restart_with_provider(&cluster);

    let (node, ns) = (cluster.server(), cluster.namespace("k3s"));
    node.host.script("test -s /etc/rancher/k3s/k3s.yaml; test -s /var/lib/rancher/k3s/server/node-token");
    for path in [
        "/apis/node.k8s.io/v1/runtimeclasses/nvidia",
        "/apis/networking.k8s.io/v1/namespaces/kube-system/networkpolicies/embedded-registry",
    ] {
        eventually(path, || cluster.api.get(path));
    }
    assert_eq!(ns.output_of("shared", &print_version("shared.test/app:1")), "shared");
    // A rewrite does not make an https mirror fall back to HTTP.
    ns.create_pod("plain", &print_version("tls.test/team/app:1"));
    ns.wait_event("plain", "Failed", "Failed to pull image");
    // The event has only the embedded registry's 404.
    eventually("containerd logs the cause", || {
        let log = node.host.read("/var/lib/skiff/agent/containerd/containerd.log")?;
        require(log.contains("HTTP response to HTTPS client"), "it has not")
    });

    ns.kubectl().apply(&format!("---{ACCOUNT}"));
    ns.kubectl().ok("create clusterrolebinding audience --clusterrole=audience --group=system:nodes");
    let private = print_version("cloud.test/team/app:1");
    assert_eq!(ns.output_of("allowed", &format!("serviceAccountName: puller\n{private}")), "private");
    let request: Value = serde_json::from_str(&node.host.read("/run/request").unwrap()).unwrap();
    assert_eq!(request["image"], "cloud.test/team/app");
    assert_eq!(request["serviceAccountAnnotations"], json!({"role": "reader"}));
    assert_eq!(request["serviceAccountToken"].as_str().unwrap().split('.').count(), 3);
    // The node has the image now, but not for another service account.
    ns.create_pod("denied", &private);
    assert_contains(&ns.wait_reason("denied", "ErrImagePull"), "cloud.test/team/app:1");
    assert!(!node.log().contains(Registry::PASSWORD), "the password is in the log");

    ns.create_pod("interrupted", &print_version(INTERRUPTED).replace("IfNotPresent", "Never"));
    ns.wait_reason("interrupted", "ErrImageNeverPull");
}

/// An image whose pull with a secret was cut off by a crash, just before it was recorded.
const INTERRUPTED: &str = "cloud.test/interrupted:1";

fn restart_with_provider(cluster: &Cluster) {
    let node = cluster.server();
    let response = json!({
        "apiVersion": "credentialprovider.kubelet.k8s.io/v1",
        "kind": "CredentialProviderResponse",
        "cacheKeyType": "Registry",
        "auth": {"cloud.test": {"username": Registry::USER, "password": Registry::PASSWORD}},
    });
    node.add_image(&Image::busybox(INTERRUPTED).file("/version", "interrupted"));
    node.wait_for_image(INTERRUPTED);
    node.end("TERM");
    node.host.write("/var/lib/kubelet/pull-intents-v1/0", INTERRUPTED);
    node.host.write(&format!("{PROVIDER_DIR}/config.yaml"), PROVIDERS);
    node.host.write(
        &format!("{PROVIDER_DIR}/bin/cloud"),
        format!("#!/bin/sh\ncat >/run/request\necho '{response}'\n"),
    );
    node.host.script(&format!("chmod +x {PROVIDER_DIR}/bin/cloud"));
    node.start();
    cluster.wait_schedulable(node);
}

#[test]
fn a_probe_that_prints_more_than_a_message_holds_still_gives_its_result() {
    let ns = scenario("loud-probe");
    let script = "echo loud; head -c 17000000 /dev/zero | tr '\\0' x; exit 1";
    let probe = json!({"exec": {"command": ["sh", "-c", script]}, "timeoutSeconds": 120, "periodSeconds": 5});
    ns.create_pod("box", &format!("containers: [{{readinessProbe: {probe}}}]"));
    ns.wait_event("box", "Unhealthy", "Readiness probe failed: loud");
    ns.delete_pod("box");
}

#[test]
fn pull_secrets_beyond_the_limit_are_reported_and_the_pod_runs() {
    let ns = scenario("many-pull-secrets");
    let config = json!({"auths": {}, "padding": "x".repeat(300_000)}).to_string();
    let secret =
        json!({"type": "kubernetes.io/dockerconfigjson", "stringData": {".dockerconfigjson": config}});
    ns.create_object("Secret", "large", &secret.to_string());
    ns.run_pod("box", "imagePullSecrets: [{name: large}]");
    ns.wait_event("box", "FailedToRetrieveImagePullSecret", "262144 bytes");
}
