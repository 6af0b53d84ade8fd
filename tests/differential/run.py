#!/usr/bin/env python3
"""Compares Skiff's answers with a real kube-apiserver's, or with a recording of them.

Both servers must be new and run no controllers. See docs/internals/testing.md.
"""

import argparse
import collections
import itertools
import json
import re
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import yaml
from answers import mismatches, recorded, summary
from cases import Case, Sample, generate, load
from client import Client, Object
from player import Player, SetupError

HERE = Path(__file__).parent


def answers_of(kubeconfig: Path, samples: list[Sample], cases: list[Case]) -> dict[str, Object]:
    """Plays the cases on one server."""
    player, answers = Player(Client(kubeconfig)), {}
    for sample in samples:
        if sample.is_installed:
            player.install(sample)
        elif own := [case for case in cases if case.sample is sample]:
            responses = player.play(sample, own)
            answers |= {case.id: summary(case, responses[case.id]) for case in own}
    return answers


def select(samples: list[Sample], ids: list[str]) -> list[Case]:
    """The cases with these IDs."""
    wanted = set(ids)
    seeds = sorted({int(name.partition(":")[0]) for name in ids})
    cases = [case for seed in seeds for case in generate(seed, samples) if case.id in wanted]
    if missing := wanted - {case.id for case in cases}:
        raise SetupError(f"{len(missing)} cases are no longer generated, such as {min(missing)}: record again")
    return cases


def known_reason(known: dict[str, list[Object]], case: Case, found: list[str]) -> tuple[str, str] | None:
    """The section and the reason of a difference, if it is a known one."""
    text = "\n".join([f"{case.sample.object['kind']} {case.id}", *found])
    entries = ((section, entry) for section, listed in known.items() for entry in listed)
    return next(((section, one["reason"]) for section, one in entries if re.search(one["matches"], text, re.DOTALL)), None)


def report(cases: list[Case], want: dict[str, Object], got: dict[str, Object], *, messages: bool) -> list[Case]:
    """Prints the differences and the counts; returns the cases that agree."""
    known = yaml.safe_load((HERE / "known-differences.yaml").read_text())
    reasons: collections.Counter[tuple[str, str]] = collections.Counter()
    agreeing, unexplained = [], 0
    for case in sorted(cases, key=lambda case: case.id):
        found = mismatches(want[case.id], got[case.id], messages=messages)
        if not found:
            agreeing.append(case)
        elif reason := known_reason(known, case, found):
            reasons[reason] += 1
        else:
            unexplained += 1
            print(f"{case.sample.object['kind']} {case.id}", *found, sep="\n    ")
    for case in cases:
        if case.operation == "create" and not case.changes and "message" in want[case.id]:
            print(f"the reference rejects the sample of {case.id}: {want[case.id]['message'][:500]}")
    for (section, text), count in sorted(reasons.items()):
        print(f"{section}: {count} x {text}")
    newer = sum(count for (section, _), count in reasons.items() if section == "newer")
    print(
        f"{len(agreeing)} of {len(cases)} cases agree; {newer} differ as 1.36 does, {reasons.total() - newer} for other",
        f"known reasons, {unexplained} unexplained. The reference rejects {sum('object' not in one for one in want.values())}.",
    )
    if unexplained:
        sys.exit(1)
    return agreeing


def parse_arguments() -> argparse.Namespace:
    """Reads the command line."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--skiff", type=Path, required=True, metavar="KUBECONFIG")
    reference = parser.add_mutually_exclusive_group(required=True)
    reference.add_argument("--reference", type=Path, metavar="KUBECONFIG", help="a real kube-apiserver")
    reference.add_argument("--recording", type=Path, metavar="FILE", help="its recorded answers")
    parser.add_argument("--record", type=Path, metavar="FILE", help="write its answers but for the known differences")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--cases", type=int, default=10_000)
    parser.add_argument("--replay", action="append", metavar="ID", help="run only this case, and print its answers")
    parser.add_argument("--only", default="", metavar="PREFIX", help="of the names of the objects' files")
    parser.add_argument("--objects", type=Path, default=HERE / "objects", metavar="FOLDER")
    parser.add_argument("--messages", action="store_true", help="compare the wording of errors too")
    return parser.parse_args()


def main() -> None:
    """Exits with 1 if a difference is not among the known ones."""
    arguments = parse_arguments()
    samples = [sample for sample in load(arguments.objects) if sample.name.startswith(arguments.only)]
    if arguments.recording:
        want = dict(map(json.loads, arguments.recording.read_text().splitlines()))
        cases = select(samples, list(want))
        got = answers_of(arguments.skiff, samples, cases)
        got = {name: answer | recorded(answer) for name, answer in got.items()}
    else:
        generated = itertools.islice(generate(arguments.seed, samples), arguments.cases)
        cases = select(samples, arguments.replay) if arguments.replay else list(generated)
        with ThreadPoolExecutor() as pool:
            want, got = pool.map(lambda path: answers_of(path, samples, cases), [arguments.reference, arguments.skiff])
    for name in arguments.replay or []:
        print(name, f"want {json.dumps(want[name])}", f"got  {json.dumps(got[name])}", sep="\n")
    agreeing = report(cases, want, got, messages=arguments.messages)
    if arguments.record:
        lines = (json.dumps([case.id, recorded(want[case.id])], separators=(",", ":")) for case in agreeing)
        arguments.record.write_text("".join(f"{line}\n" for line in lines))


if __name__ == "__main__":
    try:
        main()
    except SetupError as error:
        sys.exit(f"cannot run the cases: {error}")
