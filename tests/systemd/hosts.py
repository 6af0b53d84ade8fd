#!/usr/bin/env python3
"""Hosts that boot Debian with systemd and sshd in namespaces, and reach only each other and the test.

    tests/systemd/hosts.py COMMAND...

boots one host, runs COMMAND on this machine, removes the host, and exits as COMMAND did. COMMAND finds
the host's systemd in $HOST_PID: `nsenter -t $HOST_PID -n -m -u -i -p PROGRAM` runs a program there, and its files are
below /proc/$HOST_PID/root. It gets the shared libraries of the programs in $HOST_LIBRARIES_OF.

Python programs call `isolate()` and use `Lab`. All of it needs root.
"""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
import uuid
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Self, TypeVar

HERE = Path(__file__).resolve().parent
GATEWAY = "10.78.0.254"
SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
TIMEOUT_SECONDS = int(os.environ.get("SKIFF_TEST_TIMEOUT", "240"))
POLL_SECONDS = float(os.environ.get("SKIFF_TEST_POLL", "0.25"))
CGROUPS = Path("/sys/fs/cgroup")
# What would act on the machine's kernel, or change a host while a test compares it.
MASKED = (
    "systemd-sysctl.service",
    "systemd-binfmt.service",
    "systemd-modules-load.service",
    "systemd-pstore.service",
    "proc-sys-fs-binfmt_misc.automount",
    "sys-kernel-config.mount",
    "sys-kernel-debug.mount",
    "sys-kernel-tracing.mount",
    "sys-fs-fuse-connections.mount",
    "dev-hugepages.mount",
    "timers.target",
    "getty.target",
    # With cgroup v1, systemd in a container does not learn that it has exited; logins and reboots wait minutes for it.
    "user@.service",
)

T = TypeVar("T")


