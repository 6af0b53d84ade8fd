//! Upstream's kubelet in the agent's place: same host, node, certificates and containerd configuration.

use std::path::Path;

use serde_json::json;
use skiff_testbed::{Cluster, Node, eventually};

const AGENT_DIR: &str = "/var/lib/skiff/agent";

/// The sysctls that the kubelet sets, which belong to the whole machine, and the values it wants.
const SYSCTLS: [(&str, u32); 6] = [
    ("vm/overcommit_memory", 1),
    ("vm/panic_on_oom", 0),
    ("kernel/panic", 10),
    ("kernel/panic_on_oops", 1),
    ("kernel/keys/root_maxkeys", 1_000_000),
    ("kernel/keys/root_maxbytes", 25_000_000),
];

/// Starts the kubelet and waits until it serves; gives its process id.
pub(super) fn start_kubelet(cluster: &Cluster, kubelet: &Path) -> u32 {
    let node = cluster.worker();
    let host = &node.host;
    // A host's /proc/sys is read-only, at which the kubelet would end: it gets files that need no change.
    for (name, value) in SYSCTLS {
        let file = format!("/run/sysctl/{name}");
        host.write(&file, format!("{value}\n"));
        host.script(&format!("mount --bind {file} /proc/sys/{name}"));
    }
    let kubeconfig = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "node",
        "contexts": [{"name": "node", "context": {"cluster": "skiff", "user": "node"}}],
        "clusters": [{"name": "skiff", "cluster": {
            "server": format!("https://{}:6443", cluster.server().host.address()),
            "certificate-authority": format!("{AGENT_DIR}/server-ca.crt"),
        }}],
        "users": [{"name": "node", "user": {
            "client-certificate": format!("{AGENT_DIR}/client-kubelet.crt"),
            "client-key": format!("{AGENT_DIR}/client-kubelet.key"),
        }}],
    });
    host.write("/run/kubelet.kubeconfig", kubeconfig.to_string());
    let mut line = vec![
        kubelet.display().to_string(),
        "--kubeconfig=/run/kubelet.kubeconfig".to_owned(),
        format!("--container-runtime-endpoint=unix://{}", Node::CONTAINERD),
        format!("--node-ip={}", host.address()),
        format!("--tls-cert-file={AGENT_DIR}/serving-kubelet.crt"),
        format!("--tls-private-key-file={AGENT_DIR}/serving-kubelet.key"),
        "--root-dir=/var/lib/upstream-kubelet".to_owned(),
        "--volume-plugin-dir=/var/lib/upstream-kubelet/volume-plugins".to_owned(),
        "--cluster-dns=10.43.0.10".to_owned(),
        "--cluster-domain=cluster.local".to_owned(),
        "--fail-swap-on=false".to_owned(),
        "--fail-cgroupv1=false".to_owned(),
    ];
    line.extend(node.kubelet_args().iter().map(|flag| format!("--{flag}")));
    let pid = host.daemon("kubelet", &line);
    eventually("the kubelet serves", || {
        assert!(host.runs(pid), "the kubelet has ended:\n{}", host.log("kubelet"));
        host.fetch("http://127.0.0.1:10248/healthz")
    });
    pid
}
