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

from hosts import TIMEOUT_SECONDS, Host, Lab, run

ROOT = Path(__file__).resolve().parents[2]
BUILD = Path(os.environ.get("SKIFF_BUILD_DIR") or Path.home() / ".cache/skiff")
VERSION = (ROOT / "VERSION").read_text().strip()
VENV = BUILD / "tools/ansible/venv/bin"
USER = "deploy"
PLAYBOOK_SECONDS = 900
# Thresholds that the state of the machine's own memory does not reach.
KUBELET = 'kubelet-arg: ["eviction-hard=memory.available<1Mi,nodefs.available<1Mi,imagefs.available<1Mi"]\n'
SERVER_CONFIG = f"disable: [traefik]\n{KUBELET}"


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
        return "\n".join(line[:600] for line in lines[min(told, default=max(len(lines) - 60, 0)) :][:80])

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
            # Also for sudo's prompt. The default of 10 s is too short where all hosts share a busy machine.
            "ANSIBLE_TIMEOUT": str(TIMEOUT_SECONDS),
            # The default without -C: compressing the archives again takes most of the time.
            "ANSIBLE_SSH_ARGS": "-o ControlMaster=auto -o ControlPersist=60s",
        }
        if log := os.environ.get("ANSIBLE_LOG_PATH"):
            self.environment["ANSIBLE_LOG_PATH"] = log
        # Tasks on the control node would use the home in /etc/passwd.
        (self.home / "host_vars").mkdir()
        (self.home / "host_vars/localhost.json").write_text(json.dumps({"ansible_remote_tmp": f"{self.home}/tmp"}))
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self.home / "key")

    def tool(self, *command: str | Path) -> Played:
        # Ansible's workers and ssh's masters leave their session. In a PID namespace they end with the command.
        contained = ["setpriv", "--pdeathsig=KILL", "unshare", "--pid", "--mount-proc", "--kill-child"]
        done = subprocess.run(
            [*contained, *command],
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

    def play_losing(self, host: Host, play: str, playbook: str, *arguments: str, **variables: object) -> None:
        """Runs a playbook in which a host is unreachable during a play, which must be the last one."""
        port = f"{{{{ 23 if inventory_hostname == '{host.name}' and ansible_play_name == '{play}' else 22 }}}}"
        played = self.play(playbook, *arguments, ansible_port=port, **variables)
        assert played.status != 0 and played.count("unreachable")[host.name] == 1, played.excerpt()
        after = played.text[played.text.index("UNREACHABLE!") :]
        assert re.findall(r"^(?:PLAY|TASK) \[.*", after, re.MULTILINE) == [], after[:3000]

    def assert_not_printed(self, *secrets: str) -> None:
        """Neither by Ansible, nor into the journal of a host."""
        text = self.transcript + "".join(host.sh("journalctl --all --output=cat") for host in self.lab.hosts)
        for secret in secrets:
            assert len(secret) >= 12, secret
            at = text.find(secret)
            assert at < 0, f"a secret was printed:\n{text[max(at - 1500, 0) : at + 200]}"
