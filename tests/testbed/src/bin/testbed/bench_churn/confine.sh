#!/bin/sh
# Stands in for the skiff binary on a test host, and makes the host's cgroup parent a small machine: Skiff starts
# in it, sees it as the root cgroup, and finds its limit in /proc/meminfo. Beside this file are `bin`, with Skiff
# and the runtime, and `limit`, in bytes.
set -eu
here=$(dirname "$0")
limit=$(cat "$here/limit")
for argument; do
    case $argument in --kubelet-arg=cgroup-root=/?*) parent=${argument#*=/} ;; esac
done

if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
    hierarchies=/sys/fs/cgroup
    memory=/sys/fs/cgroup/$parent
    echo "$limit" > "$memory/memory.max"
    [ ! -e "$memory/memory.swap.max" ] || echo 0 > "$memory/memory.swap.max"
else
    hierarchies=$(find /sys/fs/cgroup -mindepth 1 -maxdepth 1 -type d)
    memory=/sys/fs/cgroup/memory/$parent
    [ "$(cat "$memory/memory.use_hierarchy")" = 1 ] || echo 1 > "$memory/memory.use_hierarchy"
    echo "$limit" > "$memory/memory.limit_in_bytes"
    [ ! -e "$memory/memory.memsw.limit_in_bytes" ] || echo "$limit" > "$memory/memory.memsw.limit_in_bytes"
fi

# A cached page is charged to whoever read it first, so the node has to read its files itself.
for file in "$here"/bin/* /var/lib/skiff/agent/images/*; do
    sync "$file"
    dd if="$file" iflag=nocache count=0 status=none
done

echo "MemTotal: $((limit / 1024)) kB" > /run/meminfo
mount --bind /run/meminfo /proc/meminfo

# A mount cannot be moved out of a shared one.
mount --make-rprivate /sys/fs/cgroup
mkdir /run/parent
mount -t tmpfs tmpfs /run/parent
mount --make-private /run/parent
mkdir /run/parent/cgroup
for hierarchy in $hierarchies; do
    echo $$ > "$hierarchy/$parent/cgroup.procs"
    mount --bind "$hierarchy/$parent" /run/parent/cgroup
    umount --lazy "$hierarchy"
    mount --move /run/parent/cgroup "$hierarchy"
done

PATH=$here/bin:$PATH exec unshare --cgroup "$here/bin/skiff" "$@"
