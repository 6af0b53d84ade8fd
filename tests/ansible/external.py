"""Two servers on PostgreSQL and an agent from a mirror, with a token from a vault, and firewalld."""

from __future__ import annotations

import http.server
import json
import shutil
import signal
import subprocess
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

from checks import assert_state, start_pod, state, wait_until_served
from hosts import GATEWAY, Lab, eventually, run
from lab import KUBELET, SERVER_CONFIG, VERSION, Control

TOKEN = "secret-of-the-cluster"
PASSWORD = "secret-of-the-database"
SERVER_ARGS = f"--datastore-endpoint=postgres://postgres:{PASSWORD}@{GATEWAY}/postgres?sslmode=disable"


def serve_mirror(lab: Lab, folder: Path) -> str:
    class Handler(http.server.SimpleHTTPRequestHandler):
        def __init__(self, *arguments: Any) -> None:
            super().__init__(*arguments, directory=str(folder))

        def log_request(self, code: int | str = "", size: int | str = "") -> None:
            pass

    web = http.server.ThreadingHTTPServer((GATEWAY, 0), Handler)
    threading.Thread(target=web.serve_forever, daemon=True).start()
    lab.defer(web.server_close)
    lab.defer(web.shutdown)
    return f"http://{GATEWAY}:{web.server_port}/"


def serve_postgres(lab: Lab) -> None:
    programs, data = max(Path("/usr/lib/postgresql").glob("*/bin")), lab.dir / "postgres"
    data.mkdir()
    shutil.chown(data, "postgres")
    as_postgres = ["setpriv", "--reuid=postgres", "--pdeathsig=QUIT"]
    run("env", "-C", "/", *as_postgres, programs / "initdb", "--no-sync", data)
    (data / "pg_hba.conf").write_text("host all all samenet trust\n")
    settings = ["-h", GATEWAY, "-k", "", "--log_min_messages=fatal", "--log_min_error_statement=fatal"]
    database = subprocess.Popen([*as_postgres, programs / "postgres", "-D", data, *settings], cwd="/")
    lab.defer(database.wait)
    lab.defer(lambda: database.send_signal(signal.SIGQUIT))
    eventually("PostgreSQL serves", lambda: run(programs / "pg_isready", "-U", "postgres", "-h", GATEWAY))


