"""Steps for the installed service: under systemd, under OpenRC, and on arm64."""

from hosts import eventually
from workloads import Cluster, Web


def install(cluster: Cluster) -> None:
    """The pod that every cluster begins with reaches its Service by name, on the archive's runtime."""
    cluster.web.reaches("web")
    assert cluster.server.sh("readlink /proc/$(pidof -s containerd)/exe") == "/usr/local/lib/skiff/bin/containerd"
    cluster.server.sh("skiff check-config")


def uninstall(cluster: Cluster) -> None:
    cluster.server.sh("skiff-uninstall.sh")
    left = cluster.server.sh(
        """cat /proc/[0-9]*/comm /proc/mounts /proc/net/dev | grep -E 'skiff|containerd|kubelet|cni0|flannel' || true
        nft list ruleset | grep -i skiff || true
        ls -d /var/lib/skiff* /var/lib/kubelet /usr/local/*/skiff* /run/skiff /run/k3s /var/lib/rancher || true"""
    )
    assert not left, left


def openrc(cluster: Cluster) -> None:
    server, first = cluster.server, cluster.web.container_id()
    # OpenRC shares no mount, and Skiff only the one that holds the kubelet's directory.
    shared = server.sh("awk '/ shared:/ { print $5 }' /proc/self/mountinfo").split()
    assert "/" in shared and "/run" not in shared, shared
    for restart in "rc-service skiff restart", "kill -KILL $(cat /run/openrc/options/skiff/child_pid)":
        before = server.sh("cat /run/openrc/options/skiff/child_pid")
        server.sh(restart)
        eventually("Skiff is back", lambda old=before: server.sh("cat /run/openrc/options/skiff/child_pid") != old)
        cluster.web.reaches("web")
    # As the node plugin of a CSI driver does.
    volume = {"hostPath": {"path": "/var/lib/kubelet"}}
    mounts = [{"name": "data", "mountPath": "/data", "mountPropagation": "Bidirectional"}]
    with Web(cluster, "plugin", volume=volume, volumeMounts=mounts, securityContext={"privileged": True}) as plugin:
        plugin.sh("mkdir /data/staged; mount -t tmpfs tmpfs /data/staged")
        server.sh("umount /var/lib/kubelet/staged")
    assert cluster.web.container_id() == first
    server.cut_power()
    server.power_on()
    cluster.web.wait()
    uninstall(cluster)


def arm64(cluster: Cluster) -> None:
    cluster.web.reaches("web")
    assert cluster.web.sh("uname -m") == "aarch64"
    labels = cluster.api.send(f"/api/v1/nodes/{cluster.server.name}")["metadata"]["labels"]
    assert labels["kubernetes.io/arch"] == "arm64", labels
