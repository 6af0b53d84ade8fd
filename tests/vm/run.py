"""Installs Skiff from an archive on emulated machines, and tests what namespaces cannot. `make vm-test` runs it."""

import argparse
import itertools
import os
import random
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

# An emulator is about 25 times slower, and polling takes its time from Skiff.
os.environ.setdefault("SKIFF_TEST_TIMEOUT", "900")
os.environ.setdefault("SKIFF_TEST_POLL", "2")
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "systemd"))
import kernel
import network
import power
import service
from guest import MACHINES, root_filesystem
from hosts import SYSTEM_PATH, Lab, run
from workloads import BUILD, ROOT, Bench

DEBIAN, OPENRC, ARM64 = ("systemd", "amd64"), ("openrc", "amd64"), ("openrc", "arm64")
# In the order in which they run, with their guests. Steps with the same first guest share it.
STEPS = {
    "install": (service.install, [DEBIAN]),
    "sysctls": (kernel.sysctls, [DEBIAN]),
    "limits": (kernel.limits, [DEBIAN]),
    "apparmor": (kernel.apparmor, [DEBIAN]),
    "swap": (kernel.swap, [DEBIAN]),
    "nfs": (kernel.nfs, [DEBIAN]),
    "ufw": (network.ufw, [DEBIAN]),
    "firewalld": (network.firewalld, [DEBIAN]),
    "wireguard": (network.wireguard, [DEBIAN, OPENRC]),
    "reboot": (power.reboot, [DEBIAN]),
    "graceful-shutdown": (power.graceful_shutdown, [DEBIAN]),
    "power-cuts": (power.power_cuts, [DEBIAN]),
    "uninstall": (service.uninstall, [DEBIAN]),
    "openrc": (service.openrc, [OPENRC]),
    "arm64": (service.arm64, [ARM64]),
}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("steps", nargs="*", metavar="STEP", help=f"by default all: {' '.join(STEPS)}")
    for arch in MACHINES:
        parser.add_argument(f"--{arch}", type=Path, metavar="FILE", help="a binary or an archive; by default it builds one")
    parser.add_argument("--cuts", type=int, default=10, help="how many power cuts (10)")
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="picks the moments of the cuts")
    parser.add_argument("--prepared", type=Path, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if unknown := [step for step in arguments.steps if step not in STEPS]:
        parser.error(f"unknown step {unknown[0]}; the steps are {' '.join(STEPS)}")
    if missing := [file for file in (arguments.amd64, arguments.arm64) if file and not file.is_file()]:
        parser.error(f"{missing[0]} not found")
    if arguments.cuts < 1:
        parser.error("--cuts must be at least 1")
    if os.geteuid() != 0 or os.uname().machine != "x86_64":
        parser.error("this needs root on an amd64 machine")
    arguments.steps = [step for step in STEPS if step in (arguments.steps or STEPS)]
    return arguments


def build(arch: str) -> Path:
    if arch == "arm64":
        subprocess.check_call([ROOT / "scripts/quick-arm64.sh"])
        return BUILD / "arm64/quick/skiff"
    subprocess.check_call(["make", "-C", ROOT, "quick"])
    return Path(os.environ.get("CARGO_TARGET_DIR", BUILD / "target"), "quick/skiff")


def pack(given: Path, arch: str, out: Path) -> None:
    """Puts the archive into a directory, with its `install.sh` and `bin/skiff`."""
    (out / "bin").mkdir(parents=True)
    with given.open("rb") as file:
        is_binary = file.read(4) == b"\x7fELF"
    try:
        if is_binary:
            run("aarch64-linux-gnu-strip" if arch == "arm64" else "strip", "-o", out / "bin/skiff", given)
        else:
            run("tar", "-xzf", given, "-C", out, "--strip-components=1", f"skiff-{arch}/install.sh", f"skiff-{arch}/bin")
    except AssertionError as error:
        sys.exit(f"error: {given} is neither a binary nor an archive for {arch}: {error}")
    if is_binary:
        run(ROOT / "scripts/release.sh", "--binary", out / "bin/skiff", "--arch", arch, "--out", out, "--fast", "archive")
    else:
        (out / f"skiff-{arch}.tar.gz").symlink_to(given.resolve())


def prepare_and_run(arguments: argparse.Namespace) -> int:
    """Does what needs the network, and then runs this program again without one."""
    guests = sorted({guest for step in arguments.steps for guest in STEPS[step][1]})
    (BUILD / "vm").mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="run-", dir=BUILD / "vm") as work:
        for arch in sorted({arch for _, arch in guests}):
            subprocess.check_call([ROOT / "scripts/deps.sh", "vm", arch])
            pack(getattr(arguments, arch) or build(arch), arch, Path(work, arch))
        for guest in guests:
            root_filesystem(*guest)
        return subprocess.call(["unshare", "--net", "--mount", sys.executable, "-B", *sys.argv, "--prepared", work])


def main() -> None:
    arguments = parse_arguments()
    os.environ["PATH"] += ":" + SYSTEM_PATH
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    if not arguments.prepared:
        sys.exit(prepare_and_run(arguments))
    bench = Bench(arguments.prepared, arguments.seed, arguments.cuts)
    with Lab():
        for (init, arch), steps in itertools.groupby(arguments.steps, lambda step: STEPS[step][1][0]):
            print(f"installing on {arch} with {init} (--seed {bench.seed})", flush=True)
            started = time.monotonic()
            with bench.cluster(init, arch) as cluster:
                for step in steps:
                    STEPS[step][0](cluster)
                    print(f"{step}: passed after {time.monotonic() - started:.0f} s", flush=True)
                    started = time.monotonic()


if __name__ == "__main__":
    main()