class External:
    def __init__(self, control: Control, releases: Path) -> None:
        self.control, self.releases = control, releases
        serve_postgres(control.lab)
        self.mirror = control.lab.dir / "mirror"
        self.mirror.mkdir()
        (self.mirror / VERSION).symlink_to(releases / "first")
        self.hosts = control.boot("e1", "e2", "w1")
        e1, e2, w1 = self.hosts
        for host in (e2, w1):
            host.sh("systemctl enable --now firewalld")
        (control.home / "vault-password").write_text("password\n")
        control.environment["ANSIBLE_VAULT_PASSWORD_FILE"] = str(control.home / "vault-password")
        (control.home / "token").write_text(TOKEN)
        control.tool("ansible-vault", "encrypt", "token").ok()
        control.groups = {"masters": [e1, e2], "workers": [w1]}
        control.variables = {
            "server_group": "masters",
            "agent_group": "workers",
            "token": {"__ansible_vault": (control.home / "token").read_text()},
            "k3s_version": VERSION,
            "k3s_server_location": "/var/lib/elsewhere",
            "skiff_mirror": serve_mirror(control.lab, self.mirror),
            "use_external_database": True,
            "extra_server_args": SERVER_ARGS,
            "server_config_yaml": "\ufeff" + SERVER_CONFIG.replace("\n", "\r\n"),
            "agent_config_yaml": KUBELET,
            "kubeconfig": "~/elsewhere/config",
        }
        self.clean = [state(host) for host in self.hosts]

    def steps(self) -> list[Callable[[], None]]:
        return [self.mistakes, self.install, self.use, self.second_run, self.upgrade, self.reboot, self.reset]

    def mistakes(self) -> None:
        play = self.control.play
        play("upgrade").refused("Run the playbook site first")
        played = play("site", extra_server_args="", agent_config_yaml=f"token: [{TOKEN}")
        played.refused("use_external_database needs datastore-endpoint")
        played.refused("agent_config_yaml is not valid")
        played = play("site", server_config_yaml="https-listen-port: many", extra_agent_args="--config /etc/mine.yaml")
        played.refused("https-listen-port must be a port number")
        played.refused("--config is not supported")
        play("site", "--limit=e1").refused("would start a new cluster")
        assert_state(self.hosts, self.clean)
        play("site", extra_server_args=f"{SERVER_ARGS} --nonsense").refused("--nonsense")

    def install(self) -> None:
        e1, e2, w1 = self.hosts
        # Until its next boot, w1 passes for a Raspberry Pi.
        w1.sh("echo 'Model : Raspberry Pi 4' | cat /proc/cpuinfo - > /run/cpu; mount --bind /run/cpu /proc/cpuinfo")
        w1.write("/boot/firmware/cmdline.txt", "console=tty1 cgroup_memory=1 rootwait\n")
        fstab, swap = e1.path("/etc/fstab").read_text(), "/swapfile none swap noauto 0 0\n"
        e1.write("/etc/fstab", fstab + swap)
        self.control.play("site", skiff_disable_swap=True).ok()
        cmdline = "console=tty1 cgroup_memory=1 rootwait cgroup_enable=cpuset cgroup_enable=memory\n"
        assert (w1.path("/boot/firmware/cmdline.txt").read_text(), w1.boots) == (cmdline, 2)
        assert e1.path("/etc/fstab").read_text() == f"{fstab}# skiff: {swap}"
        e1.write("/etc/fstab", fstab)
        for host in self.hosts:
            assert host.sh("systemctl is-enabled swap.target || true") == "masked"
            host.sh("systemctl unmask swap.target dphys-swapfile.service")
        assert json.loads(e2.sh("skiff status --check servers,datastore -o json"))["datastore"]["kind"] == "postgres"
        assert w1.path("/etc/skiff/token").read_text() == f"{TOKEN}\n"

    def use(self) -> None:
        _, e2, w1 = self.hosts
        images = w1.path("/var/lib/elsewhere/agent/images")
        images.mkdir(exist_ok=True)
        shutil.copy(self.releases / "first/busybox.tar", images)
        start_pod(e2, w1, "web")

    def second_run(self) -> None:
        play, kubeconfig = self.control.play, self.control.home / "elsewhere/config"
        play("site").unchanged(self.hosts)
        kubeconfig.unlink()
        play("site", "--tags=kubeconfig").ok()
        assert f"https://{self.hosts[0].address}:6443" in kubeconfig.read_text()
        play("site", "--check", server_group="workers", agent_group="masters").refused("has the other role")

    def upgrade(self) -> None:
        (self.mirror / VERSION).unlink()
        (self.mirror / VERSION).symlink_to(self.releases / "newer")
        self.control.play("upgrade").ok()
        for host in self.hosts:
            run("cmp", host.path("/usr/local/bin/skiff"), self.releases / "newer/binary")
        (snapshot,) = self.hosts[0].path("/var/lib/elsewhere/server/db/snapshots").glob("pre-upgrade-*")
        self.hosts[0].sh(f"skiff etcd-snapshot verify {snapshot.name}")

    def reboot(self) -> None:
        self.control.play("reboot").ok()
        assert [host.boots for host in self.hosts] == [2, 2, 3]
        wait_until_served(self.hosts[1], "web")

    def reset(self) -> None:
        self.control.play("reset").ok()
        assert_state(self.hosts, self.clean)
        self.control.play("reset").unchanged(self.hosts)
        self.control.assert_not_printed(TOKEN, PASSWORD)
