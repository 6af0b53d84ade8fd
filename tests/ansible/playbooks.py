#!/usr/bin/env python3
"""The collection in deploy/ansible, run by ansible-core over sshd on hosts that boot systemd.

    playbooks.py SKIFF [SCENARIO...]

SKIFF is the binary to install. By default this runs `embedded`; with SKIFF_SOAK=1 also `external`.
"""

from __future__ import annotations

import base64
import functools
import http.server
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
from pathlib import Path

sys.dont_write_bytecode = True
sys.path += [str(Path(__file__).resolve().parents[1] / folder) for folder in ("systemd", "packaging")]
from hosts import GATEWAY, Host, Lab, eventually, isolate, run
from lab import BUILD, KUBELET, ROOT, USER, Control
from release import IMAGE, busybox_image

VERSION = (ROOT / "VERSION").read_text().strip()
SERVER_CONFIG = f"disable: [traefik]\n{KUBELET}"
# What logging in and the test's own kubectl change, and the firewalls' files: `state` asks their programs.
VOLATILE = r"^/(var/log/journal|var/lib/systemd|var/lib/sudo|var/tmp|etc/ufw|etc/firewalld|home/\w+/\.ansible|root/\.(ansible|kube))"


def pack(skiff: Path, folder: Path, suffix: bytes) -> None:
    """Makes a release, of a binary that differs by a suffix, and adds an image."""
    folder.mkdir()
    binary = folder / "binary"
    run("strip", "-o", binary, skiff)
    with binary.open("ab") as file:
        file.write(suffix)
    run(ROOT / "scripts/release.sh", "--binary", binary, "--out", folder, "--fast", "archive")
    (folder / "busybox.tar").write_bytes(busybox_image())


def state(host: Host) -> set[str]:
    """The files, settings, devices, mounts, firewall rules and runtime processes of a host."""
    script = f"""
        find /etc /usr/local /var /home /root /opt /srv ! -type s | grep -Ev '{VOLATILE}'
        sha256sum /home/{USER}/.bashrc /etc/fstab
        ip -brief link | cut -d ' ' -f 1
        ip route
        findmnt -rno TARGET | grep -v ^/run/user
        ufw show added
        if systemctl -q is-active firewalld; then firewall-cmd --list-all-zones; firewall-cmd --permanent --list-all-zones; fi
        nft list ruleset | grep -i skiff || true
        ps -eo comm= | grep -E 'skiff|containerd|pause|busybox' || true
    """
    return set(host.sh(script).splitlines())


def assert_state(hosts: list[Host], before: list[set[str]]) -> None:
    differences = {host.name: sorted(state(host) ^ was) for host, was in zip(hosts, before, strict=True)}
    assert not any(differences.values()), differences


def invocations(hosts: list[Host]) -> list[str]:
    return [host.sh("systemctl show --value -p InvocationID skiff skiff-agent") for host in hosts]


def start_pod(server: Host, node: Host, name: str) -> None:
    """Starts a web server, and waits until it answers the server."""
    eventually(f"{node.name} has the image", lambda: IMAGE in node.sh("skiff ctr images list --quiet"))
    eventually("pods are admitted", lambda: server.sh("kubectl get serviceaccount default"))
    spec = json.dumps({"spec": {"nodeName": node.name}})
    server.sh(f"kubectl run {name} --image={IMAGE} --overrides='{spec}' --command -- /busybox httpd -f -p 80 -h /www")
    wait_until_served(server, name)


def wait_until_served(server: Host, name: str) -> None:
    fetch = f"ip=$(kubectl get pod {name} -o jsonpath='{{.status.podIP}}'); curl -sSf -m 2 \"http://${{ip:?}}\""
    eventually(f"{name} answers {server.name}", lambda: server.sh(fetch) == "hello")


def processes(hosts: list[Host]) -> list[str]:
    return [host.sh("pgrep --oldest --exact busybox") for host in hosts]


