"""Generates cases from the valid objects in `objects/`. A case depends on its ID alone, so the ID replays it."""

import itertools
import json
import random
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import yaml
from client import Object
from mutations import REMOVED, FieldPath, fields, mutated, mutations_of, shown

# The share of cases from which a second field is missing.
VARIED = 0.15
# Cases of each object that change no field.
WHOLE = ("create", "stored", "apply", "update")


class Loader(yaml.CSafeLoader):
    """Leaves times as strings."""


Loader.add_constructor("tag:yaml.org,2002:timestamp", lambda _, node: node.value)


@dataclass
class Sample:
    """A valid object."""

    name: str
    object: Object
    # A CRD that the objects after it need.
    is_installed: bool
    # The values that other objects of its kind have in fields that it lacks.
    grafts: dict[FieldPath, Any] = field(default_factory=dict)


@dataclass
class Case:
    """One request: a verb or a subresource, and the change to the sample."""

    id: str
    sample: Sample
    operation: str
    changes: list[tuple[FieldPath, Any]]

    def apply(self, target: Object) -> Object:
        """The target with the changes."""
        for path, value in self.changes:
            target = mutated(target, path, lambda _, value=value: value)  # type: ignore[misc]
        return target


def load(folder: Path) -> list[Sample]:
    """Reads the samples, and names their objects."""
    samples = []
    for file in sorted(folder.glob("*.yaml")):
        for index, document in enumerate(filter(None, yaml.load_all(file.read_text(), Loader))):
            # Without the sharing that YAML's aliases make.
            document = json.loads(json.dumps(document))
            metadata = document.setdefault("metadata", {})
            annotations = metadata.get("annotations", {})
            is_installed = annotations.pop("differential/install", None) is not None
            if annotations.pop("differential/keep-name", None) is None and not is_installed:
                metadata["name"] = f"{file.stem[:24].rstrip('-')}-{index}"
            if not annotations:
                metadata.pop("annotations", None)
            samples.append(Sample(f"{file.stem}#{index}", document, is_installed))
    for sample in samples:
        add_grafts(sample, samples)
    return samples


def add_grafts(sample: Sample, samples: list[Sample]) -> None:
    """Finds the fields that a sample could have too."""
    own = dict(fields(sample.object))
    for other in samples:
        if all(other.object[key] == sample.object[key] for key in ("apiVersion", "kind")):
            for path, value in fields(other.object):
                if path not in own and isinstance(own.get(path[:-1]), dict) and "properties" not in path:
                    sample.grafts.setdefault(path, value)


def operations(sample: Sample, path: FieldPath) -> list[str]:
    """The operations that write a field, each as often as it is to be drawn."""
    kind = sample.object["kind"]
    if path[0] == "status":
        return {"CertificateSigningRequest": ["status", "approval"], "Node": ["status", "create"]}.get(kind, ["status"])
    if path[:2] == ("spec", "ephemeralContainers") and kind == "Pod":
        return ["ephemeralcontainers"]
    if path[:2] == ("spec", "finalizers") and kind == "Namespace":
        return ["create", "finalize"]
    if path == ("metadata", "name"):
        return ["create"]
    extra = []
    if kind == "Pod" and {"resources", "resizePolicy"} & set(path):
        extra = ["resize", "resize"]
    if path == ("spec", "replicas"):
        extra = ["scale"]
    return ["create", "create", "update", *extra]


def shuffled(items: list[Any], rng: random.Random) -> list[Any]:
    """Uses only `random()`, whose sequence is the same in every version of Python."""
    return sorted(items, key=lambda _: rng.random())


def of_field(seed: int, sample: Sample, path: FieldPath, values: dict[str, Any]) -> Iterator[Case]:
    """The cases of one field, in the seed's order."""
    prefix = f"{seed}:{sample.name}"
    choices = list(itertools.product(operations(sample, path), values))
    for operation, mutation in dict.fromkeys(shuffled(choices, random.Random(f"{prefix}:{shown(path)}"))):
        name = f"{prefix}:{operation}:{shown(path)}:{mutation}"
        changes, rng = [(path, values[mutation])], random.Random(name)
        if rng.random() < VARIED:
            others = [other for other, _ in fields(sample.object) if len(other) > 1 and other[0] != "metadata"]
            changes += [(other, REMOVED) for other in shuffled(others, rng)[:1]]
        yield Case(name, sample, operation, changes)


def generate(seed: int, samples: list[Sample]) -> Iterator[Case]:
    """All cases: first the samples as they are, then rounds in which each field of each is changed once."""
    samples = [sample for sample in samples if not sample.is_installed]
    for sample in samples:
        for operation in WHOLE + (("status",) if "status" in sample.object else ()):
            yield Case(f"{seed}:{sample.name}:{operation}", sample, operation, [])
    streams = []
    for sample in samples:
        for path, value in fields(sample.object):
            if path[0] not in ("apiVersion", "kind") and path != ("metadata",):
                values = {name: mutation(value) for name, mutation in mutations_of(value).items()}
                streams.append(of_field(seed, sample, path, values))
        # Enough to find the fields that exclude each other, and not more than a quarter of a round.
        grafts = shuffled(list(sample.grafts.items()), random.Random(f"{seed}:{sample.name}"))
        for path, value in grafts[: 1 + sum(1 for _ in fields(sample.object)) // 4]:
            streams.append(of_field(seed, sample, path, {"added": value}))
    for cases in itertools.zip_longest(*shuffled(streams, random.Random(seed))):
        yield from filter(None, cases)
