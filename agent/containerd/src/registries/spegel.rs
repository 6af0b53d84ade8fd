//! `--embedded-registry`: Spegel as a static pod, which shares this node's images of the registries that its
//! registries.yaml lists as mirrors. The servers' packaged manifest has its Service and NetworkPolicy.
//!
//! K3s: `pkg/spegel`, which links Spegel in.

use std::fs;
use std::net::SocketAddr;

use serde_json::{Value, json};
use skiff_cri::{Cri, pb};
use tracing::warn;

use super::{Registries, WILDCARD, endpoint};
use crate::{Config, Error, files};

/// Of the pod, its label `k8s-app` and its Service.
const NAME: &str = "embedded-registry";
const NAMESPACE: &str = "kube-system";
const REGISTRY: &str = "ghcr.io";
const IMAGE: &str = "spegel-org/spegel:v0.7.4";
const PORT: u16 = 5000;
/// By this the file is known as ours.
const HEADER: &str = "# Written by skiff for --embedded-registry. Remove this line to keep your changes.\n";
/// Where Spegel expects containerd's socket and content store.
const SOCKET: &str = "/run/containerd/containerd.sock";
const CONTENT: &str = "/var/lib/containerd/io.containerd.content.v1.content";

/// A registry on loopback is another one on each node.
pub(super) fn is_shared(registry: &str) -> bool {
    !endpoint::is_loopback(registry)
}

/// Writes or removes the pod's manifest. Blocks.
pub(crate) fn write_manifest(registries: &Registries, config: &Config) -> Result<(), Error> {
    let shared: Vec<&str> =
        registries.mirrors.keys().map(String::as_str).filter(|name| is_shared(name)).collect();
    let Some(dir) = config.static_pod_dir.as_ref().filter(|dir| !dir.is_file()) else {
        if config.embedded_registry {
            warn!(
                "--embedded-registry has no effect on this node: the kubelet has no directory of static pods"
            );
        }
        return Ok(());
    };
    let path = dir.join(format!("{NAME}.yaml"));
    let is_ours = fs::read_to_string(&path).ok().map(|text| text.starts_with(HEADER));
    if config.embedded_registry && shared.is_empty() {
        warn!(
            "--embedded-registry has no effect on this node: {} lists no mirrors",
            config.private_registry.display()
        );
    }
    match (config.embedded_registry && !shared.is_empty(), is_ours) {
        (_, Some(false)) | (false, None) => Ok(()),
        (true, _) => files::replace(&path, &format!("{HEADER}{:#}\n", pod(&shared, config))).map(drop),
        (false, Some(true)) => fs::remove_file(&path).map_err(Error::io("remove", &path)),
    }
}

fn pod(shared: &[&str], config: &Config) -> Value {
    let mut args = vec![
        "registry".to_owned(),
        format!("--registry-addr=:{PORT}"),
        "--bootstrap-kind=dns".to_owned(),
        format!("--dns-bootstrap-domain={NAME}.{NAMESPACE}.svc"),
        "--mirror-resolve-timeout=2s".to_owned(),
        "--debug-web-enabled=false".to_owned(),
    ];
    if !shared.contains(&WILDCARD) {
        args.push("--mirrored-registries".to_owned());
        args.extend(shared.iter().map(|name| format!("https://{name}")));
    }
    let container = json!({
        "name": "spegel",
        "image": format!("{}/{IMAGE}", config.system_registry().unwrap_or(REGISTRY)),
        "args": args,
        "env": [{"name": "GOMEMLIMIT", "value": "128MiB"}],
        "resources": {"requests": {"memory": "32Mi"}},
        "securityContext": {
            "readOnlyRootFilesystem": true,
            "allowPrivilegeEscalation": false,
            "capabilities": {"drop": ["ALL"]},
            "seLinuxOptions": {"type": "spc_t"},
        },
        "volumeMounts": [
            {"name": "socket", "mountPath": SOCKET},
            {"name": "content", "mountPath": CONTENT, "readOnly": true},
        ],
    });
    let content = config.root_dir().join("io.containerd.content.v1.content");
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": NAME, "namespace": NAMESPACE, "labels": {"k8s-app": NAME}},
        "spec": {
            "priorityClassName": "system-node-critical",
            "enableServiceLinks": false,
            "tolerations": [{"operator": "Exists"}],
            "containers": [container],
            "volumes": [
                {"name": "socket", "hostPath": {"path": config.socket().to_string_lossy(), "type": "Socket"}},
                {"name": "content", "hostPath": {"path": content.to_string_lossy(), "type": "Directory"}},
            ],
        },
    })
}

/// Where this node's Spegel listens. It is looked up for each request: another pod may get its address later.
pub(super) async fn address(cri: &Cri) -> Option<SocketAddr> {
    let sandbox = cri.sandboxes(None).await.ok()?.into_iter().find(|sandbox| {
        sandbox.state() == pb::PodSandboxState::SandboxReady
            && sandbox.metadata.as_ref().is_some_and(|pod| pod.namespace == NAMESPACE)
            && sandbox.labels.get("k8s-app").is_some_and(|app| app == NAME)
    })?;
    Some(SocketAddr::new(cri.sandbox_status(&sandbox.id).await.ok()?.network?.ip.parse().ok()?, PORT))
}