def run(*command: str | Path, stdin: str = "") -> str:
    """What a command prints; it must succeed."""
    done = subprocess.run(command, input=stdin, text=True, capture_output=True, check=False)
    if done.returncode != 0:
        raise AssertionError(f"{command} exited with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


def eventually(what: str, probe: Callable[[], T | None]) -> T:
    """The first true result of a probe, which may fail until then."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        try:
            if result := probe():
                return result
            last = repr(result)
        except (AssertionError, OSError) as error:
            last = str(error)
        if time.monotonic() > deadline:
            raise AssertionError(f"timed out waiting until {what}: {last}")
        time.sleep(POLL_SECONDS)


def isolate() -> None:
    """Starts this program again in a network and a mount namespace of its own, unless it is there."""
    if os.environ.pop("SKIFF_LAB_PID", None) == str(os.getpid()):
        signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
        return
    if os.geteuid() != 0:
        sys.exit("hosts that boot systemd need root")
    os.environ["PATH"] += ":" + SYSTEM_PATH
    # The last step that needs a network.
    os.environ["SKIFF_LAB_ROOT"] = run("sh", HERE / "root.sh").strip()
    os.environ["SKIFF_LAB_PID"] = str(os.getpid())
    os.execvp("unshare", ["unshare", "--net", "--mount", sys.executable, "-B", *sys.argv])


def own_cgroups() -> list[Path]:
    """The cgroup of this process in each hierarchy that a host mounts."""
    lines = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    if (CGROUPS / "cgroup.controllers").exists():
        # Only the root may have both processes and children with controllers.
        return [CGROUPS]
    found = [(CGROUPS / name.removeprefix("name="), path[1:]) for _, name, path in lines if name]
    return [top / path if (top / path).is_dir() else top for top, path in found]


def remove_cgroup(cgroup: Path) -> bool:
    for folder, _, _ in os.walk(cgroup, topdown=False):
        os.rmdir(folder)
    return True


class Host:
    """A host, whose disk is in memory. It boots again after `reboot`."""

    def __init__(self, lab: Lab, name: str, address: str) -> None:
        self.name, self.address = name, address
        self.pid = 0
        self.boots = 0
        self.root = lab.dir / name / "root"
        self._stopping = False
        self._unshare: subprocess.Popen[str] | None = None
        self._lock = threading.Lock()
        self._make_disk(lab.dir / name)
        self._cgroups = [parent / f"{lab.dir.name}-{name}" for parent in own_cgroups()]
        self._keeper = threading.Thread(target=self._keep)
        self._keeper.start()

    def _make_disk(self, folder: Path) -> None:
        for part in ("root", "upper", "work"):
            (folder / part).mkdir(parents=True)
        base = os.environ["SKIFF_LAB_ROOT"]
        layers = f"lowerdir={base},upperdir={folder}/upper,workdir={folder}/work"
        run("mount", "-t", "overlay", "-o", layers, "overlay", self.root)
        # containerd cannot keep its snapshots on an overlay.
        run("cp", "-a", f"{base}/var/lib", folder / "lib")
        run("mount", "--bind", folder / "lib", self.root / "var/lib")
        self.write("/etc/hostname", f"{self.name}\n")
        self.write("/etc/hosts", f"127.0.0.1 localhost\n{self.address} {self.name}\n")
        self.write("/etc/resolv.conf", f"nameserver {GATEWAY}\n")
        self.write("/etc/machine-id", f"{uuid.uuid4().hex}\n")
        for unit in MASKED:
            (self.root / "etc/systemd/system" / unit).symlink_to("/dev/null")

    def _keep(self) -> None:
        """Boots the host whenever it has ended, until it is stopped."""
        join = 'for cgroup in $CGROUPS; do echo $$ > "$cgroup/cgroup.procs"; done; exec "$@"'
        while True:
            for cgroup in self._cgroups:
                cgroup.mkdir()
                for file in ("cpuset.cpus", "cpuset.mems"):
                    if (cgroup.parent / file).exists():
                        (cgroup / file).write_text((cgroup.parent / file).read_text())
            with self._lock:
                self.boots += 1
                # The host ends with this thread, even if the test is killed.
                command = ["sh", "-ec", join, "join", "setpriv", "--pdeathsig=KILL", "unshare", "--net"]
                command += ["--mount", "--uts", "--ipc", "--cgroup", "--pid", "--fork", "--kill-child"]
                command += ["sh", str(HERE / "boot.sh"), str(self.root), self.name, self.address, GATEWAY]
                command += [f"/proc/{os.getpid()}/ns/net", f"h{self.address.split('.')[3]}b{self.boots}"]
                environment = {"PATH": SYSTEM_PATH, "CGROUPS": " ".join(map(str, self._cgroups))}
                unshare = self._unshare = subprocess.Popen(
                    command, env=environment, stdout=subprocess.PIPE, text=True, start_new_session=True
                )
                if self._stopping:
                    unshare.kill()
            with unshare:
                assert unshare.stdout
                self.pid = int(unshare.stdout.readline() or 0)
            booted, self.pid = self.pid != 0, 0
            for cgroup in self._cgroups:
                eventually(f"{cgroup} is empty", lambda cgroup=cgroup: remove_cgroup(cgroup))  # type: ignore[misc]
            if self._stopping or not booted:
                return

    def wait_until_booted(self) -> None:
        def booted() -> bool:
            if not self._keeper.is_alive():
                raise RuntimeError(f"{self.name} did not boot")
            return self.sh("systemctl is-active multi-user.target") == "active"

        eventually(f"{self.name} has booted", booted)

    def stop(self) -> None:
        with self._lock:
            self._stopping = True
            if self._unshare:
                self._unshare.kill()
        self._keeper.join()

    def sh(self, script: str, stdin: str = "") -> str:
        """What a script prints as root on the host; it must succeed."""
        pid = self.pid
        assert pid, f"{self.name} is down"
        # Not in its cgroup namespace, whose root this process is not below.
        enter = ["nsenter", "-t", str(pid), "-n", "-m", "-u", "-i", "-p"]
        return run(*enter, "env", "-i", f"PATH={SYSTEM_PATH}", "HOME=/root", "sh", "-ec", script, stdin=stdin).strip()

    def path(self, inside: str) -> Path:
        """Where the test finds a file of the host's disk."""
        return self.root / inside.lstrip("/")

    def write(self, inside: str, text: str) -> None:
        self.path(inside).parent.mkdir(parents=True, exist_ok=True)
        self.path(inside).write_text(text)

    def add_libraries_of(self, program: Path) -> None:
        """Copies the libraries that a program of this machine loads and the host lacks, such as RocksDB."""
        listed = subprocess.run(["ldd", program], text=True, capture_output=True, check=False).stdout
        for library in re.findall(r"=> (/\S+)", listed):
            copy = self.path(os.path.normpath(library))
            if not copy.exists():
                copy.parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(library, copy)
                # Other users run the program too, and the build directory may be in root's home.
                for directory in copy.relative_to(self.root).parents:
                    path = self.root / directory
                    path.chmod(path.stat().st_mode | 0o111)


class Lab:
    """A bridge with hosts; the test is at `GATEWAY`, and nothing is beyond it. Needs `isolate()`."""

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            self.dir = Path(tempfile.mkdtemp(prefix="skiff-lab-"))
            stack.callback(self.dir.rmdir)
            run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", self.dir)
            stack.callback(run, "umount", "--lazy", self.dir)
            run("ip", "link", "set", "lo", "up")
            run("ip", "link", "add", "lab", "up", "type", "bridge")
            stack.callback(run, "ip", "link", "delete", "lab")
            run("ip", "address", "add", f"{GATEWAY}/24", "dev", "lab")
            self.hosts: list[Host] = []
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def defer(self, cleanup: Callable[[], object]) -> None:
        """Runs something before the lab is removed."""
        self._stack.callback(cleanup)

    def boot(self, *names: str) -> list[Host]:
        """New hosts, once they have booted."""
        first = len(self.hosts)
        for name in names:
            self.hosts.append(Host(self, name, f"10.78.0.{len(self.hosts) + 1}"))
            self._stack.callback(self.hosts[-1].stop)
        for host in self.hosts[first:]:
            host.wait_until_booted()
        return self.hosts[first:]


def main() -> int:
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    isolate()
    with Lab() as lab, suppress(KeyboardInterrupt):
        (host,) = lab.boot("host")
        for program in os.environ.get("HOST_LIBRARIES_OF", "").split():
            host.add_libraries_of(Path(program))
        return subprocess.call(sys.argv[1:], env={**os.environ, "HOST_PID": str(host.pid)})
    return 130


if __name__ == "__main__":
    sys.exit(main())
