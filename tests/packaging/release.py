"""Installs a release outside the checkout, on hosts that boot systemd and reach nothing but each other.

    release.py SKIFF install        from the archive and from the Debian package: a pod runs, and outlives an upgrade
    release.py SKIFF upgrade [OLD]  three servers under writes, one by one: from OLD to SKIFF, and to SKIFF again

OLD is an archive, whose pods must outlive the upgrade, or a binary, which gets no container runtime.
`make release-test` runs the first, `make upgrade-test` the second.
"""

import os
import shutil
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "tests/systemd"))
from hosts import Host, Lab, eventually, isolate, run
from kube import CONFIG_MAPS, IMAGE, Api, Writer, busybox_image
from workloads import Workloads

# Thresholds that the state of the machine's own memory does not reach.
CONFIG = """\
disable: [traefik]
kubelet-arg: ["eviction-hard=memory.available<1Mi,nodefs.available<1Mi,imagefs.available<1Mi"]
"""
LEFTOVERS = "find /etc /usr /var/lib /run -xdev -name '*skiff*' ! -path '/run/systemd/*' ! -path '/var/lib/systemd/*'"


def prepare(host: Host, skiff: Path, *files: Path) -> None:
    """Gives a host the files in /srv, a configuration and an image, and takes away what a release brings."""
    host.add_libraries_of(skiff)
    for file in files:
        shutil.copy(file, host.path("/srv"))
    host.write("/etc/skiff/config.yaml.d/test.yaml", CONFIG)
    images = host.path("/var/lib/skiff/agent/images")
    images.mkdir(parents=True)
    (images / "busybox.tar").write_bytes(busybox_image())
    host.sh("rm -f /usr/sbin/nft /usr/sbin/iptables* /usr/sbin/ip6tables* /usr/bin/setpriv /usr/bin/ip /usr/sbin/ip")


def api_of(host: Host) -> Api:
    return Api(host.address, host.path("/var/lib/skiff/server/tls"))


class Pod:
    """A web server on a host, with a host port."""

    def __init__(self, host: Host, name: str, port: int) -> None:
        self.host, self.name, self.port, self.api = host, name, port, api_of(host)
        container = {
            "name": "web",
            "image": IMAGE,
            "command": ["/busybox", "httpd", "-f", "-p", "8080", "-h", "/www"],
            "ports": [{"containerPort": 8080, "hostPort": port}],
            "securityContext": {"seccompProfile": {"type": "RuntimeDefault"}},
        }
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}}
        pod["spec"] = {"nodeName": host.name, "containers": [container]}
        listing = "skiff ctr images list --quiet"
        eventually(f"{host.name} has the image", lambda: IMAGE in host.sh(listing))
        eventually("pods are admitted", lambda: self.api.send("/api/v1/namespaces/default/serviceaccounts/default"))
        self.api.send("/api/v1/namespaces/default/pods", pod)
        self.first = eventually(f"{name} serves", self.state)

    def state(self) -> tuple:
        """Its container and process, if it serves."""
        status = self.api.send(f"/api/v1/namespaces/default/pods/{self.name}")["status"]
        (container,) = status.get("containerStatuses") or [{}]
        assert container.get("ready"), status
        assert run("curl", "-sSf", "-m", "5", "--noproxy", "*", f"http://{self.host.address}:{self.port}") == "hello"
        assert self.host.sh(f"skiff kubectl exec {self.name} -- /busybox echo inside") == "inside"
        task = container["containerID"].split("//")[1]
        tasks = dict(line.split()[:2] for line in self.host.sh("skiff ctr tasks list").splitlines())
        return task, tasks.get(task), container["restartCount"]

    def assert_untouched(self) -> None:
        # Once a new pod runs, the kubelet has seen the old one.
        Pod(self.host, f"{self.name}-later", self.port + 1)
        now = eventually(f"{self.name} serves", self.state)
        assert now == self.first, f"{self.name} was {self.first} and is {now}"


def restarted_by(host: Host, script: str) -> None:
    service = "systemctl show --value -p InvocationID skiff"
    before = host.sh(service)
    host.sh(script)
    assert host.sh(service) != before, f"{script} has restarted nothing"


