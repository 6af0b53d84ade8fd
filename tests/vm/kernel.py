"""Steps for what a node asks of its kernel: sysctls, cgroup v2, swap, AppArmor and NFS."""

from hosts import eventually
from workloads import Cluster, Web

MIB = 1 << 20
SYSCTLS = {
    "vm.overcommit_memory": "1",
    "vm.panic_on_oom": "0",
    "kernel.panic": "10",
    "kernel.panic_on_oops": "1",
    "kernel.keys.root_maxkeys": "1000000",
    "net.ipv4.ip_forward": "1",
    "net.bridge.bridge-nf-call-iptables": "1",
}


def sysctls(cluster: Cluster) -> None:
    found = dict(line.split(" = ") for line in cluster.server.sh(f"sysctl {' '.join(SYSCTLS)}").splitlines())
    assert found == SYSCTLS, found


def limits(cluster: Cluster) -> None:
    neighbour = cluster.web.container_id()
    cgroups = cluster.server.sh("cat /proc/$(pgrep -of 'http[d] -f')/cgroup")
    assert cgroups.startswith("0::/kubepods.slice/kubepods-besteffort.slice/"), cgroups
    script = """cd /sys/fs/cgroup; cat memory.max cpu.max /proc/self/oom_score_adj
        while grep -qx 'nr_throttled 0' cpu.stat; do :; done"""
    state, log = cluster.run_to_end("guaranteed", script, resources={"limits": {"memory": "64Mi", "cpu": "300m"}})
    assert (state["exitCode"], log.splitlines()) == (0, [str(64 * MIB), "30000 100000", "-997"]), (state, log)
    # The whole container is killed, not only the process that allocates.
    script = "sleep 10; dd if=/dev/zero of=/dev/null bs=100M count=1; sleep 10; echo survived"
    state, log = cluster.run_to_end("greedy", script, resources={"limits": {"memory": "32Mi"}})
    assert (state["reason"], state["exitCode"]) == ("OOMKilled", 137) and "survived" not in log, (state, log)
    assert cluster.web.wait().container_id() == neighbour


def swap(cluster: Cluster) -> None:
    cluster.server.sh("fallocate -l 1G /swap; chmod 600 /swap; mkswap /swap; swapon /swap")
    cluster.configure_kubelet("memorySwap: {swapBehavior: LimitedSwap}")
    memory, total = map(int, cluster.server.sh("awk '/^(Mem|Swap)Total/ { print $2 }' /proc/meminfo").split())
    script = "cat /sys/fs/cgroup/memory.swap.max; dd if=/dev/zero of=/dev/null bs=70M count=1 2>/dev/null"
    resources = {"requests": {"memory": "60Mi"}, "limits": {"memory": "64Mi"}}
    state, log = cluster.run_to_end("burstable", script, resources=resources)
    assert state["exitCode"] == 0 and abs(int(log) - 60 * MIB * total / memory) < MIB, (state, log)
    assert cluster.web.sh("cat /sys/fs/cgroup/memory.swap.max") == "0"
    cluster.server.sh("swapoff /swap; rm /swap")


def apparmor(cluster: Cluster) -> None:
    label = "cat /proc/self/attr/current"
    assert cluster.web.sh(label) == "cri-containerd.apparmor.d (enforce)"
    profile = b"profile no-www flags=(attach_disconnected) {\n file,\n signal,\n unix,\n deny /www/** w,\n}\n"
    cluster.server.sh("apparmor_parser --replace", profile)
    context = {"appArmorProfile": {"type": "Localhost", "localhostProfile": "no-www"}}
    _, log = cluster.run_to_end("confined", f"{label}; touch /allowed /www/denied 2>&1", securityContext=context)
    assert log.splitlines() == ["no-www (enforce)", "touch: /www/denied: Permission denied"], log


def nfs(cluster: Cluster) -> None:
    server = cluster.server
    server.write("/etc/exports", f"/srv/export {server.address}(rw,no_root_squash,no_subtree_check)\n".encode())
    server.sh("mkdir -p /srv/export; nfsconf --set nfsd grace-time 10; systemctl start nfs-server")
    export = {"server": server.address, "path": "/srv/export"}
    shared = {"accessModes": ["ReadWriteMany"], "storageClassName": ""}
    volume = {"nfs": export, "capacity": {"storage": "1Mi"}, "mountOptions": ["nfsvers=4.1"], **shared}
    cluster.create("/api/v1/persistentvolumes", "PersistentVolume", "export", volume)
    writer = Web(cluster, "nfs-claim", volume=cluster.claim("export", **shared))
    reader = Web(cluster, "nfs-inline", volume={"nfs": {**export, "readOnly": True}})
    with writer, reader:
        assert "vers=4.1" in writer.sh("echo kept >/data/file; grep ' /data nfs4 ' /proc/mounts")
        assert reader.sh("cat /data/file; ! touch /data/other") == "kept"
    eventually("the export is unmounted", lambda: " nfs4 " not in server.sh("cat /proc/mounts"))
    assert server.sh("systemctl stop nfs-server; cat /srv/export/file") == "kept"
