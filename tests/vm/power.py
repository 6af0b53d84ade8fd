"""Steps that take the machine down: in order, and by cutting its power."""

import json
import random
import re
import socket
import ssl
import time

from guest import Guest
from hosts import eventually
from kube import CONFIG_MAPS, Writer, busybox_image
from workloads import IMAGES, Cluster, Web

# What systemd prints when a unit or a process holds up a shutdown.
DELAYS = r"Waiting for process: .*(?:containerd|skiff|busybox|pause).*|.*(?:skiff|containerd).*timed out\. Killing.*"


def reboot_without_delay(server: Guest) -> None:
    boot = server.boot_id()
    server.sh("systemd-run --on-active=2 --timer-property=AccuracySec=1 systemctl reboot")
    eventually("the machine has rebooted", lambda: server.boot_id() != boot)
    log = (server.dir / "console.log").read_text(errors="replace") + server.sh("journalctl -b -1 -o cat _PID=1")
    assert not re.findall(DELAYS, log), re.findall(DELAYS, log)


def dead_client(server: Guest) -> ssl.SSLSocket:
    """An HTTP/2 connection to the API that sends its preface and settings, and then answers nothing."""
    context = ssl.create_default_context(cafile=server.dir / "server-ca.crt")
    context.set_alpn_protocols(["h2"])
    connection = context.wrap_socket(socket.create_connection((server.address, 6443), 120), server_hostname=server.address)
    connection.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes([0, 0, 0, 4, 0, 0, 0, 0, 0]))
    return connection


def reboot(cluster: Cluster) -> None:
    """By default the same pods run again."""
    uid = cluster.web.pod()["metadata"]["uid"]
    with dead_client(cluster.server):
        reboot_without_delay(cluster.server)
    log = cluster.server.sh("journalctl -b -1 -u skiff -o short-unix -n 100")
    pods, drained = (re.findall(rf"(?m)^(\d+).*{text}", log) for text in ("stopped this node's pods", "timed out draining"))
    # Connections get 5 s by the guest's clock, not the minute that pods get.
    assert pods and drained and int(drained[-1]) - int(pods[-1]) < 30, log
    cluster.web.wait().reaches("web")
    assert cluster.web.pod()["metadata"]["uid"] == uid


def graceful_shutdown(cluster: Cluster) -> None:
    cluster.configure_kubelet("shutdownGracePeriod: 240s\nshutdownGracePeriodCriticalPods: 60s")
    eventually("the kubelet delays a shutdown", lambda: "kubelet" in cluster.server.sh("systemd-inhibit --list"))
    # The hook runs only if the kubelet stops the pod, and not systemd.
    hook = {"preStop": {"exec": {"command": ["/busybox", "sh", "-c", "sleep 3; echo stopped >/data/hook"]}}}
    with Web(cluster, "graceful", volume=cluster.claim("graceful"), lifecycle=hook) as web:
        old = web.pod()["metadata"]["name"]
        reboot_without_delay(cluster.server)
        web.wait().reaches("web")
        assert web.sh("cat /data/hook") == "stopped"
        status = json.loads(cluster.kubectl("get", "pod", old, "-o", "jsonpath={.status}"))
        assert status.get("reason") == "Terminated", status
        cluster.kubectl("delete", "pod", old)


def power_cuts(cluster: Cluster) -> None:
    """Cuts by turns while a pod of a new image starts, while Skiff recovers from that, and once such a pod serves."""
    server, choices = cluster.server, random.Random(cluster.bench.seed)
    keeper = Web(cluster, "keeper", volume=cluster.claim("keeper")).wait()
    writer = Writer(server.name, cluster.api, pause=0.3)
    synced, pending, lossy_cuts = [], [], 0
    for cut in range(1, cluster.bench.cuts + 1):
        if cut % 3 == 2:
            eventually("Skiff has started", lambda: server.sh("pidof skiff"))
        else:
            writer.advance()
            keeper.sh(f"echo {cut} >>/data/synced; sync /data/synced /data")
            synced.append(str(cut))
            image = f"images.test/cut:{cut}"
            server.write(f"{IMAGES}/cut-{cut}.tar", busybox_image(server.busybox, server.arch, image))
            pending.append(Web(cluster, f"cut-{cut}", image=image))
        if cut % 3 == 0:
            pending[-1].wait()
        else:
            time.sleep(choices.uniform(0, 15))
        server.sh(f"echo unsynced >/srv/unsynced-{cut}")
        server.cut_power()
        server.power_on()
        lossy_cuts += server.sh(f"cat /srv/unsynced-{cut} || true") != "unsynced"
        if cut % 3 == 1 and cut < cluster.bench.cuts:
            continue
        while pending:
            pending.pop().wait().delete()
        keeper.wait().reaches("web")
        assert keeper.sh("cat /data/synced").split() == synced
        acknowledged = dict(writer.acknowledged)
        stored = {item["metadata"]["name"]: Writer.identity(item) for item in cluster.api.send(CONFIG_MAPS)["items"]}
        lost = [name for name, identity in acknowledged.items() if stored.get(name) != identity]
        assert not lost, f"cut {cut} has lost or changed {lost}"
        print(f"  after cut {cut} all pods serve, with all {len(acknowledged)} acknowledged writes", flush=True)
    writer.done.set()
    keeper.delete()
    print(f"  {lossy_cuts} cuts have lost a file that was not synced")
    assert lossy_cuts, "the cuts do not lose the page cache"
