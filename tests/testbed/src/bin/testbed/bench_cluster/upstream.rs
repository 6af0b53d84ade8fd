//! Upstream's control plane on a host: etcd, kube-apiserver, kube-controller-manager and kube-scheduler.
//!
//! The flags are those of a single K3s server, but the client rate limits are lifted, and every client is in
//! `system:masters`, which API Priority and Fairness exempts.

use std::path::Path;
use std::process::Command;

use serde_json::json;
use skiff_test_support::hosts::done;
use skiff_test_support::tools;
use skiff_testbed::{Host, eventually};

const DIR: &str = "/var/lib/upstream";
pub(super) const KUBECONFIG: &str = "/var/lib/upstream/kubeconfig";
const ETCD: &str = "http://127.0.0.1:2379";
const SERVER: &str = "https://127.0.0.1:6443";

/// A CA, the certificates of the server and the admin on P-256 as Skiff's are, and the service account key.
const PKI: &str = "
issue() {
    name=$1; shift
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout $name.key -out $name.crt \"$@\"
}
issue ca -subj /CN=ca
leaf='-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE'
issue server $leaf -subj /CN=kube-apiserver -addext subjectAltName=IP:127.0.0.1
issue admin $leaf -subj /O=system:masters/CN=admin
openssl genrsa -out accounts.key 2048";

/// Installs the programs if they are missing, and names their versions.
pub(super) fn versions() -> String {
    let version = |program| {
        let text = done(Command::new(program).arg("--version")).expect("its version");
        text.lines().next().unwrap_or_default().replace(" Version:", "")
    };
    [tools::kubernetes("kube-apiserver"), tools::oracle().etcd].map(version).join(" on ")
}

/// Starts the four, each once the one before is ready; gives their process ids on the host.
pub(super) fn start(host: &Host) -> [u32; 4] {
    let kubeconfig = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "upstream",
        "contexts": [{"name": "upstream", "context": {"cluster": "upstream", "user": "admin"}}],
        "clusters": [{"name": "upstream", "cluster": {"server": SERVER, "certificate-authority": "ca.crt"}}],
        "users": [{"name": "admin", "user": {"client-certificate": "admin.crt", "client-key": "admin.key"}}],
    });
    host.write(KUBECONFIG, kubeconfig.to_string());
    host.script(&format!("cd {DIR}{PKI}"));

    let etcd = format!("--data-dir={DIR}/etcd --listen-client-urls={ETCD} --advertise-client-urls={ETCD}");
    let apiserver = format!(
        "--etcd-servers={ETCD} --advertise-address={} --bind-address=127.0.0.1 --secure-port=6443
        --tls-cert-file={DIR}/server.crt --tls-private-key-file={DIR}/server.key --client-ca-file={DIR}/ca.crt
        --authorization-mode=Node,RBAC --enable-admission-plugins=NodeRestriction --allow-privileged
        --service-cluster-ip-range=10.43.0.0/16 --service-account-issuer=https://kubernetes.default.svc
        --service-account-key-file={DIR}/accounts.key --service-account-signing-key-file={DIR}/accounts.key",
        host.address()
    );
    let client = format!(
        "--kubeconfig={KUBECONFIG} --kube-api-qps=100000 --kube-api-burst=100000 --leader-elect=false
        --bind-address=127.0.0.1"
    );
    let manager = format!(
        "{client} --allocate-node-cidrs --cluster-cidr=10.42.0.0/16 --root-ca-file={DIR}/ca.crt
        --service-account-private-key-file={DIR}/accounts.key --flex-volume-plugin-dir={DIR}/plugins"
    );
    // The controllers run once they have made this account.
    let account = format!("{SERVER}/api/v1/namespaces/default/serviceaccounts/default");
    [
        daemon(host, &tools::oracle().etcd, &etcd, &format!("{ETCD}/health")),
        daemon(host, &tools::kubernetes("kube-apiserver"), &apiserver, &format!("{SERVER}/readyz")),
        daemon(host, &tools::kubernetes("kube-controller-manager"), &manager, &account),
        daemon(host, &tools::kubernetes("kube-scheduler"), &client, "https://127.0.0.1:10259/readyz"),
    ]
}

/// Starts a program, and waits until a GET of `ready` succeeds.
fn daemon(host: &Host, program: &Path, flags: &str, ready: &str) -> u32 {
    let name = program.file_name().expect("a program").to_string_lossy();
    let mut line = vec![program.as_os_str()];
    line.extend(flags.split_whitespace().map(std::ffi::OsStr::new));
    let pid = host.daemon(&name, &line);
    eventually(&format!("{name} is ready"), || {
        assert!(host.runs(pid), "{name} has ended:\n{}", host.log(&name));
        // The scheduler's certificate is self-signed.
        host.try_script(&format!("curl -sSfk -m 20 --cert {DIR}/admin.crt --key {DIR}/admin.key {ready}"))
    });
    pid
}
