"""Records the responses and the stored bytes of one build of Skiff, or compares two such records. See builds.sh.

Unlike run.py it compares the order of fields and the wording of errors, sends the cases in every encoding, and
persists them.
"""

import argparse
import base64
import collections
import http.client
import itertools
import json
import os
import re
import sys
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import quote

from answers import ALLOCATED, CHOSEN, TIME, is_recent, masked
from cases import Case, Sample, generate, load
from client import MANAGER, Client, Object, Response
from mutations import fields
from player import ADMITTING, DRY_RUN, RECONCILED, Player, SetupError

PROTOBUF = "vnd.kubernetes.protobuf"
PATCHES = ("merge-patch+json", "strategic-merge-patch+json", "json-patch+json", "apply-patch+yaml")
# The creator's own entry of managedFields changes, or another manager takes fields from it.
MANAGERS = (MANAGER, "other")
# As an error about a Service quotes them.
ALLOCATIONS = re.compile(r"10\.43\.\d+\.\d+|\b3[0-2]\d{3}\b")


def merge_patch(old: Any, new: Any) -> Any:
    """The merge patch from one value to another."""
    if not isinstance(old, dict) or not isinstance(new, dict):
        return new
    changed = {key: merge_patch(old.get(key), value) for key, value in new.items() if old.get(key) != value}
    return changed | {key: None for key in old if key not in new}


def patch(encoding: str, old: Object, new: Object) -> Any:
    """A patch in place of a PUT."""
    if encoding == "apply-patch+yaml":
        return new | {"metadata": {key: value for key, value in new["metadata"].items() if key != "managedFields"}}
    if encoding == "json-patch+json":
        return [{"op": "add", "path": f"/{key}", "value": new.get(key)} for key in merge_patch(old, new)]
    return merge_patch(old, new)


class EncodingClient(Client):
    """Sends the player's dry runs, which are the cases, in another encoding and possibly for real."""

    encoding, manager, persists = "json", MANAGER, False
    # The encoding that the last case was sent in.
    sent = "json"

    def send(self, method: str, path: str, body: Any = None, media_type: str = "json") -> Response:
        """As `Client.send`."""
        if not path.endswith(DRY_RUN):
            return super().send(method, path, body, media_type)
        path = path.removesuffix(DRY_RUN)
        url = f"{path}?fieldManager={self.manager}"
        if self.encoding in PATCHES and (old := super().send("GET", path)).ok:
            method, body, media_type = "PATCH", patch(self.encoding, old.body, body), self.encoding
            url += "&force=true" if self.encoding == "apply-patch+yaml" else ""
        elif self.encoding == PROTOBUF and (encoded := self.protobuf(method, f"{url}&dryRun=All", body)):
            body, media_type = encoded, PROTOBUF
        self.sent = media_type
        return super().send(method, url if self.persists else f"{url}&dryRun=All", body, media_type)

    def protobuf(self, method: str, url: str, body: Object) -> bytes:
        """The server's own encoding of a dry run's result; empty for an invalid object or a custom resource."""
        headers = self.headers | {"Content-Type": "application/json", "Accept": f"application/{PROTOBUF}"}
        self.connection.request(method, url, json.dumps(body), headers)
        response = self.connection.getresponse()
        encoded = response.read()
        return encoded if response.status < http.HTTPStatus.BAD_REQUEST else b""


def variants(case: Case) -> list[tuple[str, str]]:
    """The encodings and managers of a case: all for a sample as it is, and one pair for a changed one."""
    if case.operation in ("stored", "apply"):
        return [("json", MANAGER)]
    encodings = ("json", PROTOBUF, *(() if case.operation == "create" else PATCHES))
    pairs = list(itertools.product(encodings, MANAGERS))
    return [pairs[zlib.crc32(case.id.encode()) % len(pairs)]] if case.changes else pairs


def stored_at(etcd: http.client.HTTPConnection, revision: str) -> str:
    """The value that was written at a revision."""
    keys = {"key": b"/registry/", "range_end": b"/registry0"}
    request = {name: base64.b64encode(key).decode() for name, key in keys.items()}
    etcd.request("POST", "/v3/kv/range", json.dumps(request | {"revision": revision, "min_mod_revision": revision}))
    response = json.load(etcd.getresponse())
    etcd.close()
    if len(response.get("kvs", [])) != 1:
        raise SetupError(f"expected one value at revision {revision}: {response}")
    return base64.b64decode(response["kvs"][0]["value"]).decode()


def compact(value: Any) -> str:
    """JSON as the server writes it."""
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False)


