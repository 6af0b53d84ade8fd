"""The ways in which one field of an object is changed."""

import copy
import re
from collections.abc import Callable, Iterator
from typing import Any

FieldPath = tuple[str | int, ...]
Mutation = Callable[[Any], Any]

REMOVED = object()


def next_text(text: str) -> str:
    """Another value that is likely as valid: the last digit or letter is replaced."""
    if re.search(r"\d", text):
        return re.sub(r"\d(?=\D*$)", lambda digit: str(int(digit[0]) % 8 + 1), text)
    return text[:-1] + ("y" if text.endswith("x") else "x")


def renamed(fields: dict[str, Any], key: str) -> dict[str, Any]:
    """A map whose first key is replaced."""
    return {(name if index else key): value for index, (name, value) in enumerate(fields.items())}


OF_TEXT: dict[str, Mutation] = {
    "empty": lambda _: "",
    "other": next_text,
    "case": lambda text: text.upper() if text.islower() else text.lower(),
    "symbols": lambda _: "Not valid!",
    "space": lambda text: f"{text} ",
    "dotted": lambda text: f"{text}.x",
    "dash": lambda text: f"-{text}",
    "slash": lambda text: f"/{text}",
    "backstep": lambda text: f"../{text}",
    "long": lambda text: text.ljust(64, "a"),
    "longer": lambda text: text.ljust(300, "a"),
    "zero": lambda _: "0",
    "percent": lambda _: "150%",
    "number": lambda _: 7,
}
OF_NUMBER: dict[str, Mutation] = {
    "zero": lambda _: 0,
    "negative": lambda _: -1,
    "next": lambda number: number + 1,
    "large": lambda _: 70_000,
    "max": lambda _: 2**31 - 1,
    "overflow": lambda _: 2**31,
    "quoted": str,
}
OF_BOOLEAN: dict[str, Mutation] = {"flipped": lambda value: not value, "quoted": lambda value: str(value).lower()}
OF_LIST: dict[str, Mutation] = {
    "empty": lambda _: [],
    "duplicate": lambda items: items + items[:1],
    "reversed": lambda items: items[::-1],
    "many": lambda items: items + items[:1] * 8,
}
OF_MAP: dict[str, Mutation] = {
    "empty": lambda _: {},
    "bad-key": lambda fields: renamed(fields, "not/a valid/key"),
    "other-key": lambda fields: renamed(fields, "other"),
    "null": lambda _: None,
}
BY_TYPE: dict[type, dict[str, Mutation]] = {
    str: OF_TEXT,
    int: OF_NUMBER,
    float: OF_NUMBER,
    bool: OF_BOOLEAN,
    list: OF_LIST,
    dict: OF_MAP,
}


def mutations_of(value: Any) -> dict[str, Mutation]:
    """The mutations that fit a value, by name."""
    return {"removed": lambda _: REMOVED} | BY_TYPE.get(type(value), {})


def fields(value: Any, path: FieldPath = ()) -> Iterator[tuple[FieldPath, Any]]:
    """Every field and list item below a value."""
    children = value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ()
    for step, child in children:
        yield (*path, step), child
        yield from fields(child, (*path, step))


def shown(path: FieldPath) -> str:
    """A path as Kubernetes writes it."""
    return "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in path).removeprefix(".")


def mutated(value: Any, path: FieldPath, mutation: Mutation) -> Any:
    """A copy with one field changed; an unchanged copy if the field's parent is missing."""
    result = parent = copy.deepcopy(value)
    try:
        for step in path[:-1]:
            parent = parent[step]
        new = mutation(parent.get(path[-1]) if isinstance(parent, dict) else parent[path[-1]])
        if new is REMOVED:
            del parent[path[-1]]
        else:
            parent[path[-1]] = new
    except (LookupError, TypeError):
        pass
    return result
