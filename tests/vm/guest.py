"""Machines with their own kernel under qemu, cabled to the bridge of a `Lab`."""

import os
import re
import shutil
import subprocess
import uuid
from pathlib import Path

from hosts import GATEWAY, SYSTEM_PATH, TIMEOUT_SECONDS, eventually, run

# The emulator, its machine and processor, and the console. The Cortex-A72 is the Raspberry Pi 4's.
MACHINES = {
    "amd64": ("qemu-system-x86_64", "q35", "qemu64,+ssse3,+sse4.1,+sse4.2,+popcnt", "ttyS0"),
    "arm64": ("qemu-system-aarch64", "virt", "cortex-a72", "ttyAMA0"),
}
SSHD = "/usr/sbin/dropbear -F -R -s"
SSH_OPTIONS = (
    "BatchMode=yes",
    "LogLevel=error",
    "StrictHostKeyChecking=no",
    "UserKnownHostsFile=/dev/null",
    "ConnectTimeout=120",
    "KexAlgorithms=curve25519-sha256",
)
# What Alpine's sysinit and boot runlevels would do. Nothing makes a mount shared, or provides `net`.
OPENRC_BOOT = """\
export PATH={path}
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs devtmpfs /dev
mount -t tmpfs -o mode=755 tmpfs /run
mkdir -p /dev/pts /dev/shm
mount -t devpts devpts /dev/pts
modprobe -a virtio_pci virtio_net virtio_rng
hostname -F /etc/hostname
ip link set lo up
ip link set eth0 up
ip address add {address}/24 dev eth0
ip route add default via {gateway}
openrc sysinit
openrc default
"""


def root_filesystem(init: str, arch: str) -> Path:
    """Builds it at the first call, which needs the network."""
    return Path(subprocess.check_output(["sh", Path(__file__).with_name("root.sh"), init, arch], text=True).strip())