def embedded(control: Control, releases: Path) -> None:
    """Three servers and an agent from airgap_dir, with a generated token."""
    hosts = control.boot("s1", "s2", "s3", "a1")
    s1, s2, s3, a1 = hosts
    servers = [s1, s2, s3]
    a1.sh("ufw --force enable; ufw allow 22/tcp")
    s2.sh("ufw --force enable; ufw allow 22/tcp; ufw allow 6443/tcp")
    (control.home / "release").symlink_to(releases / "first")
    (control.home / "extra.yaml").write_text("{apiVersion: v1, kind: Namespace, metadata: {name: extra}}\n")
    (control.home / ".kube").mkdir()
    other = {"contexts": [{"name": "other", "context": {"cluster": "other"}}], "current-context": "other"}
    (control.home / ".kube/config").write_text(json.dumps(other))
    control.groups = {"server": servers, "agent": [a1]}
    control.variables = {
        "k3s_version": "v1.31.12+k3s1",
        "api_endpoint": "{{ hostvars[groups['server'][0]]['ansible_host'] | default(groups['server'][0]) }}",
        "airgap_dir": "./release",
        "server_config_yaml": SERVER_CONFIG,
        "agent_config_yaml": KUBELET,
        "extra_server_args": "--agent-token=secret-in-a-flag",
        "extra_agent_args": "--node-label 'rack=r1'",
        "extra_service_envs": ["AWS_SECRET_ACCESS_KEY=secret-in-a-variable"],
        "extra_install_envs": {"INSTALL_K3S_SKIP_SELINUX_RPM": True, "K3S_UNUSED": "secret-for-the-script"},
        "registries_config_yaml": "configs: {registry.test: {auth: {username: me, password: secret-of-a-registry}}}",
        "extra_manifests": ["extra.yaml"],
    }
    clean = [state(host) for host in hosts]

    a1.write("/usr/local/bin/k3s", "")
    control.play("site").refused("K3s is installed here")
    a1.path("/usr/local/bin/k3s").unlink()
    assert all(control.play("site", "--check").ok().count("changed").values())
    assert_state(hosts, clean)

    first = control.play("site").ok()
    assert "WARNING: k3s_version has no effect" in first.text
    assert "INSTALL_K3S_SKIP_SELINUX_RPM has no effect" in first.text
    assert json.loads(s3.sh("skiff status --check servers,datastore -o json"))["datastore"]["voters"] == 3
    # Through both firewalls and the overlay.
    start_pod(s2, a1, "on-agent")
    start_pod(s2, s1, "on-server")
    assert s3.sh(f"su - {USER} -c 'bash -ic \"kubectl get nodes -l rack=r1 -o name\"'") == "node/a1"
    eventually("the manifest is applied", lambda: s1.sh("kubectl get namespace extra"))
    assert "secret-in-a-variable" in a1.sh("cat /proc/$(systemctl show --value -p MainPID skiff-agent)/environ")
    kubectl = [str(BUILD / "runtime/bin/kubectl"), "--context=k3s-ansible"]
    assert control.tool(*kubectl, "get", "--raw=/readyz").ok().text == "ok"
    assert control.tool(*kubectl[:1], "config", "current-context").ok().text == "other\n"
    token = s1.path("/var/lib/skiff/server/token").read_text()
    admin = s1.path("/var/lib/skiff/server/cred/admin.kubeconfig").read_text()

    started, pods = invocations(hosts), processes([s1, a1])
    control.play("site").unchanged(hosts)
    control.play("site", "--check").unchanged(hosts)
    assert invocations(hosts) == started

    # It passes install.sh, which does not read the file, and fails in the server.
    control.play("site", server_config_yaml=f"{SERVER_CONFIG}https-listen-port: nonsense\n").refused("https-listen-port")
    assert invocations(hosts)[1:] == started[1:]
    eventually("the other servers serve", lambda: s2.sh("kubectl get --raw=/readyz"))
    # Nor is a second server stopped while that one is down.
    control.play("site", "--limit=s2", extra_server_args="--debug", skiff_timeout=1).refused("timed out waiting")
    assert invocations(hosts)[1:] == started[1:]

    # The upgrade mends the first server, and goes on with the others.
    control.play("upgrade", airgap_dir=str(releases / "newer")).ok()
    checksum = run("sha256sum", releases / "newer/binary").split()[0]
    for host in hosts:
        service = "skiff" if host in servers else "skiff-agent"
        assert host.sh("cd /etc/systemd/system; echo skiff*.service") == f"{service}.service"
        assert host.sh(f"sha256sum < /proc/$(systemctl show --value -p MainPID {service})/exe").split()[0] == checksum
    # The hosts share the machine's monotonic clock.
    times = "systemctl show --value -p InactiveExitTimestampMonotonic -p ActiveEnterTimestampMonotonic skiff"
    moments = [moment for host in servers for moment in sorted(map(int, host.sh(times).split()))]
    assert moments == sorted(moments), "the servers were not restarted one after the other"
    assert sum(len(list(host.path("/var/lib/skiff/server/db/snapshots").glob("pre-upgrade-*"))) for host in servers) == 1
    assert {host.path("/var/lib/skiff/server/token").read_text() for host in servers} == {token}
    # Once a new pod runs, a kubelet has seen its old ones.
    start_pod(s2, a1, "later-on-agent")
    start_pod(s2, s1, "later-on-server")
    assert processes([s1, a1]) == pods

    control.play("reset").ok()
    assert_state(hosts, clean)
    key = admin.split("client-key-data:")[1].split()[0].strip('"')
    encoded = [base64.b64encode(text.encode()).decode()[-60:-4] for text in (token, admin)]
    secrets = ["secret-in-a-flag", "secret-in-a-variable", "secret-for-the-script", "secret-of-a-registry"]
    control.assert_not_printed(token.strip().split(":")[-1], key[60:120], *encoded, *secrets)


