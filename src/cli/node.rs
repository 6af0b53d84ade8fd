//! The flags of a node, which `skiff server` and `skiff agent` share: K3s's, with K3s's defaults.

use super::flag::Flag;
use super::flag::Group::Node;
use super::flag::Kind::{Bool, List, Strings, Text};
use super::table::{off, on};

const NO_OVERLAY: &str = "pods of different nodes are not connected yet";
const NO_CREDENTIAL_PROVIDERS: &str =
    "image credential providers are not run; use --private-registry or pull secrets";

#[rustfmt::skip] // one line a flag reads better than eight
pub(super) const FLAGS: &[Flag] = &[
    on(Node, "node-external-ip", List, "", "Addresses of this node for others outside of its network: the Node's ExternalIP, and in a server's certificates."),
    on(Node, "node-internal-dns", Strings, "", "A name of this node inside of its network, the Node's InternalDNS; may be given several times."),
    on(Node, "node-external-dns", Strings, "", "A name of this node outside of its network, the Node's ExternalDNS; may be given several times."),
    on(Node, "node-label", Strings, "", "A label that the Node is registered with, as key=value; may be given several times."),
    on(Node, "node-taint", Strings, "", "A taint that the Node is registered with, as key=value:NoSchedule; may be given several times."),
    on(Node, "kubelet-arg", Strings, "", "A flag of the kubelet, as flag=value; may be given several times. One that is not honoured is refused where that would weaken safety, and else named in a warning."),
    on(Node, "resolv-conf", Text, "", "The resolv.conf that pods' DNS settings start from; the host's if not given."),
    on(Node, "flannel-iface", Text, "", "The network interface whose MTU pods get; that of the node's address if not given."),
    on(Node, "protect-kernel-defaults", Bool, "false", "Run no pods while the kernel's tunables differ from what the kubelet expects."),
    on(Node, "container-runtime-endpoint", Text, "", "The CRI socket of a container runtime that runs already; containerd is not started then. The runtime must read its CNI configuration from agent/etc/cni/net.d of the data folder, unless --flannel-backend is none."),
    on(Node, "image-service-endpoint", Text, "", "The CRI socket of the image service, if that is not the runtime's."),
    on(Node, "default-runtime", Text, "", "containerd's runtime for pods without a RuntimeClass; runc if not given."),
    on(Node, "snapshotter", Text, "overlayfs", "containerd's snapshotter; if not given, native where the data folder cannot carry overlayfs."),
    on(Node, "pause-image", Text, "", "The image of pods' sandboxes; one that is built in, and needs no registry, if not given."),
    on(Node, "private-registry", Text, "/etc/skiff/registries.yaml", "YAML file with registries' mirrors, credentials and TLS settings."),
    on(Node, "disable-default-registry-endpoint", Bool, "false", "Never fall back to a registry itself when it has mirrors."),
    on(Node, "system-default-registry", Text, "", "A registry that is put before --pause-image, and under which imported images are tagged too. Agents take the servers' if not given."),
    on(Node, "airgap-extra-registry", Strings, "", "A registry under which imported images are tagged too; may be given several times."),
    on(Node, "nonroot-devices", Bool, "false", "Give a container's devices to the user and group of its security context."),
    on(Node, "selinux", Bool, "false", "Have containerd label containers for SELinux."),
    off("image-credential-provider-bin-dir", Text, "", NO_CREDENTIAL_PROVIDERS),
    off("image-credential-provider-config", Text, "", NO_CREDENTIAL_PROVIDERS),
    off("docker", Bool, "false", "cri-dockerd is not built in; run it, and name its socket with --container-runtime-endpoint"),
    off("flannel-conf", Text, "", NO_OVERLAY),
    off("flannel-cni-conf", Text, "", "the CNI configuration is Skiff's own; for another use --flannel-backend=none"),
    off("vpn-auth", Text, "", NO_OVERLAY),
    off("vpn-auth-file", Text, "", NO_OVERLAY),
    off("kube-proxy-arg", Strings, "", "there is no kube-proxy yet: the addresses of Services are not routed"),
    off("disable-apiserver-lb", Bool, "false", "the balancer is always there"),
    off("enable-pprof", Bool, "false", "profiles are served by skiff etcd alone so far"),
    off("prefer-bundled-bin", Bool, "false", "programs beside the binary are always preferred to those on PATH"),
];

/// A command's own flags, then those of a node. `N` is the number of both together.
pub(super) const fn after<const N: usize>(own: &[Flag]) -> [Flag; N] {
    let mut all = [FLAGS[0]; N];
    let (first, second) = all.split_at_mut(own.len());
    first.copy_from_slice(own);
    second.copy_from_slice(FLAGS);
    all
}
