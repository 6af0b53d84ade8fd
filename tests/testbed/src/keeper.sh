#!/bin/sh
# Runs a test host and removes what it leaves on the machine, even when the test was killed.
# Arguments: the text of boot.sh, the name of the cgroup parent, then the arguments of boot.sh.
set -u
boot=$1 cgroup=$2 dir=$3
shift 2

if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
    hierarchies=/sys/fs/cgroup
else
    hierarchies=$(find /sys/fs/cgroup -mindepth 1 -maxdepth 1 -type d)
fi

create_cgroups() {
    for hierarchy in $hierarchies; do
        mkdir "$hierarchy/$cgroup" || return 1
        for file in cpuset.cpus cpuset.mems; do
            [ ! -e "$hierarchy/$file" ] || cat "$hierarchy/$file" > "$hierarchy/$cgroup/$file" || return 1
        done
    done
}

create_cgroups && unshare --net --mount --uts --ipc --pid --fork --kill-child sh -c "$boot" init "$@"

# Nobody may be reading any more.
exec > /dev/null 2>&1
for hierarchy in $hierarchies; do
    for _ in $(seq 100); do
        [ -d "$hierarchy/$cgroup" ] || break
        find "$hierarchy/$cgroup" -depth -type d -exec rmdir {} + || sleep 0.1
    done
done
[ -n "${SKIFF_KEEP+set}" ] || rm -rf --one-file-system "$dir"
