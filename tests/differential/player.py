"""Sends the requests of cases to one server.

Changed objects are sent as dry runs, so that no case sees another's effect. Updates start from the stored sample.
"""

import copy
import http
import time

from cases import Case, Sample
from client import MANAGER, NAMESPACE, Client, Object, Resource, Response

# Kinds whose status the API server's own controllers write.
RECONCILED = {"APIService", "CustomResourceDefinition", "FlowSchema", "PriorityLevelConfiguration"}
# Kinds that admission reads through informers, which cannot be asked whether they have caught up.
ADMITTING = ("Class", "Configuration", "LimitRange", "Policy", "PolicyBinding", "ResourceQuota", "ServiceCIDR")
SETTLE_SECONDS = 0.3
PATIENCE_SECONDS = 30
DRY_RUN = "?dryRun=All"
CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"


class SetupError(Exception):
    """A server cannot be brought into the state that the cases need."""


class Player:
    """Plays the cases of one sample after another."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self.must(client.send("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE}}))
        # Skiff's API server creates it too.
        client.send("POST", f"/api/v1/namespaces/{NAMESPACE}/serviceaccounts", {"metadata": {"name": "default"}})

    @staticmethod
    def must(response: Response) -> None:
        """Fails unless a request succeeded."""
        if not response.ok:
            raise SetupError(response.body.get("message"))

    def install(self, sample: Sample) -> None:
        """Creates a CRD."""
        self.must(self.client.send("POST", CRDS, sample.object))

    def resource(self, sample: Sample) -> Resource:
        """The sample's resource, once it is served."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        while not (found := self.client.resource(sample.object["apiVersion"], sample.object["kind"])):
            if time.monotonic() > deadline:
                raise SetupError(f"the kind of {sample.name} is not served")
            time.sleep(0.1)
        return found

    def play(self, sample: Sample, cases: list[Case]) -> dict[str, Response]:
        """The answers to the cases of a sample, by ID."""
        resource, answers = self.resource(sample), {}
        path = f"{resource.path}/{sample.object['metadata']['name']}"
        new = copy.deepcopy(sample.object)
        if new["kind"] == "Pod":
            new["spec"].pop("ephemeralContainers", None)
        if new["kind"] != "Node" and "status" in resource.subresources:
            new.pop("status", None)
        for case in cases:
            if case.operation == "create":
                answers[case.id] = self.client.send("POST", resource.path + DRY_RUN, case.apply(new))
        for case in cases:
            if case.operation == "apply":
                answers[case.id] = self.apply_twice(path, new)
                self.delete(path, new["kind"])
        if others := [case for case in cases if case.id not in answers]:
            created = self.client.send("POST", resource.path, new)
            self.settle(new["kind"])
            stored = self.client.send("GET", path) if created.ok else created
            for case in others:
                is_update = case.operation != "stored" and stored.ok
                answers[case.id] = self.update(case, path, stored.body) if is_update else stored
            self.delete(path, new["kind"])
        return answers

    def apply_twice(self, path: str, new: Object) -> Response:
        """The answer to a second apply. It gets a warning if it wrote."""
        url = f"{path}?fieldManager={MANAGER}"
        first = self.client.send("PATCH", url, new, "apply-patch+yaml")
        if not first.ok:
            return first
        self.settle(new["kind"])
        version = self.client.send("GET", path).body["metadata"]["resourceVersion"]
        second = self.client.send("PATCH", url, new, "apply-patch+yaml")
        if second.ok and second.body["metadata"]["resourceVersion"] != version and new["kind"] not in RECONCILED:
            second.warnings.append("the second apply wrote")
        return second

    def update(self, case: Case, path: str, stored: Object) -> Response:
        """Updates the stored sample, or one of its subresources."""
        if case.operation != "update":
            path += f"/{case.operation}"
        for _ in range(5):
            body = copy.deepcopy(stored)
            if case.operation in ("status", "approval"):
                body["status"] = case.sample.object.get("status", body.get("status"))
            elif case.operation == "ephemeralcontainers":
                body["spec"]["ephemeralContainers"] = case.sample.object["spec"].get("ephemeralContainers")
            elif case.operation == "scale":
                body = self.client.send("GET", path).body
            response = self.client.send("PUT", path + DRY_RUN, case.apply(body))
            if response.code != http.HTTPStatus.CONFLICT or stored["kind"] not in RECONCILED:
                break
            stored.update(self.client.send("GET", path).body)
        return response

    def delete(self, path: str, kind: str) -> None:
        """Deletes an object without the help of controllers."""
        options = {"gracePeriodSeconds": 0, "propagationPolicy": "Background"}
        self.client.send("DELETE", path, options)
        deadline = time.monotonic() + PATIENCE_SECONDS
        while (left := self.client.send("GET", path)).ok and left.body["metadata"].get("deletionTimestamp"):
            if time.monotonic() > deadline:
                raise SetupError(f"{path} is not deleted")
            self.client.send("PATCH", path, {"metadata": {"finalizers": None}}, "merge-patch+json")
            if kind == "Namespace":
                self.client.send("PUT", f"{path}/finalize", {"metadata": {"name": left.body["metadata"]["name"]}})
            time.sleep(0.02)
        self.settle(kind)

    @staticmethod
    def settle(kind: str) -> None:
        """Waits where a write has effects in the background."""
        if kind in RECONCILED or kind.endswith(ADMITTING):
            time.sleep(SETTLE_SECONDS)
