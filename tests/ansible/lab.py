"""A control node with the collection, and the hosts of its inventory."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

from hosts import Host, Lab, run

ROOT = Path(__file__).resolve().parents[2]
BUILD = Path(os.environ.get("SKIFF_BUILD_DIR") or Path.home() / ".cache/skiff")
VENV = BUILD / "ansible/bin"
USER = "deploy"
PLAYBOOK_SECONDS = 900
# Thresholds that the state of the machine's own memory does not reach.
KUBELET = 'kubelet-arg: ["eviction-hard=memory.available<1Mi,nodefs.available<1Mi,imagefs.available<1Mi"]\n'


@dataclass
class Played:
    """The output of a playbook."""

    status: int
    text: str

    def count(self, what: str) -> dict[str, int]:
        """A column of the recap, by host."""
        return {host: int(n) for host, n in re.findall(rf"^(\S+) +: .*\b{what}=(\d+)", self.text, re.MULTILINE)}

    def excerpt(self) -> str:
        lines = self.text.splitlines()
        told = [n for n, line in enumerate(lines) if re.match(r"fatal:|failed:|\[ERROR\]", line)]
        return "\n".join(line[:2000] for line in lines[min(told, default=max(len(lines) - 60, 0)) :][:120])

    def ok(self) -> Played:
        assert self.status == 0, self.excerpt()
        return self

    def unchanged(self, hosts: list[Host]) -> None:
        changes = [task[:1500] for task in self.ok().text.split("\nTASK ") if "\nchanged: " in task]
        assert self.count("changed") == {host.name: 0 for host in hosts}, "\n".join(changes)

    def refused(self, message: str) -> None:
        failures = self.text[self.text.find("\nfatal: ") :]
        assert self.status == 2 and message in failures, f"expected {message!r}:\n{self.excerpt()}"


class Control:
    """Runs ansible-playbook with a home of its own, over SSH, as a user with sudo."""

    def __init__(self, lab: Lab, skiff: Path) -> None:
        self.lab, self.skiff = lab, skiff
        self.home = lab.dir / "control"
        self.home.mkdir()
        self.transcript = ""
        self.variables: dict[str, object] = {}
        self.groups: dict[str, list[Host]] = {}
        self.environment = {
            "PATH": f"{VENV}:{os.environ['PATH']}",
            "HOME": str(self.home),
            "LANG": "C.UTF-8",
            "ANSIBLE_PYTHON_INTERPRETER": "/usr/bin/python3",
            # The default without -C: compressing the archives again takes most of the time.
            "ANSIBLE_SSH_ARGS": "-o ControlMaster=auto -o ControlPersist=60s",
        }
        if log := os.environ.get("ANSIBLE_LOG_PATH"):
            self.environment["ANSIBLE_LOG_PATH"] = log
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self.home / "key")

    def tool(self, *command: str | Path) -> Played:
        done = subprocess.run(
            command,
            env=self.environment,
            cwd=self.home,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=PLAYBOOK_SECONDS,
            check=False,
        )
        return Played(done.returncode, done.stdout)

    def install_collection(self) -> None:
        """From a git URL, and elsewhere from a built archive, which must give the same files."""
        source = self.home / "skiff.git"
        shutil.copytree(ROOT / "deploy/ansible", source / "deploy/ansible")
        for command in ("init", "add .", "-c user.name=test -c user.email=test@example.com commit -m all"):
            self.tool("git", "-C", source, *command.split()).ok()
        galaxy = ["ansible-galaxy", "collection"]
        self.tool(*galaxy, "install", f"git+file://{source}#/deploy/ansible").ok()
        self.tool(*galaxy, "build", source / "deploy/ansible").ok()
        (archive,) = self.home.glob("skiff-orchestration-*.tar.gz")
        self.tool(*galaxy, "install", "--force", "-p", "built", archive).ok()
        name = "ansible_collections/skiff/orchestration"
        self.tool("diff", "-r", "-x", "*.json", f".ansible/collections/{name}", f"built/{name}").ok()

    def boot(self, *names: str) -> list[Host]:
        hosts = self.lab.boot(*names)
        for host in hosts:
            host.add_libraries_of(self.skiff)
            host.write(f"/etc/sudoers.d/{USER}", f"{USER} ALL=(ALL) NOPASSWD: ALL\n")
            script = f"useradd -m -s /bin/bash -p '*' {USER}; mkdir ~{USER}/.ssh; cat > ~{USER}/.ssh/authorized_keys"
            host.sh(script, stdin=(self.home / "key.pub").read_text())
            with (self.home / "known_hosts").open("a") as known:
                known.write(f"{host.address} {host.path('/etc/ssh/ssh_host_ed25519_key.pub').read_text()}")
        return hosts

    def play(self, playbook: str, *arguments: str, **variables: object) -> Played:
        """Runs a playbook with all that Ansible can print; `variables` are in the inventory for this run alone."""
        connection = {
            "ansible_user": USER,
            "ansible_ssh_private_key_file": str(self.home / "key"),
            "ansible_ssh_common_args": f"-F /dev/null -o UserKnownHostsFile={self.home}/known_hosts",
        }
        children = {
            group: {"hosts": {host.name: {"ansible_host": host.address} for host in hosts}}
            for group, hosts in self.groups.items()
        }
        inventory = {"k3s_cluster": {"children": children, "vars": connection | self.variables | variables}}
        (self.home / "inventory.json").write_text(json.dumps(inventory))
        began = time.monotonic()
        name = f"skiff.orchestration.{playbook}"
        played = self.tool("ansible-playbook", "-i", "inventory.json", "-vvv", "--diff", name, *arguments)
        print(f"{time.monotonic() - began:4.0f} s", playbook, *arguments, *variables, file=sys.stderr, flush=True)
        self.transcript += played.text
        return played

    def assert_not_printed(self, *secrets: str) -> None:
        for secret in secrets:
            assert len(secret) >= 12, secret
            at = self.transcript.find(secret)
            assert at < 0, f"a secret was printed:\n{self.transcript[max(at - 1500, 0) : at + 200]}"
