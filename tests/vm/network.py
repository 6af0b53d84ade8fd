"""Steps for the network: the host's firewall, and WireGuard."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

from hosts import GATEWAY, eventually
from workloads import Cluster, Web, fetch

KUBELET_PORT = 10250


@contextmanager
def outside_server(cluster: Cluster) -> Iterator[str]:
    """A web server beside the guests, which has no route to their pods."""
    pages = cluster.bench.work / "www"
    pages.mkdir(exist_ok=True)
    (pages / "index.html").write_text("hello")
    with subprocess.Popen(["busybox", "httpd", "-f", "-p", f"{GATEWAY}:80", "-h", pages]) as httpd:
        try:
            yield GATEWAY
        finally:
            httpd.kill()


def is_open(address: str, port: int) -> bool:
    command = ["busybox", "nc", "-w", "5", address, str(port), "-e", "true"]
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def behind_firewall(cluster: Cluster, name: str, start: str, changes: list[str], stop: str) -> None:
    """With only SSH and the API opened, pods and Services work after each change, and other ports stay closed."""
    server = cluster.server
    eventually("the kubelet's port is open", lambda: is_open(server.address, KUBELET_PORT))
    server.sh(start)
    with outside_server(cluster) as outside, Web(cluster, f"behind-{name}") as client:
        for change in "true", *changes:
            server.sh(change)
            eventually(f"a pod reaches the API after `{change}`", lambda: client.sh("nc -w 20 10.43.0.1 443 -e /busybox true; echo ok"))
            client.reaches("web")
            client.reaches(outside)
            cluster.web.wait()
            eventually(f"the host port serves after `{change}`", lambda: fetch(server.address, 8000) == "hello")
            assert not is_open(server.address, KUBELET_PORT), f"{name} does not filter after `{change}`"
    server.sh(stop)
    cluster.web.reaches("web")


def ufw(cluster: Cluster) -> None:
    start = "ufw allow 22,6443/tcp; ufw --force enable"
    behind_firewall(cluster, "ufw", start, ["ufw reload", "/lib/ufw/ufw-init flush-all; ufw --force enable"], "ufw disable")


def firewalld(cluster: Cluster) -> None:
    start = "firewall-offline-cmd --add-port=6443/tcp; systemctl start firewalld; firewall-cmd --state"
    changes = ["firewall-cmd --reload", "systemctl restart firewalld; firewall-cmd --state"]
    behind_firewall(cluster, "firewalld", start, changes, "systemctl stop firewalld")


def wireguard(cluster: Cluster) -> None:
    server = cluster.server
    server.write("/etc/skiff/config.yaml", b"flannel-backend: wireguard-native\n")
    cluster.restart()
    join = f"SKIFF_URL=https://{server.address}:6443 SKIFF_TOKEN={server.sh('cat /var/lib/skiff/server/token')}"
    with cluster.bench.node("openrc", "amd64", "agent", join) as agent, Web(cluster, "far", agent) as far:
        far.reaches("web")
        cluster.web.reaches("far")
        # Full packets, which a wrong MTU would lose.
        size = int(far.sh("cp /busybox /www/large; wc -c </www/large"))
        assert int(cluster.web.sh("wget -qO- http://far/large | wc -c")) == size
        _, received, _ = server.sh("wg show flannel-wg transfer").split()
        assert int(received) > size, f"only {received} of {size} bytes came through WireGuard"
    cluster.kubectl("delete", "node", agent.name)
    eventually("the peer is removed", lambda: server.sh("wg show flannel-wg peers") == "")
