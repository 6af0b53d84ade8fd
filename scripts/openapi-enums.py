#!/usr/bin/env python3
"""Prints control-plane/apiserver/src/http/openapi/enums.txt from the `+enum` types of the Go module k8s.io/api.

Usage: openapi-enums.py MODULE_DIRECTORY
"""

import re
import sys
from pathlib import Path

sources = {
    (package.parent.name, package.name): "".join(file.read_text() for file in sorted(package.glob("types*.go")))
    for package in sorted(Path(sys.argv[1]).glob("*/v[12]"))
}
# A constant may be a conversion of one of the core group.
core_constants = dict(re.findall(r'^\t(\w+)\s+\w+ = ("[^"]*")', sources["core", "v1"], re.MULTILINE))
for package, text in sources.items():
    sources[package] = re.sub(r"(?<=\()v1\.(\w+)", lambda found: core_constants.get(found[1], found[0]), text)
enums = {
    (package, name): sorted(set(re.findall(rf'^\s*(?:const )?\w+\s+(?:{name}\s*= |= {name}\()"([^"]*)"', text, re.MULTILINE)))
    for package, text in sources.items()
    for name in re.findall(r"^// \+(?:k8s:)?enum\n(?://.*\n)*type (\w+) string", text, re.MULTILINE)
}
for package, text in sources.items():
    structs = dict(re.findall(r"^type (\w+) struct \{\n(.*?)^\}", text, re.MULTILINE | re.DOTALL))
    for name, body in structs.items():
        body += "".join(structs.get(inner, "") for inner in re.findall(r'^\t(\w+)\s+`json:"(?:,inline)?"', body, re.MULTILINE))
        for core, kind, field in re.findall(r'^\t\w+\s+(?:\*|\[\])?((?:core)?v1\.)?(\w+)\s+`json:"(\w+)', body, re.MULTILINE):
            if values := enums.get((("core", "v1") if core else package, kind)):
                print(".".join([*package, name]), field, ",".join(values))
