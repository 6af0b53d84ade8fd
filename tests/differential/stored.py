"""Records what a real kube-apiserver and kube-controller-manager store, for the tests that read it as Skiff's own.

In a network namespace of its own, from the repository's root:

    tests/differential/reference.sh "$SKIFF_BUILD_DIR/differential/bin/python" -B tests/differential/stored.py

Each line of a recording has a key and its value; an object's line also has its path, the manifest that was applied,
and the answer to a GET. The objects are the samples of `objects/` and the workloads of `workloads.yaml`.
"""

import base64
import copy
import gzip
import json
import os
import subprocess
import time
from pathlib import Path

import cases
import yaml
from client import MANAGER, NAMESPACE, Client, Object
from player import Player

HERE = Path(__file__).resolve().parent
BUILD = Path(os.environ.get("SKIFF_BUILD_DIR", Path.home() / ".cache/skiff"))
OBJECTS = HERE / "../../control-plane/apiserver/tests/api/upstream_data/objects.jsonl.gz"
WORKLOADS = HERE / "../../control-plane/controllers/tests/controllers/upstream_workloads.jsonl"
# Kinds that would change or refuse the objects after them.
LAST = ("APIService", "Configuration", "LimitRange", "Policy", "PolicyBinding", "ResourceQuota")
APPS = "/apis/apps/v1/namespaces/default"
PODS = "/api/v1/namespaces/default/pods"
TIMEOUT_SECONDS = 120


def datastore() -> dict[str, bytes]:
    """All keys of the reference's etcd."""
    command = [BUILD / "tools/etcd/bin/etcdctl", "--endpoints=127.0.0.1:12379", "get", "--prefix", "/registry/", "-wjson"]
    pairs = json.loads(subprocess.run(command, capture_output=True, check=True).stdout)["kvs"]
    return {base64.b64decode(pair["key"]).decode(): base64.b64decode(pair["value"]) for pair in pairs}


def line(key: str, value: bytes, **more: object) -> str:
    """One line of a recording."""
    return json.dumps({"key": key, "value": base64.b64encode(value).decode(), **more}) + "\n"


def apply(client: Client, path: str, manifest: Object) -> None:
    """A server-side apply that must succeed."""
    Player.must(client.send("PATCH", f"{path}?fieldManager={MANAGER}", manifest, "apply-patch+yaml"))


def is_rolled_out(workload: Object) -> bool:
    """Whether its one pod has the newest template and is ready."""
    status = workload.get("status", {})
    fields = ("replicas", "updatedReplicas", "readyReplicas")
    if workload["kind"] == "DaemonSet":
        fields = ("currentNumberScheduled", "updatedNumberScheduled", "numberReady")
    is_observed = status.get("observedGeneration") == workload["metadata"]["generation"]
    return is_observed and all(status.get(field) == 1 for field in fields)


def roll_out(client: Client, paths: list[str]) -> None:
    """Plays the scheduler and the kubelet until the workloads are rolled out."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    running = {"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}}
    while not all(is_rolled_out(client.send("GET", path).body) for path in paths):
        if time.monotonic() > deadline:
            raise TimeoutError("the workloads are not rolled out")
        for pod in client.send("GET", PODS).body["items"]:
            name = pod["metadata"]["name"]
            if "deletionTimestamp" in pod["metadata"]:
                client.send("DELETE", f"{PODS}/{name}", {"gracePeriodSeconds": 0})
            elif "nodeName" not in pod["spec"]:
                client.send("POST", f"{PODS}/{name}/binding", {"metadata": {"name": name}, "target": {"name": "n1"}})
            else:
                client.send("PATCH", f"{PODS}/{name}/status", running, "merge-patch+json")
        time.sleep(0.2)


def record_workloads(client: Client, kubeconfig: str) -> None:
    """Rolls each workload out twice, so that it has an old revision too."""
    manifests = list(yaml.safe_load_all((HERE / "workloads.yaml").read_text()))
    paths = [f"{APPS}/{manifest['kind'].lower()}s/{manifest['metadata']['name']}" for manifest in manifests]
    Player.must(client.send("POST", "/api/v1/nodes", {"metadata": {"name": "n1"}}))
    client.send("PATCH", "/api/v1/nodes/n1", {"spec": {"taints": None}}, "merge-patch+json")
    client.send("POST", "/api/v1/namespaces/default/serviceaccounts", {"metadata": {"name": "default"}})
    flags = ["--controllers=deployment,replicaset,daemonset,statefulset", "--leader-elect=false", "--secure-port=0"]
    command = [BUILD / "tools/kubernetes/bin/kube-controller-manager", f"--kubeconfig={kubeconfig}", *flags]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as manager:
        try:
            for image in ("app:1", "app:2"):
                for path, manifest in zip(paths, manifests, strict=True):
                    manifest["spec"]["template"]["spec"]["containers"][0]["image"] = image
                    apply(client, path, manifest)
                roll_out(client, paths)
        finally:
            manager.kill()
    for pod in client.send("GET", PODS).body["items"]:
        if "deletionTimestamp" in pod["metadata"]:
            client.send("DELETE", f"{PODS}/{pod['metadata']['name']}", {"gracePeriodSeconds": 0})
    kinds = {"controllerrevisions", "daemonsets", "deployments", "persistentvolumeclaims", "pods", "replicasets"}
    stored = [pair for pair in datastore().items() if pair[0].split("/")[2] in kinds | {"statefulsets"}]
    WORKLOADS.write_text("".join(line(*pair) for pair in stored))


def record_objects(client: Client) -> None:
    """Applies every sample, and sets its status."""
    player, applied = Player(client), {}
    for sample in sorted(cases.load(HERE / "objects"), key=lambda sample: sample.object["kind"].endswith(LAST)):
        resource, manifest = player.resource(sample), copy.deepcopy(sample.object)
        path = f"{resource.path}/{manifest['metadata']['name']}"
        status = manifest.pop("status", None) if "status" in resource.subresources else None
        if manifest["kind"] == "Pod":
            manifest["spec"].pop("ephemeralContainers", None)
        apply(client, path, manifest)
        applied[path] = manifest
        if status:
            client.send("PATCH", f"{path}/status", {"status": status}, "merge-patch+json")
    for manifest in yaml.safe_load_all((HERE / "workloads.yaml").read_text()):
        applied[f"{APPS}/{manifest['kind'].lower()}s/{manifest['metadata']['name']}"] = manifest
    # The server's own controllers write the status of CRDs and APIServices meanwhile.
    time.sleep(3)
    stored = datastore()
    keys = ["ranges/servicenodeports", f"namespaces/{NAMESPACE}", f"serviceaccounts/{NAMESPACE}/default"]
    lines = [line(f"/registry/{key}", stored[f"/registry/{key}"]) for key in keys]
    for path, manifest in applied.items():
        read = client.send("GET", path).body
        name, uid = read["metadata"]["name"], read["metadata"]["uid"].encode()
        (key,) = (key for key, value in stored.items() if key.endswith(f"/{name}") and uid in value)
        lines.append(line(key, stored[key], path=path, applied=manifest, read=read))
    OBJECTS.write_bytes(gzip.compress("".join(lines).encode(), mtime=0))


if __name__ == "__main__":
    reference = os.environ["REFERENCE_KUBECONFIG"]
    record_workloads(Client(Path(reference)), reference)
    record_objects(Client(Path(reference)))
