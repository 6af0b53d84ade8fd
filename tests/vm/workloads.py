"""Skiff on guests, installed from an archive, and web servers in it."""

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from guest import Guest
from hosts import TIMEOUT_SECONDS, eventually, run
from kube import IMAGE, Api, busybox_image

ROOT = Path(__file__).resolve().parents[2]
BUILD = Path(os.environ.get("SKIFF_BUILD_DIR") or Path.home() / ".cache/skiff")
CORE = "/api/v1/namespaces/default"
DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
IMAGES = "/var/lib/skiff/agent/images"


@dataclass
class Bench:
    """What the steps share. `work` has a directory for each architecture, with the archive and its `install.sh`."""

    work: Path
    seed: int
    cuts: int
    guests: int = 0

    @contextmanager
    def node(self, init: str, arch: str, arguments: str, variables: str = "") -> Iterator[Guest]:
        """A new guest on which `install.sh` has run."""
        self.guests += 1
        guest = Guest(self.work, self.guests, init, arch)
        for name in "install.sh", f"skiff-{arch}.tar.gz":
            guest.add(f"/srv/{name}", self.work / arch / name)
        guest.add_libraries_of(self.work / arch / "bin/skiff")
        guest.add(f"{IMAGES}/busybox.tar", busybox_image(guest.busybox, arch))
        try:
            guest.power_on()
            guest.sh(f"{variables} /srv/install.sh {arguments}", timeout=3 * TIMEOUT_SECONDS)
            yield guest
        except Exception:
            print(guest.logs(), file=sys.stderr)
            raise
        finally:
            guest.cut_power()
            (guest.dir / "disk").unlink(missing_ok=True)

    @contextmanager
    def cluster(self, init: str, arch: str) -> Iterator["Cluster"]:
        with self.node(init, arch, "server --disable traefik") as server:
            yield Cluster(self, server)


def fetch(address: str, port: int) -> str:
    return run("curl", "-sSf", "-m", "10", "--noproxy", "*", f"http://{address}:{port}")


def container(script: str, **fields: object) -> dict:
    return {"name": "main", "image": IMAGE, "command": ["/busybox", "sh", "-c", script], **fields}


class Cluster:
    """One server, whose Deployment `web` serves."""

    def __init__(self, bench: Bench, server: Guest) -> None:
        self.bench, self.server = bench, server
        for file in "cred/admin.kubeconfig", "tls/server-ca.crt", "tls/client-admin.crt", "tls/client-admin.key":
            text = eventually(f"{file} exists", lambda file=file: server.sh(f"cat /var/lib/skiff/server/{file}"))
            (server.dir / Path(file).name).write_text(text.replace("127.0.0.1", server.address))
        self.api = Api(server.address, server.dir, timeout=120)
        eventually("pods are admitted", lambda: self.api.send(f"{CORE}/serviceaccounts/default"))
        self.web = Web(self, "web", ports=[{"containerPort": 8080, "hostPort": 8000}]).wait()

    def kubectl(self, *arguments: str) -> str:
        files = f"--kubeconfig={self.server.dir}/admin.kubeconfig", f"--cache-dir={self.server.dir}/cache"
        return run("env", "-i", "timeout", str(TIMEOUT_SECONDS), BUILD / "runtime/bin/kubectl", *files, *arguments).strip()

    def create(self, collection: str, kind: str, name: str, spec: dict) -> dict:
        version = "apps/v1" if collection == DEPLOYMENTS else "v1"
        return self.api.send(collection, {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec})

    def claim(self, name: str, **spec: object) -> dict:
        """A new claim, as the source of a volume."""
        spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}, **spec}
        self.create(f"{CORE}/persistentvolumeclaims", "PersistentVolumeClaim", name, spec)
        return {"persistentVolumeClaim": {"claimName": name}}

    def run_to_end(self, name: str, script: str, **fields: object) -> tuple[dict, str]:
        """How the container of a new pod has terminated, and its log."""
        self.create(f"{CORE}/pods", "Pod", name, {"restartPolicy": "Never", "containers": [container(script, **fields)]})

        def terminated() -> dict:
            status = self.api.send(f"{CORE}/pods/{name}")["status"]
            assert status["phase"] in ("Succeeded", "Failed"), status
            return status["containerStatuses"][0]["state"]["terminated"]

        return eventually(f"{name} has ended", terminated), self.kubectl("logs", name)

    def configure_kubelet(self, settings: str) -> None:
        text = f"apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\n{settings}\n"
        self.server.write("/var/lib/skiff/agent/etc/kubelet.conf.d/50-test.conf", text.encode())
        self.restart()

    def restart(self) -> None:
        self.server.sh("systemctl restart skiff")


class Web:
    """A Deployment of one web server behind a NodePort Service. A volume is mounted at /data."""

    def __init__(
        self, cluster: Cluster, name: str, node: Guest | None = None, volume: dict | None = None, **fields: object
    ) -> None:
        self.cluster, self.name, self.node = cluster, name, node or cluster.server
        labels = {"app": name}
        spec: dict = {"nodeSelector": {"kubernetes.io/hostname": self.node.name}, "terminationGracePeriodSeconds": 120}
        if volume:
            spec["volumes"] = [{"name": "data", **volume}]
            fields.setdefault("volumeMounts", [{"name": "data", "mountPath": "/data"}])
        spec["containers"] = [container("trap 'exit 0' TERM; httpd -f -p 8080 -h /www & wait", **fields)]
        template = {"metadata": {"labels": labels}, "spec": spec}
        cluster.create(DEPLOYMENTS, "Deployment", name, {"selector": {"matchLabels": labels}, "template": template})
        service = {"type": "NodePort", "selector": labels, "ports": [{"port": 80, "targetPort": 8080}]}
        self.node_port = cluster.create(f"{CORE}/services", "Service", name, service)["spec"]["ports"][0]["nodePort"]

    def __enter__(self) -> Self:
        return self.wait()

    def __exit__(self, failure: object, *_: object) -> None:
        if not failure:
            self.delete()
            eventually(f"{self.name} is gone", lambda: not self.pods())

    def delete(self) -> None:
        self.cluster.kubectl("delete", "deployment,service", self.name, "--wait=false")

    def pods(self) -> list[dict]:
        return self.cluster.api.send(f"{CORE}/pods?labelSelector=app%3D{self.name}")["items"]

    def pod(self) -> dict:
        """The one that is ready."""
        pods = self.pods()
        ready = [pod for pod in pods if any(it["ready"] for it in pod["status"].get("containerStatuses", []))]
        assert len(ready) == 1, [pod["status"] for pod in pods]
        return ready[0]

    def container_id(self) -> str:
        return self.pod()["status"]["containerStatuses"][0]["containerID"]

    def wait(self) -> Self:
        """Until it answers through its Service: after a boot its status is stale."""
        eventually(f"{self.name} serves", lambda: self.pod() and fetch(self.node.address, self.node_port) == "hello")
        return self

    def sh(self, script: str) -> str:
        return self.cluster.kubectl("exec", self.pod()["metadata"]["name"], "--", "/busybox", "sh", "-ec", script)

    def reaches(self, host: str) -> None:
        eventually(f"{self.name} reaches {host}", lambda: self.sh(f"timeout 30 wget -qO- http://{host}") == "hello")