def assert_removed(host: Host) -> None:
    assert host.sh(LEFTOVERS) == "", host.sh(LEFTOVERS)
    assert host.sh("pgrep -l 'skiff|containerd|busybox' || true") == ""


def from_archive(host: Host) -> None:
    said = host.sh("cd /srv; INSTALL_K3S_CHANNEL=stable INSTALL_K3S_EXEC='--debug=false' ./install.sh")
    assert "INSTALL_K3S_CHANNEL has no effect" in said and "installing" not in said, said
    assert "--debug=false" in host.sh("systemctl cat skiff")
    assert "/usr/local/lib/skiff/bin/aux/nft" in host.sh("skiff check-config || true")
    pod = Pod(host, "web", 8000)
    libraries = host.sh("cat /proc/$(pgrep -ox containerd)/maps | grep -o '/.*[.]so.*' | sort -u").split()
    assert libraries and all(path.startswith("/usr/local/lib/skiff/lib/") for path in libraries), libraries

    host.sh("cd /srv; tar -xzf skiff-*.tar.gz")
    said = host.sh("/srv/skiff-*/install.sh")
    assert "nothing has changed" in said and "installed" not in said, said
    said = host.sh("cd /srv/skiff-*/; echo >>bin/skiff; ! ./install.sh 2>&1")
    assert "the release is damaged: bin/skiff" in said, said
    restarted_by(host, "cd /srv/skiff-*/; sed -i '/ bin.skiff$/d' SHA256SUMS; sha256sum bin/skiff >>SHA256SUMS; ./install.sh")
    pod.assert_untouched()
    host.sh("skiff-uninstall.sh")
    host.sh("rm -r /etc/skiff/node && rmdir /etc/skiff")
    assert_removed(host)


def from_mirror(host: Host) -> None:
    host.sh("systemd-run --unit mirror python3 -m http.server --bind 127.0.0.1 --directory /srv 8100")
    eventually("the mirror serves", lambda: host.sh("curl -sSf http://127.0.0.1:8100/"))
    variables = "K3S_URL=https://127.0.0.1:6443 K3S_TOKEN=secret INSTALL_K3S_SKIP_ENABLE=true"
    script = f"cat /srv/install.sh | {variables} INSTALL_SKIFF_MIRROR=http://127.0.0.1:8100 sh 2>&1"
    host.sh(script)
    assert 'K3S_TOKEN="secret"' in host.sh("cat /etc/systemd/system/skiff-agent.service.env")
    host.sh("skiff kubectl version --client; skiff-agent-uninstall.sh; echo >>$(ls /srv/*.tar.gz)")
    said = host.sh(f"! {script}")
    assert "checksum mismatch" in said, said
    assert_removed(host)


def from_package(host: Host) -> None:
    host.sh("dpkg -i /srv/*.deb; ! systemctl is-active skiff && systemctl enable --now skiff")
    pod = Pod(host, "web", 8000)
    assert "the package skiff is installed" in host.sh("! /srv/install.sh 2>&1")
    restarted_by(host, "echo 'debug: false' >>/etc/skiff/config.yaml; dpkg -i /srv/*.deb")
    pod.assert_untouched()
    host.sh("dpkg --remove skiff; grep '^debug' /etc/skiff/config.yaml; test -s /var/lib/skiff/server/token")
    host.sh("dpkg --purge skiff")
    assert_removed(host)


def install(lab: Lab, skiff: Path, release: Path) -> None:
    first, second = lab.boot("n1", "n2")
    for host, pattern in (first, "*.tar.gz"), (second, "*.deb"):
        prepare(host, skiff, release / "install.sh", *release.glob(pattern), *release.glob("sha256sum-*"))
    for host, scenario in (first, from_archive), (first, from_mirror), (second, from_package):
        scenario(host)
        print(f"{scenario.__name__}: passed", flush=True)


