#!/bin/sh
# Stands in for the binary `skiff` beside it: holds the host's cgroup parent, and so Skiff, its runtime and its pods,
# to 512 MiB without swap.
set -eu
limit=$((512 << 20))
for argument; do
    case $argument in --kubelet-arg=cgroup-root=/?*) parent=${argument#*=/} ;; esac
done

if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
    cgroup=/sys/fs/cgroup/$parent
    echo $limit >"$cgroup/memory.max"
    [ ! -e "$cgroup/memory.swap.max" ] || echo 0 >"$cgroup/memory.swap.max"
else
    cgroup=/sys/fs/cgroup/memory/$parent
    echo $limit >"$cgroup/memory.limit_in_bytes"
    [ ! -e "$cgroup/memory.memsw.limit_in_bytes" ] || echo $limit >"$cgroup/memory.memsw.limit_in_bytes"
fi
mkdir -p "$cgroup/skiff"
echo $$ >"$cgroup/skiff/cgroup.procs"
exec "$(readlink -f "$(dirname "$0")/skiff")" "$@"
