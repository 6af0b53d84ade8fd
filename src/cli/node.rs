//! The flags of a node, which `skiff server` and `skiff agent` share: K3s's, with K3s's defaults.

use super::flag::Group::Node;
use super::flag::Kind::{Bool, List, Strings, Text};
use super::flag::{Flag, off, on};

const NO_VPN: &str =
    "Skiff does not start a VPN; start it separately and name its interface in --flannel-iface";

#[rustfmt::skip] // one line a flag reads better than eight
pub(super) const FLAGS: &[Flag] = &[
    on(Node, "node-external-ip", List, "", "External IP addresses of this node: the Node's ExternalIP. A server also adds them to its certificates."),
    on(Node, "node-internal-dns", Strings, "", "Internal DNS name of this node: the Node's InternalDNS. Repeatable."),
    on(Node, "node-external-dns", Strings, "", "External DNS name of this node: the Node's ExternalDNS. Repeatable."),
    on(Node, "node-label", Strings, "", "Label to register the Node with, as key=value. Repeatable."),
    on(Node, "node-taint", Strings, "", "Taint to register the Node with, as key=value:NoSchedule. Repeatable."),
    on(Node, "node-autonomy", Bool, "false", "Start this node's last pods even if no server is reachable. Their Secrets and tokens are then kept on disk, in <data-dir>/agent/autonomy."),
    on(Node, "kubelet-arg", Strings, "", "Extra kubelet flag, as flag=value. Repeatable. An unsupported flag is refused if ignoring it would weaken security, and otherwise logged as a warning."),
    on(Node, "resolv-conf", Text, "", "resolv.conf that pod DNS settings are based on, and whose name servers the cluster DNS forwards to. Defaults to the host's."),
    on(Node, "flannel-iface", Text, "", "Network interface of the overlay. It determines the pod MTU, and the node IP unless --node-ip is set. Defaults to the interface with the node IP."),
    on(Node, "flannel-conf", Text, "", "Flannel's net-conf.json. Its Backend overrides --flannel-backend on this node; other keys are logged as warnings."),
    on(Node, "flannel-cni-conf", Text, "", "CNI configuration list to use instead of the generated one."),
    on(Node, "kube-proxy-arg", Strings, "", "kube-proxy flag for the service proxy, as flag=value. Repeatable. An unsupported flag is logged as a warning."),
    on(Node, "protect-kernel-defaults", Bool, "false", "Do not run pods while kernel tunables differ from the kubelet's defaults."),
    on(Node, "container-runtime-endpoint", Text, "", "CRI socket of an external container runtime; containerd is then not started. The runtime must read its CNI configuration from <data-dir>/agent/etc/cni/net.d, unless --flannel-backend is none."),
    on(Node, "image-service-endpoint", Text, "", "CRI socket of the image service, if different from the runtime's."),
    on(Node, "default-runtime", Text, "", "containerd runtime for pods without a RuntimeClass. Defaults to runc."),
    on(Node, "snapshotter", Text, "overlayfs", "containerd snapshotter. If unset, falls back to native when the data directory does not support overlayfs."),
    on(Node, "pause-image", Text, "", "Pod sandbox (pause) image. Defaults to a built-in image that needs no registry."),
    on(Node, "private-registry", Text, "/etc/skiff/registries.yaml", "YAML file with registry mirrors, credentials and TLS settings."),
    on(Node, "disable-default-registry-endpoint", Bool, "false", "Never fall back to a registry's default endpoint when it has mirrors."),
    on(Node, "system-default-registry", Text, "", "Registry to prefix --pause-image with; imported images are also tagged under it. Agents default to the servers' value."),
    on(Node, "airgap-extra-registry", Strings, "", "Additional registry to tag imported images under. Repeatable."),
    on(Node, "nonroot-devices", Bool, "false", "Set the owner of a container's devices from the user and group in its securityContext."),
    on(Node, "selinux", Bool, "false", "Enable SELinux labelling in containerd."),
    on(Node, "image-credential-provider-bin-dir", Text, "/var/lib/rancher/credentialprovider/bin", "Directory of the image credential provider programs."),
    on(Node, "image-credential-provider-config", Text, "/var/lib/rancher/credentialprovider/config.yaml", "CredentialProviderConfig file, or a directory of them. Providers are used if both paths exist."),
    off("docker", Bool, "false", "cri-dockerd is not built in; run it separately and pass its socket to --container-runtime-endpoint"),
    off("vpn-auth", Text, "", NO_VPN),
    off("vpn-auth-file", Text, "", NO_VPN),
    off("disable-apiserver-lb", Bool, "false", "the client-side load balancer is always enabled"),
    off("enable-pprof", Bool, "false", "pprof is only served by skiff etcd and skiff kine"),
    off("prefer-bundled-bin", Bool, "false", "the bundled container runtime is always preferred, and the bundled nft, ip and setpriv are used only where the host has none"),
];

/// A command's own flags, then those of a node. `N` is the number of both together.
pub(super) const fn after<const N: usize>(own: &[Flag]) -> [Flag; N] {
    let mut all = [FLAGS[0]; N];
    let (first, second) = all.split_at_mut(own.len());
    first.copy_from_slice(own);
    second.copy_from_slice(FLAGS);
    all
}
