"""What the tests of installed hosts share: an image, a client of the API, and a writer."""

import io
import json
import os
import shutil
import ssl
import tarfile
import threading
import urllib.request
from hashlib import sha256
from http.client import HTTPException
from pathlib import Path
from typing import Any

from hosts import eventually

IMAGE = "images.test/busybox:1"
CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
Object = dict[str, Any]
# The UID, resourceVersion and data of a ConfigMap.
Identity = tuple[str, str, Object]


def tar(files: dict[str, bytes]) -> bytes:
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as writer:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(content), 0o755
            writer.addfile(entry, io.BytesIO(content))
    return archive.getvalue()


def busybox_image(busybox: Path | None = None, architecture: str = "", image: str = IMAGE) -> bytes:
    """A static busybox, by default this machine's, in Docker's form. Images of different names share no layer."""
    busybox = busybox or Path(shutil.which("busybox") or "/bin/busybox")
    architecture = architecture or {"x86_64": "amd64", "aarch64": "arm64"}[os.uname().machine]
    layer = tar({"busybox": busybox.read_bytes(), "www/index.html": b"hello", "image": image.encode()})
    rootfs = {"type": "layers", "diff_ids": [f"sha256:{sha256(layer).hexdigest()}"]}
    config = {"architecture": architecture, "os": "linux", "rootfs": rootfs}
    manifest = [{"Config": "config.json", "RepoTags": [image], "Layers": ["layer.tar"]}]
    documents = {"config.json": config, "manifest.json": manifest}
    return tar({"layer.tar": layer, **{name: json.dumps(value).encode() for name, value in documents.items()}})


class Api:
    """The administrator's client of a server."""

    def __init__(self, address: str, tls: Path, timeout: int = 30) -> None:
        self.url, self.timeout = f"https://{address}:6443", timeout
        context = ssl.create_default_context(cafile=tls / "server-ca.crt")
        context.load_cert_chain(tls / "client-admin.crt", tls / "client-admin.key")
        handlers = urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context)
        self.opener = urllib.request.build_opener(*handlers)

    def send(self, path: str, body: Object | None = None) -> Object:
        """A GET, or with a body a POST."""
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url + path, data, {"Content-Type": "application/json"})
        with self.opener.open(request, timeout=self.timeout) as answer:
            decoded: Object = json.load(answer)
        return decoded


class Writer(threading.Thread):
    """Creates ConfigMaps through one server, and notes those that were acknowledged."""

    def __init__(self, name: str, api: Api, pause: float = 0.02) -> None:
        super().__init__(name=name, daemon=True)
        self.api, self.pause, self.done = api, pause, threading.Event()
        self.acknowledged: dict[str, Identity] = {}
        self.start()

    @staticmethod
    def identity(item: Object) -> Identity:
        return item["metadata"]["uid"], item["metadata"]["resourceVersion"], item["data"]

    def run(self) -> None:
        number = 0
        while not self.done.wait(self.pause):
            number += 1
            name = f"{self.name}-{number}"
            item = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"name": name}}
            try:
                self.acknowledged[name] = Writer.identity(self.api.send(CONFIG_MAPS, item))
            except (OSError, HTTPException, ValueError):
                self.done.wait(0.2)

    def advance(self) -> None:
        goal = len(self.acknowledged) + 20
        eventually(f"{self.name} takes writes", lambda: len(self.acknowledged) >= goal)
