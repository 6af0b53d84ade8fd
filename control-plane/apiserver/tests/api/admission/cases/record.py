#!/usr/bin/env python3
"""Records what a real kube-apiserver answers to the steps of each NAME.yaml, in NAME.answers.jsonl.

Usage, as root, with etcd, kube-apiserver, openssl and ip on PATH and PyYAML installed:
    unshare --net ./record.py NAME.yaml...
The format is described in ../recorded.rs.
"""

import http.client
import json
import pathlib
import ssl
import subprocess
import sys
import tempfile
import time

import yaml

# Informers cannot be asked whether they have caught up.
SETTLE_SECONDS = 0.2


def call(method, path, body=None, user=None):
    method, _, patch = method.partition(" ")
    headers = {"Authorization": "Bearer admin", "Content-Type": f"application/{patch or 'json'}"}
    if user:
        headers["Impersonate-User"] = user
    # The server listens on the loopback of a network namespace of our own.
    connection = http.client.HTTPSConnection("127.0.0.1", 6443, context=ssl._create_unverified_context())
    connection.request(method, path, None if body is None else json.dumps(body), headers)
    response = connection.getresponse()
    return response.status, response.headers.get_all("Warning", []), response.read()


def at(value, pointer):
    for part in pointer.split("/")[1:]:
        part = part.replace("~1", "/")
        try:
            value = value[int(part) if isinstance(value, list) else part]
        except (KeyError, IndexError):
            return None
    return value


def answer(step):
    method, path = step["do"].rsplit(" ", 1)
    code, warnings, text = call(method, path, step.get("body"), step.get("as"))
    body, result = json.loads(text), {"code": code}
    if code >= 400 and step.get("message", True):
        result["message"] = body["message"]
    # Those of validation, such as deprecations, begin with a field.
    warnings = [json.loads(warning.removeprefix("299 - ")) for warning in warnings]
    if warnings := [warning for warning in warnings if not warning.startswith(("spec.", "metadata."))]:
        result["warnings"] = warnings
    if "show" in step:
        result["shown"] = [at(body, pointer) for pointer in step["show"]]
    if code < 400 and "dryRun" not in path:
        time.sleep(SETTLE_SECONDS)
    return result


def wait_until_ready(server):
    while server.poll() is None:
        try:
            if call("GET", "/readyz")[0] == 200 == call("GET", "/api/v1/namespaces/default")[0]:
                return
        except OSError:
            pass
        time.sleep(0.5)
    sys.exit("kube-apiserver has exited")


def record(file, directory):
    case = yaml.safe_load(file.read_text())
    (directory / "tokens").write_text("admin,system:admin,0,system:masters\n")
    config = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AdmissionConfiguration"}
    (directory / "config").write_text(json.dumps({**config, "plugins": case.get("plugins", [])}))
    subprocess.run(["openssl", "genrsa", "-out", directory / "key", "2048"], check=True)
    flags = {
        "etcd-servers": "http://127.0.0.1:2379",
        "cert-dir": directory,
        "advertise-address": "192.0.2.1",
        "service-cluster-ip-range": "10.43.0.0/28",
        "service-account-issuer": "https://kubernetes.default.svc",
        "service-account-key-file": directory / "key",
        "service-account-signing-key-file": directory / "key",
        "token-auth-file": directory / "tokens",
        "authorization-mode": "RBAC",
        "allow-privileged": "true",
        "enable-admission-plugins": case.get("enable", ""),
        "disable-admission-plugins": case.get("disable", ""),
        "admission-control-config-file": directory / "config",
    }
    etcd = subprocess.Popen(["etcd", "--data-dir", directory / "etcd", "--unsafe-no-fsync", "--log-level=error"])
    server = subprocess.Popen(["kube-apiserver", *(f"--{name}={value}" for name, value in flags.items())])
    try:
        wait_until_ready(server)
        lines = [json.dumps(answer(step)) + "\n" for step in case["steps"]]
        file.with_suffix(".answers.jsonl").write_text("".join(lines))
    finally:
        for process in (server, etcd):
            process.kill()
            process.wait()


subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
for name in sys.argv[1:]:
    with tempfile.TemporaryDirectory() as scratch:
        record(pathlib.Path(name), pathlib.Path(scratch))
