"""licenses.py TARGET: prints the licences of the crates in the binary for a Rust target, and of the C in them."""

import json
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
LICENSE_FILE = re.compile(r"(?i)^(licen[cs]e|copying|copyright|notice|unlicense)([-._].*)?$")


def cargo(*arguments: str) -> str:
    command = ["cargo", *arguments, "--locked", "--quiet"]
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


def main(target: str) -> None:
    tree = cargo("tree", "-p", "skiff", "--target", target, "--edges", "normal,no-proc-macro", "--prefix", "none")
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    packages = json.loads(cargo("metadata", "--format-version=1", "--filter-platform", target))["packages"]
    holders = defaultdict(list)
    print("The crates in the skiff binary. The source of each is at https://crates.io/crates/NAME/VERSION.\n")
    for package in sorted(packages, key=lambda package: package["name"]):
        name, version = package["name"], package["version"]
        if not package["source"] or (name, f"v{version}") not in linked:
            continue
        if not package["license"] and not package["license_file"]:
            sys.exit(f"error: the crate {name} names no licence")
        print(f"{name} {version}: {package['license'] or 'see below'}")
        folder = Path(package["manifest_path"]).parent
        for file in sorted(folder.rglob("*")):
            if LICENSE_FILE.match(file.name) and file.suffix != ".rs" and file.is_file():
                holders[file.read_text(errors="replace").strip()].append(f"{name}/{file.relative_to(folder)}")
    for text, files in holders.items():
        print("", "=" * 80, *files, "=" * 80, text, sep="\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