def upgrade(lab: Lab, skiff: Path, release: Path, old: Path | None) -> None:
    hosts = lab.boot("n1", "n2", "n3")
    join = ""
    runs_pods = not old or old.name.endswith(".tar.gz")
    for host in hosts:
        prepare(host, skiff, release / "install.sh", *release.glob("*.tar.gz"))
        installer = "/srv/install.sh"
        if old and runs_pods:
            run("tar", "-xzf", old, "-C", host.path("/opt"))
            host.sh("cp /opt/skiff-*/bin/skiff /srv/old")
            host.add_libraries_of(host.path("/srv/old"))
            installer = "/opt/skiff-*/install.sh"
        elif old:
            host.add_libraries_of(old)
            shutil.copy(old, host.path("/srv/old"))
            # The oldest release refuses the kubelet's flags.
            host.sh("mv /etc/skiff/config.yaml.d/test.yaml /srv")
            installer = "INSTALL_SKIFF_BINARY=/srv/old INSTALL_SKIFF_SKIP_RUNTIME=true /srv/install.sh"
        host.sh(f"{join} {installer} server")
        token = hosts[0].sh("cat /var/lib/skiff/server/token")
        join = f"SKIFF_URL=https://{hosts[0].address}:6443 SKIFF_TOKEN={token}"
    writers = [Writer(host.name, api_of(host)) for host in hosts]

    def roll(script: str) -> None:
        for host in [*hosts, None]:
            for writer in writers:
                writer.advance()
            if host:
                restarted_by(host, script)

    if not runs_pods:
        roll("mv /srv/test.yaml /etc/skiff/config.yaml.d; /srv/install.sh")
    pods = [Pod(host, f"web-{host.name}", 8000) for host in hosts]
    workloads = Workloads(hosts[0], api_of(hosts[0]), "shop", len(hosts))
    if old and runs_pods:
        roll("/srv/install.sh")
    if old:
        for host in hosts:
            host.sh("cmp /proc/$(systemctl show --value -p MainPID skiff)/exe /usr/local/bin/skiff")
            host.sh("! cmp -s /srv/old /usr/local/bin/skiff")
    roll("cp /usr/local/bin/skiff /srv/new; echo >>/srv/new; INSTALL_SKIFF_BINARY=/srv/new /srv/install.sh")
    acknowledged = {}
    for writer in writers:
        writer.done.set()
        writer.join()
        acknowledged |= writer.acknowledged
    for writer in writers:
        items = writer.api.send(CONFIG_MAPS)["items"]
        stored = {item["metadata"]["name"]: Writer.identity(item) for item in items}
        lost = [name for name, identity in acknowledged.items() if stored.get(name) != identity]
        assert not lost, f"{writer.name} has lost or changed {lost}"
    for pod in pods:
        pod.assert_untouched()
    workloads.assert_untouched()
    workloads.assert_replaceable()
    print(f"each server has all {len(acknowledged)} acknowledged writes, and no pod was restarted")


def main() -> None:
    if len(sys.argv) < 3 or sys.argv[2] not in ("install", "upgrade"):
        sys.exit(__doc__)
    skiff, scenario = Path(sys.argv[1]).resolve(), sys.argv[2]
    if "SKIFF_TEST_RELEASE" not in os.environ:
        # Packing may need the network, which the lab lacks.
        with tempfile.TemporaryDirectory(prefix="skiff-release-") as folder:
            stripped = Path(folder, "stripped")
            run("strip", "-o", stripped, skiff)
            parts = ["archive", "deb"] if scenario == "install" else ["archive"]
            run(ROOT / "scripts/release.sh", "--binary", stripped, "--out", folder, "--fast", *parts)
            os.environ["SKIFF_TEST_RELEASE"] = folder
            sys.exit(os.spawnv(os.P_WAIT, sys.executable, [sys.executable, "-B", *sys.argv]))
    isolate()
    release = Path(os.environ["SKIFF_TEST_RELEASE"])
    with Lab() as lab:
        try:
            if scenario == "install":
                install(lab, skiff, release)
            else:
                upgrade(lab, skiff, release, Path(sys.argv[3]).resolve() if len(sys.argv) > 3 else None)
        except Exception:
            for host in lab.hosts:
                print(host.sh("journalctl --no-pager -n 30 -u skiff"), file=sys.stderr)
            raise


if __name__ == "__main__":
    main()
