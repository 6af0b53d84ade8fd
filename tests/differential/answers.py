"""What is compared of an answer: its code, causes, warnings and object, without what a server chooses."""

import datetime
import hashlib
import json
import re
from collections.abc import Iterator
from typing import Any

from cases import Case
from client import MANAGER, Object, Response
from mutations import fields
from player import RECONCILED

CHOSEN = "(chosen)"
RANDOM = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|(?<=kube-api-access-)\w{5}")
TIME = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ")
ALLOCATED = {"clusterIP", "clusterIPs", "nodePort", "healthCheckNodePort"}


def is_recent(text: str) -> bool:
    """Whether a text is a time that the server has just set."""
    earliest = datetime.datetime.now(datetime.UTC) - datetime.timedelta(hours=1)
    latest = earliest + datetime.timedelta(hours=2)
    return bool(TIME.fullmatch(text)) and f"{earliest:%FT%TZ}" <= text <= f"{latest:%FT%TZ}"


def masked(value: Any, asked: list[Any], key: str = "") -> Any:
    """A value without UIDs, current times, and the addresses and ports that were not `asked` for."""
    if isinstance(value, dict):
        return {RANDOM.sub(CHOSEN, name): masked(inner, asked, name) for name, inner in value.items()}
    if isinstance(value, list):
        return [masked(inner, asked, key) for inner in value]
    if key in ALLOCATED and value not in asked and value != "None":
        return CHOSEN
    if isinstance(value, str):
        return CHOSEN if is_recent(value) else RANDOM.sub(CHOSEN, value)
    return value


def summary(case: Case, response: Response) -> Object:
    """The comparable parts of an answer, and its message."""
    answer: Object = {"code": response.code}
    if response.warnings:
        answer["warnings"] = sorted(masked(response.warnings, []))
    if not response.ok or not response.code:
        causes = (response.body.get("details") or {}).get("causes") or []
        if causes:
            answer["causes"] = sorted({f"{cause.get('field', '')} {cause.get('reason', '')}" for cause in causes})
        return answer | {"message": masked(response.body.get("message", ""), [])}
    asked = [value for path, value in fields(case.apply(case.sample.object)) if ALLOCATED & set(path)]
    kept = masked(response.body, asked)
    metadata = kept["metadata"]
    metadata.pop("resourceVersion", None)
    if metadata.get("generateName") and metadata["name"] != case.sample.object["metadata"]["name"]:
        metadata["name"] = CHOSEN
    metadata["managedFields"] = [entry for entry in metadata.get("managedFields", []) if entry["manager"] == MANAGER]
    # Entries are ordered by their time too.
    metadata["managedFields"].sort(key=lambda entry: entry.get("subresource", ""))
    if kept["kind"] in RECONCILED and case.operation != "create":
        kept.pop("status", None)
        metadata["managedFields"] = [entry for entry in metadata["managedFields"] if "subresource" not in entry]
    return answer | {"object": kept}


def digest(value: Any) -> str:
    """A short hash."""
    return hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()[:10]


def recorded(answer: Object) -> Object:
    """An answer as a recording keeps it: without its message, and with a hash for its object."""
    return {key: digest(value) if key == "object" else value for key, value in answer.items() if key != "message"}


def differences(want: Any, got: Any, path: str = "") -> Iterator[str]:
    """Each place at which two values differ."""
    if isinstance(want, dict) and isinstance(got, dict):
        for key in sorted(want.keys() | got.keys()):
            yield from differences(want.get(key, "(absent)"), got.get(key, "(absent)"), f"{path}.{key}")
    elif isinstance(want, list) and isinstance(got, list) and len(want) == len(got):
        for index, (one, other) in enumerate(zip(want, got, strict=True)):
            yield from differences(one, other, f"{path}[{index}]")
    elif want != got:
        yield f"{path[1:]}: want {json.dumps(want)[:400]}, got {json.dumps(got)[:400]}"


def mismatches(want: Object, got: Object, *, messages: bool) -> list[str]:
    """How Skiff's answer differs from the reference's."""
    said = [f"{side} said: {one['message'][:500]}" for side, one in (("want", want), ("got", got)) if "message" in one]
    if want["code"] != got["code"]:
        return [f"code: want {want['code']}, got {got['code']}", *said]
    compared = ["causes", "warnings", "object", *(["message"] if messages else [])]
    found = [line for key in compared for line in differences(want.get(key), got.get(key), f".{key}")]
    return found[:6] + said if found else []
