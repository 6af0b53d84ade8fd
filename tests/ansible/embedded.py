"""Three servers and an agent from airgap_dir, with a generated token."""

from __future__ import annotations

import base64
import json
from collections.abc import Callable
from pathlib import Path

from checks import (
    assert_state,
    invocations,
    processes,
    start_pod,
    state,
    wait_until_served,
)
from hosts import eventually, run
from lab import BUILD, KUBELET, SERVER_CONFIG, USER, Control

SERVER_ARGS = "--agent-token=secret-in-a-flag --tls-san other.test"


class Embedded:
    def __init__(self, control: Control, releases: Path) -> None:
        self.control, self.releases = control, releases
        self.hosts = control.boot("s1", "s2", "s3", "a1")
        self.servers = self.hosts[:3]
        _, s2, _, a1 = self.hosts
        a1.sh("systemctl enable ufw; ufw --force enable; ufw allow 22/tcp")
        s2.sh("systemctl enable ufw; ufw --force enable; ufw allow 22/tcp; ufw allow 6443/tcp")
        (control.home / "release").symlink_to(releases / "first")
        (control.home / "extra.yaml").write_text("{apiVersion: v1, kind: Namespace, metadata: {name: extra}}\n")
        (control.home / ".kube").mkdir()
        other = {"contexts": [{"name": "other", "context": {"cluster": "other"}}], "current-context": "other"}
        (control.home / ".kube/config").write_text(json.dumps(other))
        control.groups = {"server": self.servers, "agent": [a1]}
        control.variables = {
            "k3s_version": "v1.31.12+k3s1",
            "api_endpoint": "{{ hostvars[groups['server'][0]]['ansible_host'] | default(groups['server'][0]) }}",
            "airgap_dir": "./release",
            "server_config_yaml": f"{SERVER_CONFIG}write-kubeconfig-mode: 0640\n",
            "agent_config_yaml": KUBELET,
            "extra_server_args": SERVER_ARGS,
            "extra_agent_args": "--node-label 'rack=r1'",
            "extra_service_envs": ["AWS_SECRET_ACCESS_KEY=secret-in-a-variable"],
            "extra_install_envs": {"INSTALL_K3S_SKIP_SELINUX_RPM": True, "K3S_UNUSED": "secret-for-the-script"},
            "registries_config_yaml": "configs: {registry.test: {auth: {username: me, password: secret-of-a-registry}}}",
            "extra_manifests": ["extra.yaml"],
        }
        self.secrets = ["secret-in-a-flag", "secret-in-a-variable", "secret-for-the-script", "secret-of-a-registry"]
        self.clean = [state(host) for host in self.hosts]

    def steps(self) -> list[Callable[[], None]]:
        return [
            self.new_hosts,
            self.install,
            self.use,
            self.second_run,
            self.bad_configuration,
            self.unreachable_server,
            self.upgrade,
            self.reboot,
            self.reset,
        ]

    def new_hosts(self) -> None:
        a1 = self.hosts[3]
        a1.write("/usr/local/bin/k3s", "")
        play = self.control.play("site")
        play.refused("K3s is installed here")
        play.refused("deletes its datastore and the local-path volumes")
        a1.path("/usr/local/bin/k3s").unlink()
        changes = self.control.play("site", "--check").ok().count("changed")
        assert all(changes[host.name] for host in self.hosts), changes
        assert_state(self.hosts, self.clean)

    def install(self) -> None:
        s1, _, s3 = self.servers
        s3.write("/etc/skiff/config.yaml", "# Written by hand.\n")
        played = self.control.play("site").ok()
        assert s3.path("/etc/skiff/config.yaml.orig").read_text() == "# Written by hand.\n"
        assert "WARNING: k3s_version has no effect" in played.text
        assert "INSTALL_K3S_SKIP_SELINUX_RPM has no effect" in played.text
        assert json.loads(s3.sh("skiff status --check servers,datastore -o json"))["datastore"]["voters"] == 3
        token = s1.path("/var/lib/skiff/server/token").read_text()
        admin = s1.path("/var/lib/skiff/server/cred/admin.kubeconfig").read_text()
        key = admin.split("client-key-data:")[1].split()[0].strip('"')
        self.secrets += [token.strip().split(":")[-1], key[60:120]]
        self.secrets += [base64.b64encode(text.encode()).decode()[-60:-4] for text in (token, admin)]

    def use(self) -> None:
        s1, s2, s3, a1 = self.hosts
        # Through both firewalls and the overlay.
        start_pod(s2, a1, "on-agent")
        start_pod(s2, s1, "on-server")
        assert s3.sh(f"su - {USER} -c 'bash -ic \"kubectl get nodes -l rack=r1 -o name\"'") == "node/a1"
        eventually("the manifest is applied", lambda: s1.sh("kubectl get namespace extra"))
        assert "secret-in-a-variable" in a1.sh("cat /proc/$(systemctl show --value -p MainPID skiff-agent)/environ")
        assert s1.sh("stat -L -c %a /etc/skiff/skiff.yaml") == "640"
        # s3 has neither name but by tls-san.
        for name in (s1.address, "other.test"):
            assert s3.sh(f"kubectl --tls-server-name={name} get --raw=/readyz") == "ok"
        kubectl = BUILD / "runtime/bin/kubectl"
        assert self.control.tool(kubectl, "--context=k3s-ansible", "get", "--raw=/readyz").ok().text == "ok"
        assert self.control.tool(kubectl, "config", "current-context").ok().text == "other\n"

    def second_run(self) -> None:
        started = invocations(self.hosts)
        self.control.play("site").unchanged(self.hosts)
        self.control.play("site", "--check").unchanged(self.hosts)
        changes = self.control.play("site", "--check", extra_agent_args="--debug").ok().count("changed")
        assert changes == {"s1": 0, "s2": 0, "s3": 0, "a1": 1}, changes
        assert invocations(self.hosts) == started

    def bad_configuration(self) -> None:
        started = invocations(self.hosts)
        # It passes install.sh, which does not read the file, and fails in the server.
        bad = f"{SERVER_CONFIG}flannel-backend: nonsense\n"
        self.control.play("site", server_config_yaml=bad).refused("flannel-backend")
        assert invocations(self.hosts)[1:] == started[1:]
        eventually("the other servers serve", lambda: self.hosts[1].sh("kubectl get --raw=/readyz"))
        # Nor is a second server stopped while that one is down.
        self.control.play("site", "--limit=s2", server_config_yaml=bad, skiff_timeout=1).refused("timed out waiting")
        self.control.play("site").ok()
        assert invocations(self.hosts)[1:] == started[1:]
        self.hosts[0].sh("systemctl is-active skiff")

    def unreachable_server(self) -> None:
        started = invocations(self.hosts)
        s1, _, s3 = self.servers
        changes = {"extra_server_args": f"{SERVER_ARGS} --debug", "extra_agent_args": "--debug"}
        self.control.play_losing(s3, "Prepare the hosts", "site", **changes)
        self.control.play_losing(s3, "Update the running servers, one at a time", "upgrade", "--limit=s3,a1", **changes)
        self.control.play_losing(s1, "Reboot the servers, one at a time", "reboot")
        assert invocations(self.hosts) == started

    def upgrade(self) -> None:
        s1, s2, _, a1 = self.hosts
        pods, token = processes([s1, a1]), s1.path("/var/lib/skiff/server/token").read_text()
        self.control.play("upgrade", airgap_dir=str(self.releases / "newer")).ok()
        checksum = run("sha256sum", self.releases / "newer/binary").split()[0]
        for host in self.hosts:
            service = "skiff" if host in self.servers else "skiff-agent"
            assert host.sh("cd /etc/systemd/system; echo skiff*.service") == f"{service}.service"
            assert host.sh(f"sha256sum < /proc/$(systemctl show --value -p MainPID {service})/exe").split()[0] == checksum
        # When each stopped and was ready again. The hosts share the machine's monotonic clock.
        times = "for edge in Exit Enter; do systemctl show --value -p Active${edge}TimestampMonotonic skiff*.service; done"
        moments = [int(moment) for host in self.hosts for moment in host.sh(times).split()]
        assert len(moments) == 8 and moments == sorted(moments), f"not restarted one after the other: {moments}"
        folders = [host.path("/var/lib/skiff/server/db/snapshots") for host in self.servers]
        (snapshot,) = [file for folder in folders for file in folder.glob("pre-upgrade-*")]
        assert snapshot.stat().st_mtime < s1.path("/usr/local/bin/skiff").stat().st_mtime
        s1.sh(f"skiff etcd-snapshot verify {snapshot.name}")
        assert {host.path("/var/lib/skiff/server/token").read_text() for host in self.servers} == {token}
        # Once a new pod runs, a kubelet has seen its old ones.
        start_pod(s2, a1, "later-on-agent")
        start_pod(s2, s1, "later-on-server")
        assert processes([s1, a1]) == pods

    def reboot(self) -> None:
        self.control.play("reboot").ok()
        assert [host.boots for host in self.hosts] == [2, 2, 2, 2]
        for pod in ("on-agent", "on-server"):
            wait_until_served(self.hosts[1], pod)

    def reset(self) -> None:
        self.control.play("reset").ok()
        assert_state(self.hosts, self.clean)
        self.control.assert_not_printed(*self.secrets)
