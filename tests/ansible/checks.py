"""What the scenarios ask of their hosts."""

from __future__ import annotations

import json

from hosts import Host, eventually
from kube import IMAGE
from lab import USER

# What logging in and the test's own kubectl change, and the firewalls' files: `state` asks their programs.
VOLATILE = r"^/(var/log/journal|var/lib/systemd|var/lib/sudo|var/tmp|etc/ufw|etc/firewalld|home/\w+/\.ansible|root/\.(ansible|kube))"


def state(host: Host) -> set[str]:
    """The files, settings, devices, mounts, firewall rules and runtime processes of a host."""
    script = f"""
        find /etc /usr/local /var /home /root /opt /srv ! -type s | grep -Ev '{VOLATILE}'
        sha256sum /home/{USER}/.bashrc /etc/fstab
        ip -brief link | sed 's,[@ ].*,,'
        ip route
        findmnt -rno TARGET | grep -v ^/run/user
        ufw show added
        if systemctl -q is-active firewalld; then firewall-cmd --list-all-zones; firewall-cmd --permanent --list-all-zones; fi
        nft list ruleset | grep -Ei 'skiff|cni|flannel' || true
        find /run -maxdepth 1 -name 'skiff*'
        ps -eo comm= | grep -E 'skiff|containerd|pause|busybox' || true
    """
    return set(host.sh(script).splitlines())


def assert_state(hosts: list[Host], before: list[set[str]]) -> None:
    differences = {host.name: sorted(state(host) ^ was) for host, was in zip(hosts, before, strict=True)}
    assert not any(differences.values()), differences


def invocations(hosts: list[Host]) -> list[str]:
    return [host.sh("systemctl show --value -p InvocationID skiff skiff-agent") for host in hosts]


def start_pod(server: Host, node: Host, name: str) -> None:
    """Starts a web server, and waits until it answers the server."""
    eventually(f"{node.name} has the image", lambda: IMAGE in node.sh("skiff ctr images list --quiet"))
    eventually("pods are admitted", lambda: server.sh("kubectl get serviceaccount default"))
    spec = json.dumps({"spec": {"nodeName": node.name}})
    server.sh(f"kubectl run {name} --image={IMAGE} --overrides='{spec}' --command -- /busybox httpd -f -p 80 -h /www")
    wait_until_served(server, name)


def wait_until_served(server: Host, name: str) -> None:
    fetch = f"ip=$(kubectl get pod {name} -o jsonpath='{{.status.podIP}}'); curl -sSf -m 2 \"http://${{ip:?}}\""
    eventually(f"{name} answers {server.name}", lambda: server.sh(fetch) == "hello")


def processes(hosts: list[Host]) -> list[str]:
    return [host.sh("pgrep --oldest --exact busybox") for host in hosts]
