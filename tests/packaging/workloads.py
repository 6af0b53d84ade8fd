"""A Deployment, a DaemonSet and a StatefulSet with volumes, which an upgrade must neither restart nor roll out again."""

from hosts import eventually
from kube import IMAGE

KINDS = ["Deployment", "DaemonSet", "StatefulSet"]
CORE = "/api/v1/namespaces/default"
APPS = "/apis/apps/v1/namespaces/default"


def workload(kind, name, replicas):
    container = {
        "name": "web",
        "image": IMAGE,
        "command": ["/busybox", "httpd", "-f", "-p", "8080", "-h", "/www"],
        "env": [{"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}],
        "resources": {"requests": {"cpu": "10m"}, "limits": {"memory": "64Mi"}},
        "readinessProbe": {"httpGet": {"port": 8080}, "periodSeconds": 2},
        "volumeMounts": [{"name": volume, "mountPath": f"/{volume}"} for volume in ("data", "config")],
    }
    volumes = [{"name": "config", "configMap": {"name": name}}]
    init = {"name": "init", "image": IMAGE, "command": ["/busybox", "true"]}
    pod = {"initContainers": [init], "containers": [container], "volumes": volumes, "terminationGracePeriodSeconds": 1}
    labels = {"app": name, "kind": kind}
    spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}
    if kind != "DaemonSet":
        spec["replicas"] = replicas
    if kind == "StatefulSet":
        claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "16Mi"}}}
        spec |= {"serviceName": name, "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}]}
    else:
        volumes.append({"name": "data", "emptyDir": {}})
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


class Workloads:
    """One of each kind behind one Service, with as many pods as there are nodes. Each pod's volume has its name."""

    def __init__(self, host, api, name, nodes):
        self.host, self.api, self.name, self.count = host, api, name, nodes * len(KINDS)
        named = {"apiVersion": "v1", "metadata": {"name": name}}
        service = {"selector": {"app": name}, "ports": [{"port": 80, "targetPort": 8080}]}
        api.send(f"{CORE}/configmaps", {**named, "kind": "ConfigMap", "data": {"age": "old"}})
        api.send(f"{CORE}/services", {**named, "kind": "Service", "spec": service})
        for kind in KINDS:
            api.send(f"{APPS}/{kind.lower()}s", workload(kind, name, nodes))
        self.first = eventually("the workloads are ready", self.pods)
        self.first_revisions = self.revisions()
        for pod in self.first:
            self.expect(pod, "echo $POD | /busybox tee /data/owner", pod)

    def items(self, path):
        return self.api.send(f"{path}?labelSelector=app%3D{self.name}")["items"]

    def pods(self):
        """Each pod's UID, address and containers, if all are ready."""
        found = {}
        for pod in self.items(f"{CORE}/pods"):
            status = pod["status"]
            assert status.get("containerStatuses", [{}])[0].get("ready"), status
            containers = status["initContainerStatuses"] + status["containerStatuses"]
            runs = [(container["containerID"], container["restartCount"]) for container in containers]
            found[pod["metadata"]["name"]] = pod["metadata"]["uid"], status["podIP"], runs
        assert len(found) == self.count, found
        return found

    def revisions(self):
        items = self.items(f"{APPS}/replicasets") + self.items(f"{APPS}/controllerrevisions")
        assert len(items) == len(KINDS), items
        return {item["metadata"]["uid"] for item in items}

    def expect(self, pod, script, output):
        def prints():
            said = self.host.sh(f"skiff kubectl exec {pod} -c web -- /busybox sh -c '{script}'")
            assert said == output, said
            return True

        eventually(f"`{script}` in {pod} prints {output}", prints)

    def assert_untouched(self):
        # The new kubelets must update the volumes of the old ones, and the new controllers must have seen each workload.
        self.host.sh(f"skiff kubectl patch configmap {self.name} -p 'data: {{age: new}}'")
        for kind in KINDS:
            self.host.sh(f"skiff kubectl patch {kind} {self.name} -p 'spec: {{minReadySeconds: 1}}'")
            self.host.sh(f"skiff kubectl rollout status {kind} {self.name} --timeout=3m")
        assert self.revisions() == self.first_revisions
        for pod in self.first:
            self.expect(pod, "/busybox cat /data/owner /config/age", f"{pod}\nnew")
            self.expect(pod, f"/busybox timeout 5 /busybox wget -qO- http://{self.name}", "hello")
        now = eventually("the workloads are ready", self.pods)
        assert now == self.first, f"the pods were {self.first} and are {now}"

    def assert_replaceable(self):
        """The pods can be torn down, and a claim keeps its data."""
        self.host.sh(f"skiff kubectl delete pods -l app={self.name} --timeout=3m")
        eventually("the pods are replaced", self.pods)
        self.expect(f"{self.name}-0", "/busybox cat /data/owner", f"{self.name}-0")