class Guest:
    """A machine. `add` puts files on its disk until it is first powered on."""

    def __init__(self, work: Path, number: int, init: str, arch: str) -> None:
        self.name, self.address, self.number = f"n{number}", f"10.78.0.{number}", number
        self.init, self.arch, self.dir = init, arch, work / f"n{number}"
        self._qemu: subprocess.Popen | None = None
        base = root_filesystem(init, arch)
        (self._kernel,) = base.glob("boot/vmlinuz-*")
        self.busybox = base / "usr/bin/busybox"
        self.dir.mkdir()
        run("cp", "--archive", "--link", base, self.dir / "root")
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self.dir / "key")
        run("ip", "tuntap", "add", self.name, "mode", "tap")
        run("ip", "link", "set", self.name, "master", "lab", "up")
        self._configure()

    def _configure(self) -> None:
        self.add("/root/.ssh/authorized_keys", self.dir / "key.pub")
        self.add("/etc/dropbear/.keep", "")
        self.add("/etc/hostname", f"{self.name}\n")
        self.add("/etc/hosts", f"127.0.0.1 localhost\n127.0.1.1 {self.name}\n")
        self.add("/etc/machine-id", f"{uuid.uuid4().hex}\n")
        if self.init == "systemd":
            network = f"Address={self.address}/24\nGateway={GATEWAY}\nDNS={GATEWAY}\nIPv6AcceptRA=no\n"
            self.add("/etc/systemd/network/lab.network", f"[Match]\nName=en* eth*\n[Network]\n{network}")
            self.add("/etc/systemd/system/shell.service", f"[Service]\nExecStart={SSHD}\n")
            self.add("/etc/systemd/system/multi-user.target.d/shell.conf", "[Unit]\nWants=shell.service\n")
        else:
            self.add("/etc/resolv.conf", f"nameserver {GATEWAY}\n")
            self.add("/etc/boot", OPENRC_BOOT.format(path=SYSTEM_PATH, address=self.address, gateway=GATEWAY))
            self.add("/etc/inittab", f"::sysinit:/bin/sh /etc/boot\n::respawn:{SSHD}\n")

    def add(self, inside: str, content: str | bytes | Path) -> None:
        path = self.dir / "root" / inside.lstrip("/")
        path.parent.mkdir(parents=True, exist_ok=True)
        # It may be a hard link to the cached root.
        path.unlink(missing_ok=True)
        if isinstance(content, Path):
            shutil.copy(content, path)
        else:
            path.write_bytes(content.encode() if isinstance(content, str) else content)

    def add_libraries_of(self, program: Path) -> None:
        """Adds the libraries that a program of any architecture loads by its rpath, such as RocksDB."""
        dynamic = run("readelf", "--dynamic", program)
        rpath = ":".join(re.findall(r"PATH\).*\[(.*)\]", dynamic)).replace("$ORIGIN", str(program.parent))
        for name in re.findall(r"NEEDED\).*\[(.*)\]", dynamic):
            for library in (Path(directory, name) for directory in rpath.split(":") if directory):
                if library.exists() and not Path(f"{self.dir}/root{library}").exists():
                    self.add(str(library), library)
                    self.add_libraries_of(library)

    def power_on(self) -> None:
        """Boots it, and waits until it runs commands."""
        disk = self.dir / "disk"
        if not disk.exists():
            run("mkfs.ext4", "-q", "-d", self.dir / "root", disk, "8G")
            shutil.rmtree(self.dir / "root")
        qemu, machine, cpu, console = MACHINES[self.arch]
        cpus = os.environ.get("SKIFF_VM_CPUS")
        kernel = f"root=/dev/nvme0n1 rootwait rw console={console} mitigations=off no_timer_check nowatchdog"
        kernel += " loglevel=5 cryptomgr.notests init_on_alloc=0 systemd.show_status=error systemd.condition_needs_update=0"
        options = [
            ("-accel", "tcg"),
            ("-machine", machine),
            ("-cpu", cpu),
            # A clock that counts instructions: however busy this machine is, no timeout in the guest expires.
            ("-smp", cpus) if cpus else ("-icount", "shift=1"),
            ("-m", "2G"),
            ("-display", "none"),
            ("-chardev", f"file,id=console,path={self.dir}/console.log,append=on"),
            ("-serial", "chardev:console"),
            ("-kernel", self._kernel),
            ("-append", kernel + (" init=/usr/bin/init" if self.init == "openrc" else "")),
            # This machine's page cache is the guest's disk: it outlives qemu, and the guest's own does not.
            ("-drive", f"file={disk},format=raw,if=none,id=disk,cache=unsafe"),
            ("-device", "nvme,drive=disk,serial=disk"),
            ("-netdev", f"tap,id=lab,ifname={self.name},script=no,downscript=no"),
            ("-device", f"virtio-net-pci,netdev=lab,romfile=,mac=02:00:00:00:00:{self.number:02x}"),
            ("-device", "virtio-rng-pci"),
        ]
        command = ["setpriv", "--pdeathsig=KILL", qemu, "-nodefaults", *(word for pair in options for word in pair)]
        self._qemu = subprocess.Popen(command, stdin=subprocess.DEVNULL)
        eventually(f"{self.name} has booted", self.boot_id)

    def cut_power(self) -> None:
        if self._qemu:
            self._qemu.kill()
            self._qemu.wait()

    def boot_id(self) -> str:
        return self.sh("cat /proc/sys/kernel/random/boot_id", timeout=60)

    def sh(self, script: str, stdin: bytes = b"", timeout: int = TIMEOUT_SECONDS) -> str:
        """What a script prints as root; it must succeed."""
        if not self._qemu or self._qemu.poll() is not None:
            raise RuntimeError(f"the qemu of {self.name} has ended")
        ssh = ["timeout", str(timeout), "ssh", "-F", "/dev/null", "-i", self.dir / "key"]
        ssh += [*(f"-o{option}" for option in SSH_OPTIONS), f"root@{self.address}"]
        ssh.append(f"set -e; export PATH={SYSTEM_PATH}\n{script}")
        done = subprocess.run(ssh, input=stdin, capture_output=True, check=False)
        output, errors = done.stdout.decode(errors="replace"), done.stderr.decode(errors="replace")
        assert done.returncode == 0, f"`{script}` on {self.name} exited with {done.returncode}:\n{output}{errors}"
        return output.strip()

    def write(self, path: str, content: bytes) -> None:
        """Puts a whole file on the disk of the running machine, and syncs nothing else."""
        parent = Path(path).parent
        self.sh(f"cat >/srv/new; sync /srv/new; mkdir -p {parent}; mv /srv/new {path}; sync {parent}", content)

    def logs(self) -> str:
        """The ends of the console and of Skiff's log."""
        console = subprocess.run(["tail", "-n30", self.dir / "console.log"], capture_output=True, check=False).stdout
        script = "journalctl -o cat -n 60 -u skiff" if self.init == "systemd" else "tail -n 60 /var/log/skiff*.log"
        try:
            log = self.sh(script, timeout=60)
        except (AssertionError, RuntimeError) as error:
            log = str(error)
        return f"--- the console of {self.name}\n{console.decode(errors='replace')}\n--- Skiff on {self.name}\n{log}"