def comparable(case: Case, body: Object) -> str:
    """An object's text, in its own order, without what depends on chance or on time."""
    sent = case.apply(case.sample.object)
    kept = masked(body, [value for path, value in fields(sent) if ALLOCATED & set(path)])
    metadata = kept.get("metadata", {})
    if "resourceVersion" in metadata:
        metadata["resourceVersion"] = CHOSEN
    entries = metadata.get("managedFields", [])
    # They are ordered by their time.
    entries.sort(key=lambda entry: [entry.get(key, "") for key in ("operation", "manager", "subresource")])
    if kept.get("kind") in RECONCILED and case.operation != "create":
        kept.pop("status", None)
        entries[:] = [entry for entry in entries if entry["manager"] in MANAGERS and "subresource" not in entry]
    text = TIME.sub(lambda time: CHOSEN if is_recent(time[0]) else time[0], compact(kept))
    if not sent["metadata"].get("name") and (prefix := sent["metadata"].get("generateName")):
        text = re.sub(re.escape(str(prefix)[:58]) + r"\w{5}", CHOSEN, text)
    if kept.get("kind") == "Status":
        # An error about a patch quotes it.
        text = re.sub(r'(resourceVersion[\\":]+)\d+', rf"\1{CHOSEN}", text)
        text = ALLOCATIONS.sub(CHOSEN, text) if sent["kind"] == "Service" else text
    return text


def outcome(case: Case, response: Response, etcd: http.client.HTTPConnection | None) -> Object:
    """What is compared of a case; with `etcd`, also what it stored."""
    if not response.code:
        raise SetupError(f"{case.id}: {response.body['message']}")
    found = {"code": response.code, "warnings": masked(response.warnings, []), "body": comparable(case, response.body)}
    if response.ok and etcd:
        text = stored_at(etcd, response.body["metadata"]["resourceVersion"])
        found |= {"stored": comparable(case, json.loads(text)), "is_compact": compact(json.loads(text)) == text}
    return found


def play(
    player: Player, client: EncodingClient, etcd: http.client.HTTPConnection, sample: Sample, cases: list[Case]
) -> Iterator[tuple[str, Object]]:
    """The outcomes of a sample's cases. A persisted case gets an object of its own."""
    kind, batches = sample.object["kind"], collections.defaultdict(list)
    # Changed objects of these kinds would affect later cases from the background.
    client.persists = kind not in RECONCILED and not kind.endswith(ADMITTING) and kind != "Namespace"
    for case in cases:
        for encoding, manager in variants(case):
            batches[encoding, manager, case.id if client.persists else ""].append(case)
    for (encoding, manager, _), batch in batches.items():
        client.encoding, client.manager, client.sent = encoding, manager, "json"
        responses = player.play(sample, batch)
        for case in batch:
            response, is_stored = responses[case.id], client.persists or case.operation in ("stored", "apply")
            found = outcome(case, response, etcd if is_stored else None)
            if client.persists and response.ok:
                found["encoding"] = client.sent
                if case.operation == "create":
                    player.delete(f"{player.resource(sample).path}/{quote(response.body['metadata']['name'])}", kind)
            yield f"{kind} {case.id} as {encoding} by {manager}", found


def record(arguments: argparse.Namespace) -> None:
    """Plays the cases on one server."""
    samples = [sample for sample in load(Path(__file__).parent / "objects") if sample.name.startswith(arguments.only)]
    cases = list(itertools.islice(generate(arguments.seed, samples), arguments.cases))
    client, etcd = EncodingClient(arguments.kubeconfig), http.client.HTTPConnection(arguments.etcd, timeout=60)
    player, outcomes = Player(client), {}
    for sample in samples:
        if sample.is_installed:
            player.install(sample)
        else:
            outcomes.update(play(player, client, etcd, sample, [case for case in cases if case.sample is sample]))
    arguments.output.write_text(json.dumps(outcomes))


def compare(arguments: argparse.Namespace) -> None:
    """Exits with 1 if the records differ, or if nothing was stored."""
    old, new = (json.loads(path.read_text()) for path in (arguments.old, arguments.new))
    differing = [name for name in old | new if old.get(name) != new.get(name)]
    for name in differing:
        print(name)
        sides = old.get(name, {}), new.get(name, {})
        for key in sides[0] | sides[1]:
            want, got = (str(side.get(key)) for side in sides)
            if want != got:
                start = max(0, len(os.path.commonprefix([want, got])) - 80)
                print(f"    old {key}: {want[start:][:300]}\n    new {key}: {got[start:][:300]}")
    stored = collections.Counter(one.get("encoding", "json") for one in old.values() if "stored" in one)
    refused = sum(one["code"] >= http.HTTPStatus.BAD_REQUEST for one in old.values())
    print(f"{len(differing)} of {len(old)} requests differ. The old build refused {refused}, and stored {dict(stored)}.")
    if differing or not stored:
        sys.exit(1)


def main() -> None:
    """Reads the command line."""
    parser = argparse.ArgumentParser(description=__doc__)
    commands = parser.add_subparsers(required=True)
    recorder, comparer = commands.add_parser("record"), commands.add_parser("compare")
    recorder.add_argument("kubeconfig", type=Path)
    recorder.add_argument("etcd", metavar="HOST:PORT")
    recorder.add_argument("output", type=Path)
    recorder.add_argument("--seed", type=int, default=1)
    recorder.add_argument("--cases", type=int, default=10_000)
    recorder.add_argument("--only", default="", metavar="PREFIX", help="of the names of the objects' files")
    recorder.set_defaults(run=record)
    comparer.add_argument("old", type=Path)
    comparer.add_argument("new", type=Path)
    comparer.set_defaults(run=compare)
    arguments = parser.parse_args()
    arguments.run(arguments)


if __name__ == "__main__":
    try:
        main()
    except SetupError as error:
        sys.exit(f"cannot run the cases: {error}")
