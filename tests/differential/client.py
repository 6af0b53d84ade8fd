"""A small client of the Kubernetes API."""

import base64
import http.client
import json
import ssl
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import yaml

Object = dict[str, Any]

NAMESPACE = "differential"
MANAGER = "differential"


@dataclass
class Response:
    """An answer of the server."""

    code: int
    warnings: list[str]
    body: Object

    @property
    def ok(self) -> bool:
        return self.code < http.HTTPStatus.BAD_REQUEST


@dataclass
class Resource:
    """Where the objects of a kind are."""

    path: str
    subresources: set[str]


class Client:
    """One connection. It impersonates the same user on every server, since some objects record theirs."""

    def __init__(self, kubeconfig: Path) -> None:
        config = yaml.safe_load(kubeconfig.read_text())
        settings = config["clusters"][0]["cluster"] | config["users"][0]["user"]
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        with tempfile.TemporaryDirectory() as folder:

            def file(key: str) -> Path:
                if key in settings:
                    return kubeconfig.parent / str(settings[key])
                (Path(folder) / key).write_bytes(base64.b64decode(settings[f"{key}-data"]))
                return Path(folder) / key

            context.load_verify_locations(file("certificate-authority"))
            if "token" not in settings:
                context.load_cert_chain(file("client-certificate"), file("client-key"))
        url = urlsplit(settings["server"])
        self.connection = http.client.HTTPSConnection(url.netloc, timeout=60, context=context)
        self.headers = {"User-Agent": MANAGER, "Impersonate-User": MANAGER, "Impersonate-Group": "system:masters"}
        if "token" in settings:
            self.headers["Authorization"] = f"Bearer {settings['token']}"

    def send(self, method: str, path: str, body: Any = None, media_type: str = "json") -> Response:
        """Sends a request. A body is bytes, or is encoded as JSON. Code 0 stands for a connection that broke."""
        encoded = body if body is None or isinstance(body, bytes) else json.dumps(body)
        headers = self.headers | {"Content-Type": f"application/{media_type}"}
        try:
            self.connection.request(method, path, encoded, headers)
            response = self.connection.getresponse()
            text = response.read().decode(errors="replace")
        except (OSError, http.client.HTTPException) as error:
            self.connection.close()
            return Response(0, [], {"kind": "Status", "message": str(error)})
        parsed = json.loads(text) if text.startswith("{") else {"kind": "Status", "message": text}
        return Response(response.status, response.headers.get_all("Warning", []), parsed)

    def resource(self, api_version: str, kind: str) -> Resource | None:
        """Looks a kind up in discovery."""
        root = f"/apis/{api_version}" if "/" in api_version else f"/api/{api_version}"
        listed = self.send("GET", root).body.get("resources", [])
        for entry in listed:
            if entry["kind"] == kind and "/" not in entry["name"]:
                prefix = f"{entry['name']}/"
                below = {other["name"].removeprefix(prefix) for other in listed if other["name"].startswith(prefix)}
                scope = f"/namespaces/{NAMESPACE}" if entry["namespaced"] else ""
                return Resource(f"{root}{scope}/{entry['name']}", below)
        return None
