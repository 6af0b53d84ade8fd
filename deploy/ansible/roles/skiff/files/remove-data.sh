#!/bin/sh
# Deletes what the uninstall script leaves in a data directory: the local-path volumes, and the playbooks' copies if
# Skiff never started. The directory may hold other things; those stay, as do mounts and the targets of symlinks.
# Argument: the data directory.
set -eu
[ -d "$1" ] || exit 0
data=$(readlink -f "$1")

mount_points() { awk '{ print $2 "/" }' /proc/self/mounts; }
# A folder as mount_points spells it.
escaped() { printf '%s/\n' "$1" | sed 's/\\/\\134/g; s/ /\\040/g; s/\t/\\011/g'; }

for folder in "$data/agent/images" "$data/server/manifests" "$data"/storage/pvc-*_*_*; do
    [ "$(readlink -f "$folder")" = "$folder" ] || continue
    mount_points | grep -qxF "$(escaped "${folder%/*}")" || mount_points | grep -qF "$(escaped "$folder")" || rm -rf "$folder"
done
rmdir "$data/storage" 2> /dev/null || true
