#!/bin/sh
# Lays out a K3s server on a test host, with upstream's programs in the place of its own. Arguments: the directories
# of Kubernetes and etcd, the skiff binary, the host's address, then flags of the kubelet.
set -eu
here=$(dirname "$0") kubernetes=$1 etcd=$2 skiff=$3 address=$4
shift 4
k3s=/var/lib/rancher/k3s bin=/var/lib/bin
unpacked=$k3s/data/$(printf %064d 1)
mkdir -p "$bin" "$unpacked/bin" "$k3s/agent/etc/cni/net.d" "$k3s/agent/etc/containerd" /etc/rancher/k3s /run/sysctl
ln -s "$unpacked" "$k3s/data/current"
cp "$(command -v containerd-shim-runc-v2)" "$unpacked/bin"
ln -s "$kubernetes"/kube* "$etcd/etcd" "$etcd/etcdctl" "$unpacked/bin"
ln -s "$skiff" "$kubernetes/helm" "$bin"
install "$here/k3s.sh" "$bin/k3s"
install "$here/killall.sh" "$bin/k3s-killall.sh"
install "$here/systemctl.sh" "$bin/systemctl"

PYTHONPATH=$here/.. python3 -B - <<PYTHON
from pathlib import Path
import k3s
server = Path("$k3s/server")
k3s.write_credentials(server)
k3s.write(Path("/run/bootstrap"), " ".join(k3s.bootstrap_record(server)))
k3s.write(Path("/run/node-password-hash"), k3s.node_password_hash())
k3s.write(Path("/etc/rancher/node/password"), k3s.NODE_PASSWORD + "\n")
unit = k3s.write_unit(Path("/etc/systemd/system"), "k3s", ["server", "--cluster-init", "--disable", "traefik"], {})
unit.write_text(unit.read_text().replace("/usr/local/bin", "$bin"))
PYTHON
{ printf 'node-ip: %s\nkubelet-arg:\n' "$address"; printf -- '- %s\n' "$@"; } >/etc/rancher/k3s/config.yaml
config() { kubectl --kubeconfig /etc/rancher/k3s/k3s.yaml config "$@"; }
cd "$k3s/server/tls"
config set-cluster default --embed-certs --server https://127.0.0.1:6443 --certificate-authority server-ca.crt
config set-credentials default --embed-certs --client-certificate admin.crt --client-key admin.key
config set-context default --cluster default --user default
config use-context default

cat >"$k3s/agent/etc/containerd/config.toml" <<TOML
version = 2
root = "$k3s/agent/containerd"
state = "/run/k3s/containerd"
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.nri.v1.nri"]
[grpc]
address = "/run/k3s/containerd/containerd.sock"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "docker.io/library/sandbox:1"
restrict_oom_score_adj = true
disable_apparmor = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "$(dirname "$(command -v host-local)")"
conf_dir = "$k3s/agent/etc/cni/net.d"
TOML
# What flannel's plugin delegates to.
cat >"$k3s/agent/etc/cni/net.d/10-flannel.conflist" <<JSON
{"name": "cbr0", "cniVersion": "1.0.0", "plugins": [{"type": "bridge", "bridge": "cni0", "isDefaultGateway": true,
  "ipam": {"type": "host-local", "subnet": "10.42.0.0/24"}}]}
JSON

# A host's /proc/sys is read-only, at which the kubelet would end: it gets files that need no change.
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    file=$(mktemp -p /run/sysctl)
    echo "${setting#*=}" >"$file"
    mount --bind "$file" "/proc/sys/${setting%=*}"
done