def external(control: Control, releases: Path) -> None:
    """Two servers on PostgreSQL and an agent from a mirror, with a given token, firewalld and a reboot."""
    hosts = control.boot("e1", "e2", "w1")
    e1, e2, w1 = hosts
    w1.sh("systemctl enable --now firewalld")
    mirror = control.lab.dir / "mirror"
    mirror.mkdir()
    (mirror / VERSION).symlink_to(releases / "first")
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=str(mirror))
    web = http.server.ThreadingHTTPServer((GATEWAY, 8080), handler)
    threading.Thread(target=web.serve_forever, daemon=True).start()

    programs, data = max(Path("/usr/lib/postgresql").glob("*/bin")), control.lab.dir / "postgres"
    data.mkdir()
    shutil.chown(data, "postgres")
    as_postgres = ["setpriv", "--reuid=postgres", "--pdeathsig=QUIT"]
    run("env", "-C", "/", *as_postgres, programs / "initdb", "--no-sync", data)
    (data / "pg_hba.conf").write_text("host all all samenet trust\n")
    database = subprocess.Popen([*as_postgres, programs / "postgres", "-D", data, "-h", GATEWAY, "-k", ""], cwd="/")
    try:
        eventually("PostgreSQL serves", lambda: run(programs / "pg_isready", "-h", GATEWAY))
        control.groups = {"masters": [e1, e2], "workers": [w1]}
        endpoint = f"postgres://postgres:secret-of-the-database@{GATEWAY}/postgres?sslmode=disable"
        control.variables = {
            "server_group": "masters",
            "agent_group": "workers",
            "token": "secret-of-the-cluster",
            "k3s_version": VERSION,
            "k3s_server_location": "/var/lib/elsewhere",
            "skiff_mirror": f"http://{GATEWAY}:8080/",
            "use_external_database": True,
            "extra_server_args": f"--datastore-endpoint={endpoint}",
            "server_config_yaml": "\ufeff" + SERVER_CONFIG.replace("\n", "\r\n"),
            "agent_config_yaml": KUBELET,
            "kubeconfig": "~/elsewhere/config",
        }
        clean = [state(host) for host in hosts]
        control.play("upgrade").refused("Run the playbook site first")
        control.play("site", extra_server_args="").refused("use_external_database needs datastore-endpoint")
        control.play("site", agent_config_yaml="token: [secret-of-the-cluster").refused("agent_config_yaml is not valid")
        control.play("site", "--limit=e1").refused("would start a new cluster")
        control.play("site", extra_server_args=f"--datastore-endpoint={endpoint} --nonsense").refused("--nonsense")

        # Until its next boot, w1 passes for a Raspberry Pi.
        w1.sh("echo 'Model : Raspberry Pi 4' | cat /proc/cpuinfo - > /run/cpu; mount --bind /run/cpu /proc/cpuinfo")
        w1.write("/boot/firmware/cmdline.txt", "console=tty1 cgroup_memory=1 rootwait\n")
        fstab, swap = e1.path("/etc/fstab").read_text(), "/swapfile none swap noauto 0 0\n"
        e1.write("/etc/fstab", fstab + swap)
        control.play("site", skiff_disable_swap=True).ok()
        cmdline = "console=tty1 cgroup_memory=1 rootwait cgroup_enable=cpuset cgroup_enable=memory\n"
        assert (w1.path("/boot/firmware/cmdline.txt").read_text(), w1.boots) == (cmdline, 2)
        assert e1.path("/etc/fstab").read_text() == f"{fstab}# skiff: {swap}"
        e1.write("/etc/fstab", fstab)
        for host in hosts:
            assert host.sh("systemctl is-enabled swap.target || true") == "masked"
            host.sh("systemctl unmask swap.target dphys-swapfile.service")
        assert json.loads(e2.sh("skiff status --check servers,datastore -o json"))["datastore"]["kind"] == "postgres"
        shutil.copy(mirror / VERSION / "busybox.tar", w1.path("/var/lib/elsewhere/agent/images"))
        start_pod(e2, w1, "web")
        control.play("site").unchanged(hosts)
        (control.home / "elsewhere/config").unlink()
        control.play("site", "--tags=kubeconfig").ok()
        assert f"https://{e1.address}:6443" in (control.home / "elsewhere/config").read_text()
        swapped = {"server_group": "workers", "agent_group": "masters"}
        control.play("site", "--check", **swapped).refused("has the other role")

        control.play("reboot").ok()
        assert [host.boots for host in hosts] == [2, 2, 3]
        wait_until_served(e2, "web")
        control.play("reset").ok()
        assert_state(hosts, clean)
        control.play("reset").unchanged(hosts)
        control.assert_not_printed("secret-of-the-cluster", "secret-of-the-database")
    finally:
        database.send_signal(signal.SIGQUIT)
        database.wait()
        web.shutdown()
        web.server_close()


def main() -> None:
    scenarios = {scenario.__name__: scenario for scenario in (embedded, external)}
    if len(sys.argv) < 2 or not set(sys.argv[2:]) <= set(scenarios):
        sys.exit(__doc__)
    skiff = Path(sys.argv[1]).resolve()
    if "SKIFF_TEST_RELEASES" not in os.environ:
        # These may need the network, which the lab lacks.
        run(ROOT / "scripts/ansible.sh")
        with tempfile.TemporaryDirectory(prefix="skiff-releases-") as folder:
            for name in ("first", "newer"):
                pack(skiff, Path(folder, name), name.encode())
            environment = {**os.environ, "SKIFF_TEST_RELEASES": folder}
            sys.exit(subprocess.call([sys.executable, *sys.argv], env=environment))
    isolate()
    for name in sys.argv[2:] or (list(scenarios) if os.environ.get("SKIFF_SOAK") == "1" else ["embedded"]):
        with Lab() as lab:
            control = Control(lab, skiff)
            control.install_collection()
            scenarios[name](control, Path(os.environ["SKIFF_TEST_RELEASES"]))
        print(f"{name}: passed", flush=True)


if __name__ == "__main__":
    main()
