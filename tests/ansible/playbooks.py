#!/usr/bin/env python3
"""The collection in deploy/ansible, run by ansible-core over sshd on hosts that boot systemd.

    playbooks.py SKIFF [SCENARIO...]

SKIFF is the binary to install. By default this runs `embedded`; with SKIFF_SOAK=1 also `external`.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1] / "systemd"))
from embedded import Embedded
from external import External
from hosts import Lab, isolate, run
from kube import busybox_image
from lab import ROOT, Control

SCENARIOS: dict[str, type[Embedded | External]] = {"embedded": Embedded, "external": External}


def pack(skiff: Path, folder: Path, suffix: bytes) -> None:
    """Makes a release, of a binary that differs by a suffix, and adds an image."""
    folder.mkdir()
    binary = folder / "binary"
    run("strip", "-o", binary, skiff)
    with binary.open("ab") as file:
        file.write(suffix)
    run(ROOT / "scripts/release.sh", "--binary", binary, "--out", folder, "--fast", "archive")
    (folder / "busybox.tar").write_bytes(busybox_image())


def pack_and_run(skiff: Path) -> int:
    """Does what may need the network, which the lab lacks, and runs this program again with the releases."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    run(ROOT / "scripts/ansible.sh")
    with tempfile.TemporaryDirectory(prefix="skiff-releases-") as folder:
        for name in ("first", "newer"):
            pack(skiff, Path(folder, name), name.encode())
        # It gets one signal, however this process ends, and the time to remove its hosts.
        command = ["setpriv", "--pdeathsig=TERM", sys.executable, *sys.argv]
        child = subprocess.Popen(command, env={**os.environ, "SKIFF_TEST_RELEASES": folder}, start_new_session=True)
        try:
            return child.wait()
        finally:
            child.terminate()
            child.wait()


def main() -> None:
    if len(sys.argv) < 2 or not set(sys.argv[2:]) <= set(SCENARIOS):
        sys.exit(__doc__)
    skiff = Path(sys.argv[1]).resolve()
    if "SKIFF_TEST_RELEASES" not in os.environ:
        sys.exit(pack_and_run(skiff))
    isolate()
    for name in sys.argv[2:] or (list(SCENARIOS) if os.environ.get("SKIFF_SOAK") == "1" else ["embedded"]):
        with Lab() as lab:
            control = Control(lab, skiff)
            control.install_collection()
            for step in SCENARIOS[name](control, Path(os.environ["SKIFF_TEST_RELEASES"])).steps():
                print(f"{name}: {step.__name__}", flush=True)
                step()
        print(f"{name}: passed", flush=True)


if __name__ == "__main__":
    main()
